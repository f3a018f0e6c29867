"""Builds the pods of a singleton as the kubelet reports them."""

from typing import Any

from leaderlease.client.transport import pod_directory
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import VOLUME_IDENTITY
from leaderlease.conventions import singleton
from support.observations import NOW

RUNNING = {"state": {"running": {"startedAt": NOW}}}
COPIED = {"state": {"terminated": {"reason": "Completed", "exitCode": 0}}}


def exited(code: int, reason: str = "Error", restarts: int = 0) -> dict[str, Any]:
    """Return the status of a container that has just exited."""
    return {"state": {"terminated": {"reason": reason, "exitCode": code, "finishedAt": NOW}}, "restartCount": restarts}


def backing_off(code: int, reason: str = "Error", restarts: int = 3) -> dict[str, Any]:
    """Return the status of a container that waits for its next start."""
    waiting = {"waiting": {"reason": "CrashLoopBackOff"}}
    return {"state": waiting, "lastState": exited(code, reason)["state"], "restartCount": restarts}


def restarted(code: int, reason: str = "Error", restarts: int = 1) -> dict[str, Any]:
    """Return the status of a container that runs again."""
    return {**RUNNING, "lastState": exited(code, reason)["state"], "restartCount": restarts}


def singleton_body(
    number: int = 0,
    app: Any = RUNNING,
    *,
    copy: Any = COPIED,
    is_ready: bool = True,
    is_missed: bool = False,
    **metadata: Any,
) -> dict[str, Any]:
    """Return a pod of the lease ``billing``. ``app`` and ``copy`` are the statuses of its containers."""
    name = f"billing-{number}"
    first = [singleton.MARKER] if is_missed else singleton.command(singleton.WRAPPER)
    spec: dict[str, Any] = {"containers": [{"name": "app", "image": "billing", "command": [*first, "/bin/billing"]}]}
    status = {
        "phase": "Running",
        "podIP": f"10.0.0.{number + 1}",
        "conditions": [{"type": "Ready", "status": str(is_ready)}],
        "containerStatuses": [{"name": "app", **app}],
    }
    if not is_missed:
        uid = {"path": pod_directory.POD_UID, "fieldRef": {"fieldPath": "metadata.uid"}}
        spec["volumes"] = [{"name": VOLUME_IDENTITY, "projected": {"sources": [{"downwardAPI": {"items": [uid]}}]}}]
        spec["initContainers"] = [{"name": "leaderlease-wrapper", "image": "agent"}]
        status["initContainerStatuses"] = [{"name": "leaderlease-wrapper", **copy}]
    labels = {"leaderlease.dev/inject": "billing"}
    metadata = {"namespace": "shop", "name": name, "uid": f"uid-{name}", "labels": labels, **metadata}
    return {"metadata": metadata, "spec": spec, "status": status}


def singleton_pod(number: int = 0, app: Any = RUNNING, **changes: Any) -> Pod:
    """Return what the operator reads from :func:`singleton_body`."""
    return pod_of(singleton_body(number, app, **changes))
