"""Names and limits that the sidecar shares with injection and ``why``."""

from typing import Final

PORT_API: Final = 4040
LEASES_MAX: Final = 64
"""Maximum number of leases per sidecar."""
FILE_TERMINATING: Final = "terminating"
"""The file in the state directory that the pod's ``preStop`` hook creates."""
FILE_INIT_CONTAINERS: Final = "has-init-containers"
"""The hook also creates this file if the pod has ordinary init containers. The kubelet does not wait for those."""
OUTLIVE_KUBELET_MS: Final = 2_800.0
"""A native sidecar that still runs this long after the kubelet's SIGTERM has outlived the pod's other containers.

The kubelet signals it when those have exited, or when the pod's grace period is over. In the second case, it kills
all containers within 2 s (``minimumGracePeriodInSeconds`` in its ``killContainer``). The rest is a margin for a slow
container runtime.
"""
VARIABLE_POD_LABEL: Final = "LEADERLEASE_POD_LABEL"
"""Injection sets this variable to the pod's label. It is empty in a copy that ``kubectl debug`` has made."""
REASON_CHARS_MAX: Final = 512


def set_option(*, keys: bool, shards: int) -> str:
    """Return the option of the sidecar for a set, or an empty string for a single lease."""
    if shards:
        return "shards"
    return "locks" if keys else ""


def shortened_reason(reason: str) -> str:
    """Remove the middle of a long reason. A connection error lists all endpoints first, and ends with the cause."""
    if len(reason) <= REASON_CHARS_MAX:
        return reason
    head = reason[: REASON_CHARS_MAX // 4] + "..."
    return head + reason[len(head) - REASON_CHARS_MAX :]
