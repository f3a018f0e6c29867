"""Runs ``kubectl leaderlease`` as the cluster's administrator, or as a user with few rights."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from e2e.harness import kube
from leaderlease.cli.plugin.access import QUORUM_READER
from support.commands import Ran

PROGRAMS = Path(sys.executable).parent
"""The folder that has the checkout's ``kubectl-leaderlease``."""
VIEWER = "leaderlease-viewer"
ADMINISTRATOR = "leaderlease-administrator"


@dataclass(frozen=True)
class User:
    """A ServiceAccount with its own kubeconfig. ``name`` is its user name in RBAC."""

    name: str
    kubeconfig: Path


def environment(user: User | None = None, programs: Path = PROGRAMS) -> dict[str, str]:
    """Return the variables with which kubectl acts as ``user``, and finds the plugin in ``programs``."""
    found = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
    return found | ({"KUBECONFIG": str(user.kubeconfig)} if user is not None else {})


def run(*arguments: str, user: User | None = None, programs: Path = PROGRAMS) -> Ran:
    """Run the plugin through kubectl, as ``user`` or as the cluster's administrator."""
    command = ["kubectl", "leaderlease", *arguments]
    variables = environment(user, programs)
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=kube.COMMAND_TIMEOUT_S)
    print(f"$ {' '.join(command)}\n{done.stdout}{done.stderr}")
    return Ran(done.returncode, done.stdout, done.stderr)


@contextmanager
def user(
    name: str, space: str, folder: Path, *, role: str = "", views_namespace: bool = False, owns_namespace: bool = False
) -> Iterator[User]:
    """Yield a new user whose context has the namespace ``space``, and remove its bindings afterwards.

    Args:
        folder: Where the kubeconfig is written.
        role: ``VIEWER`` or ``ADMINISTRATOR``, which is granted as the manual says.
        views_namespace: Whether the user gets Kubernetes' role ``view`` in ``space``.
        owns_namespace: Whether the user gets ``admin`` there.
    """
    kube.kubectl("create", "serviceaccount", name, "-n", space)
    made = User(f"system:serviceaccount:{space}:{name}", folder / f"{name}.kubeconfig")
    config = json.loads(kube.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))
    config["users"][0]["user"] = {"token": kube.kubectl("create", "token", name, "-n", space).strip()}
    config["contexts"][0]["context"]["namespace"] = space
    made.kubeconfig.write_text(json.dumps(config))
    binding = f"{space}-{name}"
    subject = f"--user={made.name}"
    try:
        if views_namespace or owns_namespace:
            granted = "admin" if owns_namespace else "view"
            kube.kubectl("create", "rolebinding", binding, "-n", space, f"--clusterrole={granted}", subject)
            wait_until_allowed(made, "list", "leaderleases.leaderlease.dev", "-n", space)
        if role:
            kube.kubectl("create", "clusterrolebinding", binding, f"--clusterrole={QUORUM_READER}", subject)
            kube.kubectl("create", "rolebinding", binding, "-n", kube.NAMESPACE, f"--role={role}", subject)
            wait_until_allowed(made, "get", "leaderquorums.leaderlease.dev", "-A")
            wait_until_allowed(made, "list", "pods", "-n", kube.NAMESPACE)
        yield made
    finally:
        if role:
            kube.kubectl(
                "delete", "clusterrolebinding,rolebinding", binding, "-n", kube.NAMESPACE, "--ignore-not-found"
            )


def wait_until_allowed(who: User, *request: str) -> None:
    """Wait until the API server knows of a new binding. ``request`` has the arguments of ``kubectl auth can-i``."""
    question = ("auth", "can-i", *request, f"--as={who.name}")
    kube.until(f"{who.name} may {request}", lambda: kube.kubectl(*question, is_checked=False).startswith("yes"))
