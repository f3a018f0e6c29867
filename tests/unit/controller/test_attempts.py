"""Tests for retrying the operator's API writes and for deciding when a write has failed."""

from leaderlease.controller import attempts
from leaderlease.controller.actions import Apply, Evict, Label, PatchStatus, Post
from leaderlease.controller.attempts import after_conflict, after_failure, after_success, is_due
from leaderlease.controller.kube.conditions import Reason
from leaderlease.controller.kube.resource import LEADER_LEASE, LEASE
from support.observations import pod


def mirror(holder: str, version: str = "1") -> Apply:
    """Return an action that writes the mirror Lease."""
    return Apply(LEASE, {"metadata": {"name": "billing", "resourceVersion": version}, "spec": {"holder": holder}})


def status(since: str) -> PatchStatus:
    """Return a status patch planned at the given time."""
    conditions = [{"type": "Ready", "lastTransitionTime": since}]
    return PatchStatus(LEADER_LEASE, "shop", "billing", "uid", {"conditions": conditions}, since)


def test_retry_delay_doubles_up_to_a_limit() -> None:
    """A write that is always rejected costs four requests per minute."""
    known, pauses = None, []
    for _ in range(9):
        known = after_failure(known, mirror("a"), 100.0, Reason.REFUSED, "no")
        pauses.append(known.due_s - 100.0)
    assert pauses == [0.25, 0.5, 1, 2, 4, 8, 15, 15, 15]
    assert not is_due(known, mirror("a"), 114.9)
    assert is_due(known, mirror("a"), 115.0)


def test_failed_write_is_retried_immediately_only_if_its_content_has_changed() -> None:
    """A different resource version or timestamp does not count as changed content."""
    known = after_failure(None, mirror("a"), 0.0, Reason.REFUSED, "no")
    assert is_due(known, mirror("b"), 0.0)
    assert not is_due(known, mirror("a", "2"), 0.0)
    assert not is_due(after_failure(None, status("1"), 0.0, Reason.REFUSED, "no"), status("2"), 0.0)


def test_repeatedly_reverted_write_counts_as_failed() -> None:
    """The failure persists across a leader change, and is cleared only by a write that is not reverted."""
    known, reasons = None, []
    for holder in "aaaab":
        known = after_success(known, mirror(holder), 0.0)
        reasons.append(known.reason)
    assert reasons == ["", "", "", Reason.CHANGED_BY_ANOTHER, Reason.CHANGED_BY_ANOTHER]
    assert not is_due(known, mirror("b"), 0.4)
    assert after_success(known, mirror("b"), 0.5 + attempts.CALM_S).reason == ""


def test_writes_for_new_leaders_and_retried_evictions_are_not_treated_as_reverted() -> None:
    """An eviction may have to be repeated, because a PodDisruptionBudget can delay it without causing an error."""
    for actions in ([mirror(holder) for holder in "ababab"], [Evict("shop", "a", "uid")] * 6):
        known = None
        for action in actions:
            known = after_success(known, action, 0.0)
        assert (known.reason, known.due_s) == ("", 0.0)


def test_conflict_is_reported_only_if_it_keeps_happening() -> None:
    """The first few conflicts are retried immediately."""
    known = None
    for _ in range(attempts.REPEATS_MAX):
        known = after_conflict(known, status("1"), 0.0, "modified")
        assert (known.reason, is_due(known, status("1"), 0.0)) == ("", True)
    known = after_conflict(known, status("1"), 0.0, "modified")
    assert (known.reason, is_due(known, status("1"), 0.0)) == (Reason.CHANGED_BY_ANOTHER, False)


def test_same_event_or_role_label_is_not_written_twice() -> None:
    """The label is written again only if a newer version of the pod lacks it."""
    post, label = Post({"metadata": {"name": "one"}}), Label(pod(), "leader")
    assert not is_due(after_success(None, post, 0.0), post, 1.0)
    assert not is_due(after_success(None, label, 0.0), label, 1.0)
    assert is_due(after_success(None, label, 0.0), Label(pod(version="2"), "leader"), 1.0)
