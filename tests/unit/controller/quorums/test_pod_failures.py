"""Diagnosing why a node's pod is not running, from the status that the kubelet reports."""

import errno
import os
from pathlib import Path
from typing import Any

import pytest

from leaderlease.base.background.json_log import LINE_BYTES_MAX, JsonLog
from leaderlease.controller.quorums.pod_failures import SCHEDULED_S, STARTED_S, is_unwritable, seconds, trouble_of
from leaderlease.node.storage.directory import explain

THEN = "2026-01-01T00:00:00Z"
CRASH = {"terminated": {"exitCode": 2, "reason": "Error", "message": "starting\nleaderlease: bad option.\n"}}
CRASHED = "exits with code 2: leaderlease: bad option"
RUNNING = {"running": {"startedAt": THEN}}
NO_IMAGE = "cannot pull image agent:x (ImagePullBackOff)"


def waiting(reason: str, message: str = "") -> dict[str, Any]:
    """Return a ``waiting`` container state."""
    return {"waiting": {"reason": reason, "message": message}}


@pytest.mark.parametrize("key", ["containerStatuses", "initContainerStatuses"])
@pytest.mark.parametrize(
    ("state", "last", "age_s", "expected"),
    [
        (CRASH, {}, 0, CRASHED),
        (waiting("CrashLoopBackOff", "retry in 20s"), CRASH, 0, CRASHED),
        (RUNNING, CRASH, 1, CRASHED),
        (RUNNING, CRASH, STARTED_S, ""),
        (RUNNING, {"terminated": {"exitCode": 255, "reason": "Unknown"}}, 1, ""),
        ({"terminated": {"exitCode": 0}}, CRASH, 0, ""),
        ({"terminated": {"exitCode": 137, "reason": "OOMKilled"}}, {}, 0, "exits with code 137: OOMKilled"),
        (waiting("ContainerCreating"), {}, 0, ""),
        (waiting("ErrImagePull", "rpc error"), {}, 0, NO_IMAGE),
        (waiting("ImagePullBackOff", "retry"), {}, 0, NO_IMAGE),
        (waiting("InvalidImageName", "no"), {}, 0, "cannot start (InvalidImageName): no"),
    ],
)
def test_crash_looping_pod_is_reported_with_the_same_cause_while_it_restarts(
    key: str, state: Any, last: Any, age_s: float, expected: str
) -> None:
    status = {key: [{"image": "agent:x", "state": state, "lastState": last}]}
    assert trouble_of({"status": status}, seconds(THEN) + age_s) == expected


def test_image_that_cannot_be_pulled_is_the_new_one_and_not_the_one_that_ran_before() -> None:
    status = {"containerStatuses": [{"name": "node", "image": "agent:good", "state": waiting("ErrImagePull")}]}
    assert trouble_of({"spec": {"containers": [{"name": "node", "image": "agent:x"}]}, "status": status}, 0) == NO_IMAGE


def test_unschedulable_pod_is_reported_only_after_grace_period() -> None:
    status = {"conditions": [{"reason": "Unschedulable", "message": "0/3 nodes", "lastTransitionTime": THEN}]}
    assert trouble_of({"status": status}, seconds(THEN) + 1) == ""
    assert trouble_of({"status": status}, seconds(THEN) + SCHEDULED_S) == "cannot be scheduled: 0/3 nodes"


def test_operator_recognizes_an_unwritable_volume_from_the_error_message_of_a_node() -> None:
    def ended(number: int) -> dict[str, object]:
        error = explain(Path("/data"), OSError(number, os.strerror(number)))
        terminated = {"exitCode": error.exit_code, "message": str(error)}
        return {"containerStatuses": [{"lastState": {"terminated": terminated}}]}

    assert is_unwritable(ended(errno.EACCES))
    assert not is_unwritable(ended(errno.ENOSPC))


@pytest.mark.parametrize("frames", [0, 500], ids=["whole record", "cut by the kubelet"])
def test_cause_is_read_from_a_json_log(frames: int) -> None:
    error = "OSError: no space"
    line = JsonLog(LINE_BYTES_MAX).encode(40, "python", error, fields={"traceback": "  a frame\n" * frames + error})
    state = {"terminated": {"exitCode": 1, "message": line.decode()[-2_048:]}}
    assert trouble_of({"status": {"containerStatuses": [{"state": state}]}}, 0) == f"exits with code 1: {error}"
