"""Reads the requests of ServiceAccounts from the audit log, and their permissions from a chart's RBAC rules.

E2E_AUDIT_LOG names the API server's log. It has one JSON event per line, at level Metadata, for every request.
"""

import contextlib
import itertools
import json
import os
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO

import yaml

from e2e.harness import kube
from leaderlease.controller.kube.endpoint_names import LABEL_SEALED

LOG_VARIABLE = "E2E_AUDIT_LOG"
LOG_LAG_S = 30.0
READS = frozenset({"get", "list", "watch"})
CREATED = 201
FORBIDDEN = 403
ENDING = "because it is being terminated"
"""Identifies a 403 that is caused by creating an object in a terminating namespace, not by a missing permission."""
_numbers = itertools.count(1)


@dataclass(frozen=True)
class Call:
    """An API request made by a ServiceAccount.

    Attributes:
        account: ``namespace:name``.
        resource: The resource and its subresource. Empty if ``path`` is a non-resource URL.
        reason: The binding that allowed the request.
        message: The error message, if the request failed.
    """

    account: str
    verb: str
    group: str
    resource: str
    namespace: str
    name: str
    path: str
    code: int
    reason: str
    message: str

    @property
    def is_forbidden(self) -> bool:
        """Whether the request failed because of a missing permission."""
        # The policy for sealed Leases denies the operator's dry run on purpose.
        return self.code == FORBIDDEN and ENDING not in self.message and LABEL_SEALED not in self.message

    @property
    def verbs(self) -> tuple[str, ...]:
        """The verbs that the request needed. An apply that creates an object also needs the create permission."""
        return ("patch", "create") if self.verb == "patch" and self.code == CREATED else (self.verb,)

    def __str__(self) -> str:
        what = f"{self.group or 'core'}/{self.resource} {self.namespace}/{self.name}" if self.resource else self.path
        return f"{self.account}: {self.verb} {what}: {self.code} {self.message}".rstrip()


@dataclass(frozen=True, order=True)
class Right:
    """A permission that a role grants to a ServiceAccount: one verb on one resource or path.

    Attributes:
        target: ``group/resource``, or a path.
        namespace: The namespace where it applies. Empty means all namespaces.
        names: The object names that it is limited to. Empty means all objects.
    """

    account: str
    target: str
    verb: str
    namespace: str = ""
    names: tuple[str, ...] = ()

    def allows(self, call: Call, verb: str) -> bool:
        """Return whether this permission covers the call with the given verb."""
        return (
            (self.account, self.verb) == (call.account, verb)
            and self.target == (f"{call.group}/{call.resource}" if call.resource else call.path)
            and self.namespace in ("", call.namespace)
            and (not self.names or call.name in self.names)
        )


def missing() -> str:
    """Return why the audit log is unavailable, or an empty string if it exists."""
    path = os.environ.get(LOG_VARIABLE)
    return "" if path and Path(path).is_file() else f"{LOG_VARIABLE} names no audit log of the API server"


def now() -> str:
    """Return the current time in the audit log's format."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def calls(began: str) -> list[Call]:
    """Return all requests that ServiceAccounts made between ``began`` and now.

    Args:
        began: A timestamp from :func:`now`.
    """
    _wait_for_the_log()
    return list(_read(began, b'"username":"system:serviceaccount:', _call))


def _wait_for_the_log() -> None:
    """Send a unique request and wait until it appears in the log, which is written with a delay."""
    name = f"audit-{os.getpid()}-{next(_numbers)}-{time.time_ns()}"
    began = now()
    kube.get("configmap", name, "-n", "default")
    kube.until(
        "the audit log has the latest request", lambda: any(_read(began, name.encode(), lambda event: event)), LOG_LAG_S
    )


def _open_logs(stack: contextlib.ExitStack) -> list[BinaryIO]:
    """Open all logs, oldest first. The API server may rename a full log to audit-<time>.log at any moment."""
    log = Path(os.environ[LOG_VARIABLE])
    current = []
    with contextlib.suppress(FileNotFoundError):
        current.append(stack.enter_context(log.open("rb")))
    full = [stack.enter_context(path.open("rb")) for path in sorted(log.parent.glob(f"{log.stem}-*{log.suffix}"))]
    return list({os.fstat(file.fileno()).st_ino: file for file in (*full, *current)}.values())


def _read(began: str, word: bytes, convert: Any) -> Iterator[Any]:
    with contextlib.ExitStack() as stack:
        for file in _open_logs(stack):
            for line in file:
                if word in line and line.endswith(b"\n"):
                    event = json.loads(line)
                    if event["requestReceivedTimestamp"] >= began:
                        yield convert(event)


def _call(event: dict[str, Any]) -> Call:
    target, status = event.get("objectRef") or {}, event.get("responseStatus") or {}
    sub = f"/{target['subresource']}" if target.get("subresource") else ""
    return Call(
        account=event["user"]["username"].removeprefix("system:serviceaccount:"),
        verb=event["verb"],
        group=target.get("apiGroup", ""),
        resource=f"{target['resource']}{sub}" if target.get("resource") else "",
        namespace=target.get("namespace", ""),
        name=target.get("name", ""),
        path=event["requestURI"].partition("?")[0],
        code=status.get("code", 0),
        reason=(event.get("annotations") or {}).get("authorization.k8s.io/reason", ""),
        message=status.get("message", ""),
    )


def objects(release: str, namespace: str) -> list[dict[str, Any]]:
    """Return the objects that a Helm release installed."""
    text = kube.run("helm", "get", "manifest", release, "-n", namespace)
    return [body for body in yaml.safe_load_all(text) if body]


def accounts(bodies: Iterable[dict[str, Any]], namespace: str) -> set[str]:
    """Return the ServiceAccounts in ``bodies`` as ``namespace:name`` strings."""
    return {f"{namespace}:{one['metadata']['name']}" for one in bodies if one["kind"] == "ServiceAccount"}


def rights(bodies: list[dict[str, Any]]) -> set[Right]:
    """Return the permissions that the bindings in ``bodies`` grant to ServiceAccounts."""
    roles = {(one["kind"], one["metadata"].get("namespace", ""), one["metadata"]["name"]): one for one in bodies}
    found = set()
    for binding in bodies:
        if binding["kind"] not in ("RoleBinding", "ClusterRoleBinding"):
            continue
        where, ref = binding["metadata"].get("namespace", ""), binding["roleRef"]
        role = roles[ref["kind"], where if ref["kind"] == "Role" else "", ref["name"]]
        for subject, rule in itertools.product(binding["subjects"], role["rules"]):
            targets = [f"{g}/{r}" for g in rule.get("apiGroups", ()) for r in rule.get("resources", ())]
            for target, verb in itertools.product([*targets, *rule.get("nonResourceURLs", ())], rule["verbs"]):
                account = f"{subject['namespace']}:{subject['name']}"
                found.add(Right(account, target, verb, where, tuple(rule.get("resourceNames", ()))))
    return found
