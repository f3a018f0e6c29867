"""Adding a member or compacting neither revives an expired lease nor delays a dead holder's expiry (F10)."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from compat.mixed import LATEST, mixed_quorum
from leaderlease import blocking
from support.processes import Quorum, wait_connected
from support.releases import CURRENT, unpack
from support.stored import until_stored
from support.waiting import PATIENCE_S, until

DURATION_S, LOCK_DELAY_S = 600.0, 300.0
SHORT_S = 3.0
ROUNDING_S = 0.1


def _abandon(quorum: Quorum, name: str) -> tuple[int, float, float]:
    """Acquire a declared lease and disconnect without releasing it.

    Return the term, and the monotonic times before connecting and after all nodes have started their timers.
    """
    before_s = time.monotonic()
    with blocking.connect(quorum.endpoints[:3]) as client:
        term = client.acquire(name, "alice", timeout=PATIENCE_S).term
    until_stored(quorum.nodes[:3], name, term)
    return term, before_s, time.monotonic()


def _timed(change: Callable[[], object]) -> float:
    began_s = time.monotonic()
    change()
    return time.monotonic() - began_s


def test_leases_are_unaffected_by_adding_a_member_or_compacting(tmp_path: Path) -> None:
    """The joining node copies the lease data before the membership change.

    The upper bound on the expiry time includes the measured duration of each change, to allow for slow machines.
    """
    with mixed_quorum(tmp_path) as quorum, blocking.connect(quorum.endpoints[:3]) as client:
        client.declare("jobs/dead", duration=DURATION_S, lock_delay=LOCK_DELAY_S)
        client.declare("jobs/expired", duration=SHORT_S)
        live = client.acquire("jobs/live", "alice", duration="60s")
        _, before_s, after_s = _abandon(quorum, "jobs/dead")
        expired, *_ = _abandon(quorum, "jobs/expired")
        quorum.join(quorum.add())
        until("the lease expires", lambda: client.get("jobs/expired").state == "vacant")
        changes_s = 0.0
        for change in (lambda: client.quorum.add("node-3", timeout=PATIENCE_S), client.quorum.compact):
            changes_s += _timed(change)
            assert not client.verify("jobs/expired", expired)
            asked_s = time.monotonic()
            remaining_s = client.get("jobs/dead").remaining_ms / 1_000
            assert time.monotonic() + remaining_s >= before_s + DURATION_S + LOCK_DELAY_S - ROUNDING_S
            assert asked_s + remaining_s <= after_s + DURATION_S + LOCK_DELAY_S + changes_s + ROUNDING_S
            assert not client.try_acquire("jobs/live", "bob")
            live.check()
        assert client.try_acquire("jobs/expired", "bob")


@pytest.mark.slow
def test_lease_of_a_dead_holder_expires_despite_frequent_compactions(tmp_path: Path) -> None:
    with mixed_quorum(tmp_path) as quorum, blocking.connect(quorum.endpoints) as client:
        client.declare("jobs/dead", duration="6s", lock_delay="4s")
        live = client.acquire("jobs/live", "alice", duration="8s")
        term, before_s, _ = _abandon(quorum, "jobs/dead")

        def is_replaced() -> bool:
            client.quorum.compact(timeout=PATIENCE_S)
            assert not client.try_acquire("jobs/live", "bob")
            return bool(client.try_acquire("jobs/dead", "bob"))

        until("the dead holder is replaced", is_replaced)
        assert time.monotonic() - before_s >= 10 - ROUNDING_S
        assert client.quorum.members().epoch > 2
        assert not client.verify("jobs/dead", term)
        assert client.verify("jobs/live", live.term)
        live.check()


@pytest.mark.parametrize("earlier", [pytest.param(1, marks=pytest.mark.slow), 2])
def test_adding_member_to_mixed_version_quorum_does_not_shorten_leases(tmp_path: Path, earlier: int) -> None:
    versions = [CURRENT] * (3 - earlier) + [unpack(LATEST)] * earlier
    with mixed_quorum(tmp_path, versions) as quorum, blocking.connect(quorum.endpoints[:1]) as client:
        wait_connected(quorum.nodes)
        client.declare("jobs/dead", duration=DURATION_S, lock_delay=LOCK_DELAY_S)
        live = client.acquire("jobs/live", "alice", duration="60s")
        _, before_s, _ = _abandon(quorum, "jobs/dead")
        quorum.join(spare := quorum.add())
        client.quorum.add("node-3", timeout=PATIENCE_S)
        quorum.wait_ready()
        for node in (quorum.nodes[0], spare):
            with blocking.connect(node.endpoint, wait=PATIENCE_S) as local:
                seen = {info.name: info for info in local.list("jobs/")}
            remaining_s = seen["jobs/dead"].remaining_ms / 1_000
            assert time.monotonic() + remaining_s >= before_s + DURATION_S + LOCK_DELAY_S - ROUNDING_S
            assert seen["jobs/live"].state == "held"
        assert not client.try_acquire("jobs/live", "bob")
        live.check()
