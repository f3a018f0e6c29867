"""Unmodified controllers that elect on a Lease, and the steps with which a user moves them to the quorum and back."""

import json
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.harness import audit, kube, plugin
from e2e.harness.pod_logs import Follower, process_in
from e2e.harness.reigns import Reign
from e2e.harness.turns import once
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT, LABEL_SEALED
from support.adoption import commands_in

INJECT = "leaderlease.dev/inject"
MANAGER = "kube-controller-manager"
ELECTS = "--leader-elect"
"""Is in the command line of both controllers, and of no other process in their pods."""
DURATION_S = 16
"""The least that fits client-go's default of 15 s."""
RESTRICTED = {
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}
ELECTION_TIMEOUT_S = 180.0
USER = 1000
"""Differs from the user of the endpoint, whose files the program must read."""
FIRST_MINOR = 30
"""Kubernetes has ValidatingAdmissionPolicies from 1.30 on."""


def can_seal() -> bool:
    """Return whether this version of Kubernetes can seal a Lease."""
    version = json.loads(kube.kubectl("get", "--raw", "/version"))
    return int(version["minor"].rstrip("+")) >= FIRST_MINOR


def image_of(program: Path, name: str) -> str:
    """Load an image with Python that runs a program into every node, once in a test run, and return its name."""
    image = f"localhost/{name}:e2e"
    with once(f"image-{name}") as is_first, tempfile.TemporaryDirectory() as folder:
        if is_first:
            shutil.copy(program, folder)
            path = f"/usr/local/bin/{program.name}"
            lines = ("ARG BASE", "FROM ${BASE} AS program", f"COPY {program.name} {path}", f"USER {USER}")
            Path(folder, "Dockerfile").write_text("\n".join((*lines, f'ENTRYPOINT ["{path}"]\n')))
            kube.fault("build", folder, image, "--target", "program")
    return image


def restrict(space: str) -> None:
    """Enforce the Pod Security level ``restricted`` in a namespace."""
    kube.kubectl("label", "namespace", space, "pod-security.kubernetes.io/enforce=restricted")


