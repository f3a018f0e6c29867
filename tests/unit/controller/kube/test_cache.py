"""Tests for how the cache queues LeaderLeases for reconciliation when an object changes."""

from typing import Any

import pytest

from leaderlease.controller.kube import cache
from leaderlease.controller.kube.cache import Cache, Key
from leaderlease.controller.kube.queue import Subject
from leaderlease.controller.kube.resource import LABEL_LEASE, LEADER_LEASE, LEASE, POD, Json, Kind
from support.controller import Listener, RecordingQueue


class Seen:
    """A cache with one LeaderLease, and the reconciliations that it has requested."""

    def __init__(self) -> None:
        self.queue = RecordingQueue()
        self.listener = Listener()
        self.cache = Cache(self.queue, self.listener)
        self._version = 0
        self.put(LEADER_LEASE, "billing", generation=1)

    def put(
        self, kind: Kind, name: str, *, spec: Json | None = None, status: Json | None = None, **metadata: Any
    ) -> None:
        """Store a newer version of an object."""
        self._version += 1
        about = {"namespace": "shop", "name": name, "uid": name, "resourceVersion": str(self._version), **metadata}
        candidates = {"candidates": {"podSelector": {"matchLabels": {"app": "billing"}}}}
        self.cache.put(
            kind, {"metadata": about, "spec": spec if spec is not None else candidates, "status": status or {}}
        )

    def take(self) -> list[tuple[Key, bool]]:
        """Return the reconciliations requested since the last call."""
        return self.queue.take()


BILLING = ("shop", "billing")


@pytest.fixture
def seen() -> Seen:
    """A cache with one LeaderLease whose initial reconciliation request has been consumed."""
    seen = Seen()
    assert seen.take() == [(BILLING, True)]
    return seen


def test_candidate_pod_change_triggers_urgent_reconcile(seen: Seen) -> None:
    """A new pod cannot be elected until the lease is reconciled, so this takes priority over status updates."""
    seen.put(POD, "billing-0", spec={}, labels={"app": "billing"})
    assert seen.take() == [(BILLING, True)]
    seen.cache.remove(POD, "shop", "billing-0", 1_000)
    assert seen.take() == [(BILLING, True)]


READY = {"conditions": [{"type": "Ready", "status": "True"}]}


@pytest.mark.parametrize(
    ("about", "status", "is_last"),
    [
        ({}, {}, True),
        ({}, READY, False),
        ({"deletionTimestamp": "2026-01-01T00:00:00Z"}, READY, True),
        ({"annotations": {"leaderlease.dev/keep-while-unready": "true"}}, {}, False),
        ({}, {"phase": "Succeeded"}, False),
    ],
    ids=["starting", "ready", "terminating", "no ordering requested", "finished"],
)
def test_cache_tracks_unready_pods(seen: Seen, about: Json, status: Json, is_last: bool) -> None:
    """The set of unready pods is sent to the nodes. It is also updated when a pod is deleted or its name is reused."""
    told: list[bool] = []
    seen.listener.on_unready_changed = lambda: told.append(True)
    seen.put(POD, "billing-0", spec={}, status=status, labels={"app": "billing"}, **about)
    assert (seen.cache.unready, bool(told)) == ({"billing-0"} if is_last else set(), is_last)
    seen.put(POD, "billing-0", spec={}, status=READY, uid="next")
    assert not seen.cache.unready
    seen.put(POD, "billing-0", spec={}, uid="next")
    assert seen.cache.unready == {"next"}
    seen.cache.remove(POD, "shop", "billing-0", 1_000)
    assert not seen.cache.unready


@pytest.mark.parametrize("kind", [POD, LEADER_LEASE, LEASE], ids=lambda kind: kind.name)
def test_late_api_response_does_not_restore_deleted_object(seen: Seen, kind: Kind) -> None:
    """The watch can report a deletion before the response to the operator's earlier write arrives."""
    late = {"namespace": "shop", "name": "late", "uid": "late", "resourceVersion": "1001", "labels": {"app": "billing"}}
    seen.put(kind, "late", labels={"app": "billing"})
    seen.cache.remove(kind, "shop", "late", 1_002)
    seen.take()
    seen.cache.put(kind, {"metadata": late, "spec": {}, "status": {}})
    assert seen.take() == []
    assert (seen.cache.pods("shop"), seen.cache.get(LEASE, "shop", "late")) == ([], None)
    assert seen.cache.keys(LEADER_LEASE) == [BILLING]
    seen.cache.put(kind, {"metadata": {**late, "resourceVersion": "1003"}, "spec": {}, "status": {}})
    assert len(seen.cache.pods("shop")) + len(seen.cache.keys(LEADER_LEASE)) + len(seen.cache.keys(LEASE)) == 2


