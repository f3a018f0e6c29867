"""Tests for selecting and scheduling the eviction of pods that are missing their sidecar."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.injection.eviction_plan import (
    FAILURE_PAUSES_S,
    FORGET_S,
    READY_WAIT_S,
    RETRY_FIRST_S,
    RETRY_MAX_S,
    Progress,
    evicted,
    is_stuck,
    next_eviction,
    postponed,
    was_injected,
    workload_of,
)
from leaderlease.controller.injection.inject import inject
from leaderlease.controller.kube.pods import Pod
from support.observations import pod
from support.pods import INJECTION, make

LABEL = {"f:metadata": {"f:labels": {"f:leaderlease.dev/inject": {}}}}


def member(name: str, sidecar: str = "wanted", **changes: Any) -> Pod:
    """Return a ready pod of a workload."""
    return replace(pod(), name=name, uid=name, sidecar=sidecar, **changes)


def owned(api_version: str, kind: str, *, controller: bool = True, **metadata: Any) -> dict[str, Any]:
    """Return a pod with one owner."""
    owner = {"apiVersion": api_version, "kind": kind, "uid": "owner", "controller": controller}
    return {"metadata": {"ownerReferences": [owner], **metadata}}


A, B = member("web-2"), member("web-10")
AFTER_A = evicted([A, B], Progress(), 0.0)


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (owned("apps/v1", "ReplicaSet"), "owner"),
        (owned("apps/v1", "StatefulSet"), "owner"),
        (owned("apps/v1", "DaemonSet"), "owner"),
        (owned("v1", "ReplicationController"), "owner"),
        (owned("apps/v1", "ReplicaSet", managedFields=[{"fieldsV1": {**LABEL, "f:spec": {}}}]), "owner"),
        (owned("apps/v1", "ReplicaSet", managedFields=[{"fieldsV1": LABEL}]), ""),
        (owned("apps/v1", "ReplicaSet", controller=False), ""),
        (owned("batch/v1", "Job"), ""),
        (owned("v1", "Node"), ""),
        (owned("example.com/v1", "StatefulSet"), ""),
        ({"metadata": {}}, ""),
    ],
)
def test_pod_is_evictable_only_if_its_replacement_would_have_the_inject_label(
    body: dict[str, Any], expected: str
) -> None:
    assert workload_of(body) == expected


def test_copied_status_annotation_does_not_count_as_earlier_injection() -> None:
    assert was_injected(inject(make(), INJECTION))
    assert not was_injected(make(status="injected"))


def test_pod_with_lowest_ordinal_is_evicted_first() -> None:
    assert next_eviction([B, A], Progress(), 0.0)[0] == A


@pytest.mark.parametrize(
    "one",
    [member("a", state) for state in ("injected", "own", "off", "host network", "windows")]
    + [member("a", is_terminating=True), member("a", is_over=True)],
)
def test_pods_that_need_no_injection_are_neither_evicted_nor_tracked(one: Pod) -> None:
    assert next_eviction([one], Progress(), 0.0) == (None, None)


def test_no_second_pod_is_evicted_until_the_first_is_replaced() -> None:
    assert next_eviction([B], AFTER_A, 10 * FORGET_S) == (None, AFTER_A)


def test_eviction_state_expires_when_a_workload_has_no_pods() -> None:
    assert next_eviction([], AFTER_A, FORGET_S - 1) == (None, AFTER_A)
    assert next_eviction([], AFTER_A, FORGET_S) == (None, None)


def test_ready_pod_is_not_evicted_until_the_previous_replacement_is_ready_or_times_out() -> None:
    starting = member("new", "injected", is_ready=False)
    assert next_eviction([B, starting], AFTER_A, READY_WAIT_S - 1)[0] is None
    assert next_eviction([B, starting], AFTER_A, READY_WAIT_S)[0] == B
    assert next_eviction([B, member("new", "injected")], AFTER_A, 1.0)[0] == B


def test_ready_pod_is_not_evicted_while_the_previous_replacement_cannot_start() -> None:
    """On a full cluster, a workload would otherwise lose one pod after the other."""
    pods = [B, member("new", "injected", is_ready=False, is_pending=True)]
    assert next_eviction(pods, AFTER_A, 10 * FORGET_S) == (None, AFTER_A)
    assert [is_stuck(pods, AFTER_A, now_s) for now_s in (READY_WAIT_S - 1, READY_WAIT_S)] == [False, True]


def test_second_pod_makes_room_for_the_first_candidate_but_no_third_one() -> None:
    """The sidecar's request makes a replacement larger than the pod that it replaces."""
    first, second = (member(name, "injected", is_ready=False, is_pending=True, node="") for name in ("one", "two"))
    third = member("web-11")
    progress = evicted([A, B, third], Progress(), 0.0)
    assert next_eviction([B, third, first], progress, READY_WAIT_S - 1)[0] is None
    assert next_eviction([B, third, first], progress, READY_WAIT_S)[0] == B
    progress = evicted([B, third, first], Progress(), READY_WAIT_S)
    for one in (first, member("one", "injected")):
        assert next_eviction([third, one, second], progress, FORGET_S)[0] is None


def test_pod_that_was_pending_before_the_eviction_does_not_hold_up_the_next_one() -> None:
    older = member("older", "injected", is_ready=False, is_pending=True)
    progress = evicted([A, B, older], Progress(), 0.0)
    assert next_eviction([B, older, member("new", "injected")], progress, 1.0)[0] == B


def test_unready_pod_is_evicted_without_waiting_for_ready_replacement() -> None:
    unready = replace(B, is_ready=False)
    assert next_eviction([unready, member("new", "injected", is_ready=False)], AFTER_A, 1.0)[0] == unready


def test_evictions_back_off_and_stop_when_replacements_also_lack_sidecar() -> None:
    pods, times = [member("pod-0")], []
    progress: Progress | None = Progress()
    for now_s in range(10_000):
        assert progress is not None
        chosen, progress = next_eviction(pods, progress, now_s)
        if chosen is not None and progress is not None:
            times.append(now_s)
            progress, pods = evicted(pods, progress, now_s), [member(f"pod-{len(times)}")]
    assert times == [0, 1 + FAILURE_PAUSES_S[0], 2 + sum(FAILURE_PAUSES_S)]


def test_failure_count_is_reset_when_a_replacement_pod_has_a_sidecar() -> None:
    assert next_eviction([B, member("new", "injected")], replace(AFTER_A, failures=2), 1.0) == (B, Progress())


def test_blocked_eviction_is_retried_with_capped_backoff() -> None:
    progress = postponed(Progress(), 0.0)
    assert next_eviction([A], progress, RETRY_FIRST_S / 2)[0] is None
    assert next_eviction([A], progress, RETRY_FIRST_S)[0] == A
    for _ in range(100):
        progress = postponed(progress, 0.0)
    assert progress.due_s == RETRY_MAX_S
