"""The state that a ``Lease`` reports to the application (``client/lease.py``), tested with a fake clock."""

import asyncio
import math
import os

import pytest

from leaderlease.client.core.allowance import Decision
from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.lease import Denied, Grant, Lease, Verification
from leaderlease.errors import LeaseLost
from leaderlease.paxos.lease import Holder, validity_ms
from support.refusals import names, raises

NAME = "shop/billing"
VALIDITY_MS = validity_ms(3_000, 500)


class Held:
    """A lease granted at time 0, with a fake clock and a fake client that records release calls."""

    def __init__(self, duration_ms: int | None = 3_000) -> None:
        self.now_ms = 0.0
        self.client = self
        self.releases: list[tuple[Lease, str]] = []
        self.campaign = Campaign(NAME, Holder("alice", "", "a" * 32), duration_ms, True, 500)
        self.campaign.believe(1, Instant(0, 0))
        self.campaign.term, self.campaign.phase = 7, Phase.HELD
        self.grant = Grant(self.campaign, self, lambda: Instant(self.now_ms, self.now_ms))
        self.lease = self.grant.lease

    async def release(self, lease: Lease, *, successor: str = "") -> bool:
        self.releases.append((lease, successor))
        return True

    async def work(self) -> None:
        async with self.lease as lease:
            assert lease is self.lease


def test_lease_reports_times_in_seconds() -> None:
    """A permanent lock has no duration and never expires."""
    lease, lock = Held().lease, Held(None).lease
    assert (lease.duration, lease.give_up, lease.remaining(), lease.reason) == (3, 0.6, VALIDITY_MS / 1000, "")
    assert (lock.duration, lock.give_up, lock.remaining()) == (None, 0, math.inf)


def test_lock_delay_is_none_unless_node_reports_it() -> None:
    held = Held()
    assert held.lease.lock_delay is None
    held.campaign.lock_delay_ms = 1_500
    assert held.lease.lock_delay == 1.5


def test_h32_lease_check_raises_if_too_little_time_remains() -> None:
    """``check`` reads the clock instead of relying on the ``lost`` event (R6)."""
    held = Held()
    held.now_ms = VALIDITY_MS - 250
    held.lease.check()
    held.lease.check(0.25)
    with raises(LeaseLost, NAME, "0.250", "0.251"):
        held.lease.check(0.251)
    held.now_ms = VALIDITY_MS
    with raises(LeaseLost, NAME, "term 7", "renewed"):
        held.lease.check()


def test_check_reports_whether_lease_was_released_or_revoked() -> None:
    released, taken = Held(), Held()
    released.campaign.released()
    taken.campaign.taken("revoked")
    for held, reason in ((released, "released"), (taken, "revoked")):
        with raises(LeaseLost, reason):
            held.lease.check()


def test_h23_disown_marks_the_lease_as_lost_without_releasing_it() -> None:
    """The lease must not be released, because the work that it protects may still be running (R6)."""
    held = Held()
    lease = held.lease
    lease.disown("interrupted")
    assert (lease.remaining(), lease.reason, held.releases) == (0, "interrupted", [])
    assert (lease.lost.is_set(), lease.ending.is_set()) == (True, True)


def test_exiting_the_lease_context_hands_the_lease_to_the_requested_successor() -> None:
    held = Held()
    held.campaign.successor = "bob"
    asyncio.run(held.work())
    assert asyncio.run(held.lease.release())
    assert held.releases == [(held.lease, "bob"), (held.lease, "")]


def test_h19_forked_child_neither_holds_nor_releases_the_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    """The parent process is still using the lease (R6)."""
    held, child = Held(), os.getpid() + 1
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: child)
        asyncio.run(held.work())
        assert (held.lease.remaining(), held.releases) == (0, [])
        names(held.lease.reason, str(child))


def test_denial_and_failed_verification_are_falsy() -> None:
    """Applications use ``Denied`` and ``Verification`` results directly in ``if`` conditions."""
    assert not Denied(NAME, None, 7, None)
    assert not Verification(False, 7)
    assert Verification(True, 7)


def test_h23_check_fails_if_another_thread_leaves_the_block_during_the_call() -> None:
    """The block has not seen the end of this work, so it releases the lease at once."""
    held = Held()
    clock = held.grant.clock

    def leave_meanwhile() -> Instant:
        held.grant.clock = clock
        assert held.grant.decide() is Decision.RELEASE
        return clock()

    held.grant.clock = leave_meanwhile
    with raises(LeaseLost, NAME):
        held.lease.check(1)


def test_check_remembers_only_the_latest_end_of_work() -> None:
    lease = Held().lease
    for need in (1, 2, 0.5, math.nan, -1, 0.25):
        lease.check(need)
    assert Grant.of(lease).work_left_s() == 2
