"""Pure functions that determine from a pod's status why a quorum node is not running.

- The explanation does not change while the kubelet retries, which avoids repeated status updates.
- Pod states that also occur during a normal startup are not reported.
"""

import datetime
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from leaderlease.controller.kube.pods import containers_of
from leaderlease.controller.kube.resource import container_statuses
from leaderlease.errors import StorageError

CONTAINER: Final = "node"
"""The name of the container that runs the node."""
STARTED_S: Final = 10.0
"""How long a container must run to count as started."""
SCHEDULED_S: Final = 15.0
"""How long a pod may be unschedulable before this is reported. Healthy pods also wait for their volumes at startup."""
DETAIL_CHARS_MAX: Final = 300
DENIED: Final = "Permission denied"
"""The C library's words for ``EACCES``, which a node quotes."""
_PULL_ERRORS: Final = ("ErrImagePull", "ImagePullBackOff")
_TRANSIENT: Final = ("", "ContainerCreating", "PodInitializing", "CrashLoopBackOff")


def seconds(text: str | None) -> float:
    """Convert a Kubernetes timestamp to Unix seconds. Return 0 if the timestamp is missing."""
    return datetime.datetime.fromisoformat(text).timestamp() if text else 0.0


def trouble_of(pod: Mapping[str, Any], now_s: float) -> str:
    """Return why an unready pod is failing, or an empty string if the cause is unknown.

    The result is a phrase that can follow the pod's name, such as "cannot be scheduled".
    """
    status = pod.get("status") or {}
    for condition in status.get("conditions") or ():
        if condition.get("reason") == "Unschedulable":
            is_late = now_s >= seconds(condition.get("lastTransitionTime")) + SCHEDULED_S
            return f"cannot be scheduled: {_detail(condition)}" if is_late else ""
    # After a change of the image, the status still has the one that ran before.
    images = {one.get("name"): one.get("image") for one in containers_of(pod.get("spec") or {})}
    containers = ({**one, "image": images.get(one.get("name"), one.get("image"))} for one in container_statuses(status))
    troubles = {one.get("name", CONTAINER): _container_trouble(one, now_s) for one in containers}
    others = (f"{trouble} (container {name})" for name, trouble in troubles.items() if trouble)
    return troubles.get(CONTAINER) or next(others, "")


def is_unwritable(status: Mapping[str, Any]) -> bool:
    """Return whether a pod's node has last exited because it may not write to its data directory."""
    ends = map(_last_end, status.get("containerStatuses") or ())
    return any(ended.get("exitCode") == StorageError.exit_code and DENIED in _detail(ended) for ended in ends)


def _last_end(container: Mapping[str, Any]) -> Mapping[str, Any]:
    return (
        (container.get("state") or {}).get("terminated") or (container.get("lastState") or {}).get("terminated") or {}
    )


def _container_trouble(container: Mapping[str, Any], now_s: float) -> str:
    state = container.get("state") or {}
    waiting = state.get("waiting") or {}
    reason = waiting.get("reason", "")
    if reason in _PULL_ERRORS:
        return f"cannot pull image {container.get('image')} (ImagePullBackOff)"
    if reason not in _TRANSIENT:
        return f"cannot start ({reason}): {_detail(waiting)}"
    if "running" in state and now_s >= seconds(state["running"].get("startedAt")) + STARTED_S:
        return ""
    ended = _last_end(container)
    # The reason is Unknown after a restart of the host.
    if not ended.get("exitCode") or ended.get("reason") == "Unknown":
        return ""
    return f"exits with code {ended['exitCode']}: {_detail(ended)}"


def _detail(state: Mapping[str, Any]) -> str:
    """Return the last line of a status message. If the message is a log excerpt, that line contains the error."""
    lines = (state.get("message") or state.get("reason") or "").strip().splitlines()
    return _message(lines[-1])[:DETAIL_CHARS_MAX].rstrip(".") if lines else "no message"


class _Record(msgspec.Struct):
    msg: str


def _message(line: str) -> str:
    """Return the message of a JSON log record, without its changing time. Return other lines as they are."""
    try:
        return msgspec.json.decode(line, type=_Record).msg.rpartition("\n")[2]
    except ValueError, msgspec.DecodeError, RecursionError:
        # The kubelet keeps only the last 2 KiB of a log, which can be the end of a record's traceback.
        return line.removesuffix('"}').rpartition("\\n")[2] if line.endswith('"}') else line