@dataclass(frozen=True)
class Controller:
    """A Deployment whose program elects on ``lease`` (NAMESPACE/NAME). Its LeaderLease has the Deployment's name."""

    namespace: str
    name: str
    lease: str
    reigns: Follower

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl in the controller's namespace."""
        return kube.kubectl("-n", self.namespace, *arguments)

    def declare(self, duration_s: int = DURATION_S) -> None:
        """Apply the LeaderLease that replaces the Lease."""
        metadata = {"name": self.name, "namespace": self.namespace}
        spec = {"leaseDuration": f"{duration_s}s", "replaces": self.lease}
        kube.apply(
            {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": metadata, "spec": spec}
        )

    def marks(self) -> dict[str, dict[str, str]]:
        """Return the label and the annotation that give a pod the endpoint."""
        return {"labels": {INJECT: self.name}, "annotations": {ANNOTATION_ENDPOINT: self.lease}}

    def patch(self, **spec: Any) -> None:
        """Change the Deployment."""
        self.kubectl("patch", "deployment", self.name, "-p", json.dumps({"spec": spec}))

    def roll_in(self) -> None:
        """Add the label and the annotation, and wait for the rolling update."""
        self.patch(template={"metadata": self.marks()})
        self.wait_rolled_out()

    def adoption(self) -> list[str]:
        """Return the commands that ``kubectl leaderlease adopt`` prints."""
        ran = plugin.run("adopt", f"deploy/{self.name}", "-n", self.namespace)
        assert ran.code == 0, ran.err
        return commands_in(ran.out)

    def undo(self) -> None:
        """Return to the previous pod template, and wait for the rolling update."""
        self.kubectl("rollout", "undo", f"deployment/{self.name}")
        self.wait_rolled_out()

    def wait_rolled_out(self) -> None:
        """Wait until all pods have the current template and are ready."""
        self.kubectl("rollout", "status", f"deployment/{self.name}", "--timeout=150s")

    def pods(self) -> list[Any]:
        """Return the pods, with those that are being deleted."""
        pods = kube.get("pods", "-n", self.namespace) or ()
        return [pod for pod in pods if pod["metadata"]["name"].startswith(f"{self.name}-")]

    def leader(self, *, has_endpoint: bool | None = None, after: Reign | None = None) -> Reign:
        """Wait until a process leads: on the given side, if any, and in a later reign than ``after``."""

        def look() -> Reign | None:
            found = self.reigns.current()
            is_new = found is not None and found is not after
            return found if is_new and has_endpoint in (None, self.reigns.has_endpoint(found)) else None

        found = kube.until(f"{self.name} has a leader, with endpoint: {has_endpoint}", look, ELECTION_TIMEOUT_S)
        assert found is not None
        return found

    def gap_before(self, reign: Reign) -> float:
        """Return for how many seconds nobody led before ``reign``."""
        ended_ms = max(one.until_ms for one in self.reigns.all if one.since_ms < reign.since_ms)
        return round((reign.since_ms - ended_ms) / 1000, 2)

    def sealed(self) -> Mapping[str, str]:
        """Return the condition Sealed of the LeaderLease, or an empty mapping."""
        status = (kube.get("leaderlease", self.name, "-n", self.namespace) or {}).get("status") or {}
        return next((one for one in status.get("conditions") or () if one["type"] == "Sealed"), {})

    def wait_reason(self, reason: str) -> None:
        """Wait until the condition Sealed has this reason."""
        kube.until(f"Sealed has the reason {reason}", lambda: self.sealed().get("reason") == reason, poll_s=0.3)

    def real_lease(self) -> Any:
        """Return the Lease at the API server, or None."""
        namespace, name = self.lease.split("/")
        return kube.get("lease", name, "-n", namespace)

    def is_sealed(self) -> bool:
        """Return whether the Lease at the API server has the seal."""
        return LABEL_SEALED in ((self.real_lease() or {}).get("metadata", {}).get("labels") or {})

    def writes(self, seconds: float) -> list[str]:
        """Watch the audit log for a while, and return the attempts of programs and operator to write the Lease."""
        began = audit.now()
        time.sleep(seconds)
        namespace, name = self.lease.split("/")
        # A mirror would be in the LeaderLease's namespace.
        return [
            str(call)
            for call in audit.calls(began)
            if call.resource == "leases"
            and call.verb not in audit.READS
            and (call.namespace == self.namespace or (call.namespace, call.name) == (namespace, name))
        ]


Start = Callable[..., Controller]
"""The type of the ``manager`` fixture."""


def endpoint_of(reign: Reign) -> int:
    """Return the process of the endpoint beside a leader."""
    pid = process_in(reign.uid, "lease-endpoint")
    assert pid is not None, f"no endpoint runs in {reign.pod}"
    return pid


def lose_pod(controller: Controller, reign: Reign) -> None:
    """Kill a leader's pod so that its endpoint neither releases nor resumes, as when its host loses power."""
    os.kill(endpoint_of(reign), signal.SIGSTOP)
    controller.kubectl("delete", "pod", reign.pod, "--force", "--grace-period=0", "--wait=false")
    kube.kill_processes(reign.uid)


def container(controller: Controller) -> dict[str, Any]:
    """Return a kube-controller-manager with its default times, 15, 10 and 2 s. Its one controller only watches Jobs."""
    program = shutil.which(MANAGER)
    assert program, f"no {MANAGER}"
    namespace, name = controller.lease.split("/")
    arguments = [
        "--controllers=ttl-after-finished-controller",
        "--secure-port=0",
        f"--leader-elect-resource-namespace={namespace}",
        f"--leader-elect-resource-name={name}",
    ]
    image = image_of(Path(program), MANAGER)
    return {
        "name": "manager",
        "image": image,
        "imagePullPolicy": "Never",
        "args": arguments,
        "securityContext": RESTRICTED,
    }


def tools() -> dict[str, Any]:
    """Return a container with kubectl and Python."""
    image = image_of(Path(shutil.which("kubectl") or "kubectl"), "kubectl")
    return {
        "name": "tools",
        "image": image,
        "imagePullPolicy": "Never",
        "command": ["tini", "sleep", "3000"],
        "securityContext": RESTRICTED,
    }


def inside(controller: Controller, pod: str, *command: str) -> tuple[str, ...]:
    """Return the command line that runs a command in the container of ``tools``."""
    return ("kubectl", "exec", "-i", pod, "-n", controller.namespace, "-c", "tools", "--", *command)


def deploy(
    controller: Controller,
    *,
    has_endpoint: bool,
    replicas: int,
    duration_s: int = DURATION_S,
    annotations: Mapping[str, str] | None = None,
    pod: Mapping[str, Any] | None = None,
    mounts: Sequence[Mapping[str, Any]] = (),
    beside: Sequence[Mapping[str, Any]] = (),
) -> None:
    """Apply the Deployment of a kube-controller-manager and its permissions.

    Args:
        has_endpoint: Whether it elects at the quorum from the start, with a LeaderLease of ``duration_s``.
        pod: More fields of the pods' spec.
        mounts: The volume mounts of each container.
        beside: More containers.
    """
    if has_endpoint:
        controller.declare(duration_s)
    marks = controller.marks() if has_endpoint else {"labels": {}, "annotations": {}}
    space, name = controller.namespace, controller.name
    named = {"name": name, "namespace": space}
    rbac = {"apiVersion": "rbac.authorization.k8s.io/v1"}
    subjects = [{"kind": "ServiceAccount", **named}]
    rules = [
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get", "create", "update"]},
        {"apiGroups": [""], "resources": ["events"], "verbs": ["create", "patch"]},
        {"apiGroups": [""], "resources": ["pods/exec"], "verbs": ["get", "create"]},
    ]
    uid = kube.get("namespace", space)["metadata"]["uid"]
    owned = {
        "name": f"{space}-{name}",
        "ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": space, "uid": uid}],
    }
    containers = [{**one, "volumeMounts": list(mounts)} for one in (container(controller), *beside)]
    template = {
        "metadata": {
            "labels": {"app": name, **marks["labels"]},
            "annotations": {**marks["annotations"], **(annotations or {})},
        },
        "spec": {**(pod or {}), "serviceAccountName": name, "containers": containers},
    }
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    view = {"kind": "ClusterRole", "name": "view"}
    kube.apply(
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": named},
        {**rbac, "kind": "Role", "metadata": named, "rules": rules},
        {
            **rbac,
            "kind": "RoleBinding",
            "metadata": named,
            "subjects": subjects,
            "roleRef": {"kind": "Role", "name": name},
        },
        {**rbac, "kind": "ClusterRoleBinding", "metadata": owned, "subjects": subjects, "roleRef": view},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": named, "spec": spec},
    )