def test_deletion_history_is_bounded_and_evicts_oldest_entry(seen: Seen, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "DELETED_MAX", 2)
    for name in ("one", "two", "one", "three"):
        seen.cache.remove(POD, "shop", name, 1_000)
    for name in ("one", "two", "three"):
        seen.put(POD, name, spec={}, labels={"app": "billing"})
    assert [pod.name for pod in seen.cache.pods("shop")] == ["two"]


@pytest.mark.parametrize("is_watch_first", [True, False])
def test_api_response_does_not_restore_pod_that_is_no_longer_watched(seen: Seen, is_watch_first: bool) -> None:
    """The pod loses its inject label just before the operator sets its role label. It must not remain a candidate."""
    seen.put(POD, "left", spec={}, labels={"app": "billing", "leaderlease.dev/inject": "billing"})
    seen.take()
    labels = {"app": "billing", "leaderlease.dev/role": "leader"}
    metadata = {"namespace": "shop", "name": "left", "uid": "left", "resourceVersion": "1001", "labels": labels}
    if is_watch_first:
        seen.cache.remove(POD, "shop", "left", 1_000)
        seen.take()
    seen.cache.put_answer({"metadata": metadata})
    seen.cache.remove(POD, "shop", "left", 1_000)
    assert (seen.cache.pods("shop"), seen.queue.take(Subject.ROLE)) == ([], [(("shop", "left"), False)])


def test_pod_that_stops_matching_selector_triggers_urgent_reconcile(seen: Seen) -> None:
    """The pod must be removed from the list of admitted pods in the lease declaration."""
    seen.put(POD, "billing-0", spec={}, labels={"app": "billing"})
    seen.take()
    seen.put(POD, "billing-0", spec={}, labels={"app": "other"})
    assert seen.take() == [(BILLING, True)]


def test_unrelated_pod_triggers_no_reconcile(seen: Seen) -> None:
    seen.put(POD, "other-0", spec={}, labels={"app": "other"})
    assert seen.take() == []


def test_spec_change_and_deletion_trigger_urgent_reconcile(seen: Seen) -> None:
    """The API server increments ``metadata.generation`` for both a spec change and a deletion."""
    seen.put(LEADER_LEASE, "billing", spec={"mode": "Paused"}, generation=2)
    assert seen.take() == [(BILLING, True)]
    seen.cache.remove(LEADER_LEASE, "shop", "billing", 1_000)
    assert seen.take() == [(BILLING, True)]


def test_writes_by_the_operator_itself_do_not_trigger_an_urgent_reconcile(seen: Seen) -> None:
    """The operator writes the mirror Lease and the status. Neither write changes ``metadata.generation``."""
    seen.put(LEADER_LEASE, "billing", generation=1)
    seen.put(LEASE, "billing", labels={LABEL_LEASE: "billing"})
    assert seen.take() == [(BILLING, False), (BILLING, False)]


def test_relisting_namespace_removes_missing_objects_only_in_that_namespace(seen: Seen) -> None:
    """When several namespaces are watched, each is listed separately."""
    seen.put(LEADER_LEASE, "orders", namespace="mail")
    seen.cache.replace(LEADER_LEASE, [], 1_000, "shop")
    assert seen.cache.keys(LEADER_LEASE) == [("mail", "orders")]


def test_list_does_not_parse_an_unchanged_pod_again(seen: Seen, monkeypatch: pytest.MonkeyPatch) -> None:
    def listed(name: str, version: int) -> Json:
        return {"metadata": {"namespace": "shop", "name": name, "uid": name, "resourceVersion": str(version)}}

    seen.cache.replace(POD, [listed("same", 10), listed("changed", 11), listed("newer", 13)], 13)
    parsed: list[str] = []
    parse = cache.pod_of
    monkeypatch.setattr(cache, "pod_of", lambda body: parsed.append(body["metadata"]["name"]) or parse(body))
    seen.cache.replace(POD, [listed("same", 10), listed("changed", 14), listed("newer", 12)], 14)
    assert parsed == ["changed"]
    assert {pod.name: pod.version for pod in seen.cache.pods("shop")} == {"same": "10", "changed": "14", "newer": "13"}
