"""Tests of vote counting and lease validity (R6).

Votes are counted per attempt and member UUID. Validity starts when the request is sent, and an expired lease cannot be
renewed.
"""

from typing import Any

import pytest

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import RHO_PPM_DEFAULT, RHO_PPM_WITHOUT_RAW_CLOCK, validity_ms
from leaderlease.paxos.majority import Tally, quorum_of
from leaderlease.paxos.messages import Accept, Accepted, Nack, Prepare, Promise, Renew, Renewed
from leaderlease.paxos.proposer import Acquire, Attempt, Outcome
from leaderlease.paxos.proposer import Phase as AttemptPhase
from leaderlease.wire import session as wire
from leaderlease.wire.session import Granted
from support import session
from support.core import ALICE, BOB, KEY, World, ballot_of
from support.nodes import Cluster

DURATION_MS = 1_000
VALIDITY_MS = validity_ms(DURATION_MS)


# --- quorums per attempt, by uuid ---------------------------------------------------------------------------------


def _attempt(members: str = "12345") -> Attempt:
    attempt = Attempt(KEY, ballot_of(13), 1, quorum_of(members), ALICE.nonce, Acquire(ALICE, DURATION_MS))
    attempt.start()
    return attempt


def test_h34_duplicate_replies_from_one_member_count_once() -> None:
    attempt = _attempt()
    for _ in range(3):
        assert attempt.on_promise("1", Promise(KEY, ballot_of(13), ZERO, None)) == []
    assert attempt.phase is AttemptPhase.PREPARING
    for member in "23":
        attempt.on_promise(member, Promise(KEY, ballot_of(13), ZERO, None))
    assert attempt.phase is AttemptPhase.ACCEPTING
    for _ in range(3):
        attempt.on_accepted("1", Accepted(KEY, ballot_of(13)))
    assert attempt.outcome is None
    for member in "23":
        attempt.on_accepted(member, Accepted(KEY, ballot_of(13)))
    assert attempt.outcome is Outcome.CHOSEN


@pytest.mark.parametrize("other", [ballot_of(12), ballot_of(23)], ids=["earlier", "later"])
def test_h16_replies_for_another_ballot_are_ignored(other: Any) -> None:
    attempt = _attempt("123")
    for member in "123":
        assert attempt.on_promise(member, Promise(KEY, other, ZERO, None)) == []
        assert attempt.on_nack(member, Nack(KEY, other, ballot_of(99))) == []
    assert attempt.phase is AttemptPhase.PREPARING
    for member in "123":
        attempt.on_promise(member, Promise(KEY, ballot_of(13), ZERO, None))
        attempt.on_accepted(member, Accepted(KEY, other))
    assert attempt.outcome is None


@pytest.mark.parametrize(("size", "needed"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)])
def test_h34_majority_requires_more_than_half_of_members(size: int, needed: int) -> None:
    members = [str(number) for number in range(size)]
    quorum = quorum_of(members)
    assert not quorum.is_met(members[: needed - 1])
    assert quorum.is_met(members[:needed])
    assert quorum.tally(members[: needed - 1], []) is Tally.PENDING
    assert quorum.tally([], members[: size - needed + 1]) is Tally.LOST


def test_h16_acknowledgements_of_different_renewals_do_not_form_majority() -> None:
    """Nodes 1 and 2 acknowledge the first renewal and node 3 the second, so neither has three votes out of five."""
    world = World(5)
    alice = world.acquire(1, ALICE)
    first = world.renew(1, alice)
    world.deliver(Renew, to={1, 2})
    world.drop(Renew)
    world.deliver(Renewed)
    world.advance(800)
    second = world.renew(1, alice)
    world.deliver(Renew, to={3})
    world.drop(Renew)
    world.deliver(Renewed)
    assert first.acknowledged() == {"1", "2"}
    assert second.acknowledged() == {"3"}
    assert not any(world.quorum.is_met(round_.acknowledged()) for round_ in (first, second))
    assert world.believe(ALICE, alice)
    world.advance(202)
    bob = world.ask(4, BOB)
    world.settle(among={4, 5, 2})
    assert bob.outcome is Outcome.CHOSEN, "a majority of the timers has expired, so Bob must win"
    assert world.believe(BOB, bob)


def test_h16_late_reply_to_an_earlier_renewal_does_not_count_toward_a_later_renewal() -> None:
    """If the late reply counted, the holder would consider its lease renewed while nodes 2 and 3 elected a rival."""
    world = World(3)
    alice = world.acquire(1, ALICE)
    assert world.believe(ALICE, alice)
    world.renew(1, alice)
    world.deliver(Renew, to={2})
    world.drop(Renew)
    world.advance(900)
    second = world.renew(1, alice)
    world.deliver(Renew, to={1})
    world.drop(Renew)
    world.deliver(Renewed)
    assert second.acknowledged() == {"1"}
    world.advance(102)
    bob = world.ask(2, BOB)
    world.settle(among={2, 3})
    assert bob.outcome is Outcome.CHOSEN
    assert world.believe(BOB, bob)


# --- validity -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("rho_ppm", [0, RHO_PPM_DEFAULT, RHO_PPM_WITHOUT_RAW_CLOCK])
@pytest.mark.parametrize("duration_ms", [100, 101, 333, 1_000, 3_000, 59_999, 3_600_000])
def test_h31_lease_expires_on_the_holder_before_the_acceptors_despite_clock_drift(
    rho_ppm: int, duration_ms: int
) -> None:
    """The worst case has the holder's clock slow by ρ and the acceptor's clock fast by ρ (protocol, section 4)."""
    holder_ms = validity_ms(duration_ms, rho_ppm) / (1 - rho_ppm / 1e6)
    acceptor_ms = duration_ms / (1 + rho_ppm / 1e6)
    assert holder_ms <= acceptor_ms - max(duration_ms // 50, 20) * 0.99


def test_permanent_lock_has_infinite_validity() -> None:
    assert validity_ms(None) == float("inf")


def _held() -> tuple[session.World, Campaign]:
    client = session.World()
    campaign = client.hold(DURATION_MS)
    assert campaign.remaining_ms(client.now) == VALIDITY_MS
    return client, campaign


def _keepalive(client: session.World) -> int:
    """Create the next keepalive message and return its sequence number."""
    return client.core.renewer._keepalives.message(client.now).seq


def test_h16_validity_of_new_lease_starts_when_request_is_sent() -> None:
    client = session.World()
    campaign, asked = client.ask(DURATION_MS)
    client.pause(300)
    client.hear(session.granted(asked))
    assert campaign.remaining_ms(client.now) == VALIDITY_MS - 300


def test_h16_validity_of_renewed_lease_starts_when_keepalive_is_sent() -> None:
    client, campaign = _held()
    client.pause(100)
    seq = _keepalive(client)
    client.pause(200)
    client.hear(wire.KeptAlive(seq, 1))
    assert campaign.remaining_ms(client.now) == VALIDITY_MS - 200


def test_h16_lease_renewed_by_a_new_ballot_is_valid_from_when_the_keepalive_was_sent() -> None:
    """``LeaseConfirmed`` refers to the last message that the node received before it started the new ballot."""
    client, campaign = _held()
    client.pause(100)
    first = _keepalive(client)
    client.pause(100)
    _keepalive(client)
    client.pause(50)
    client.hear(wire.LeaseConfirmed(session.NAME, campaign.holder.nonce, first))
    assert campaign.remaining_ms(client.now) == VALIDITY_MS - 150


def test_h16_keepalive_does_not_renew_lease_that_was_granted_later() -> None:
    """The reply has a lower ``ordinal`` than the grant, which shows that the renewal started before the grant."""
    client, earlier = _held()
    later, asked = client.ask(DURATION_MS, holder=BOB)
    client.hear(session.granted(asked, ordinal=2))
    client.pause(100)
    seq = _keepalive(client)
    client.hear(wire.KeptAlive(seq, 1))
    assert (earlier.remaining_ms(client.now), later.remaining_ms(client.now)) == (VALIDITY_MS, VALIDITY_MS - 100)


def test_h32_remaining_validity_is_computed_on_demand() -> None:
    """A client that was paused past its lease expiry must report zero remaining time before it processes any event."""
    client, campaign = _held()
    client.pause(VALIDITY_MS - 1)
    assert campaign.remaining_ms(client.now) == 1
    client.pause(1)
    assert campaign.remaining_ms(client.now) == 0
    assert campaign.phase is Phase.HELD, "the validity must reach zero without a phase change"


@pytest.mark.parametrize("clock", ["boot", "raw"])
def test_h31_h32_remaining_validity_is_based_on_whichever_clock_advanced_further(clock: str) -> None:
    """Suspending stops the raw clock and slewing affects the boot clock. Neither may extend a lease."""
    _, campaign = _held()
    now = Instant(VALIDITY_MS, 0.0) if clock == "boot" else Instant(0.0, VALIDITY_MS)
    assert campaign.remaining_ms(now) == 0


@pytest.mark.parametrize("kind", ["KeptAlive", "LeaseConfirmed", "Granted"])
def test_h18_late_reply_does_not_revive_expired_lease(kind: str) -> None:
    """The reply stays in the socket buffer while the client is paused until after its lease has expired."""
    client, campaign = _held()
    client.pause(900)
    seq = _keepalive(client)
    client.pause(VALIDITY_MS - 900)
    late = {
        "KeptAlive": wire.KeptAlive(seq, 1),
        "LeaseConfirmed": wire.LeaseConfirmed(session.NAME, campaign.holder.nonce, seq),
        "Granted": Granted(9, session.NAME, campaign.holder.nonce, 1, DURATION_MS, seq, 2),
    }[kind]
    client.hear(late)
    assert campaign.phase is Phase.ENDING
    assert campaign.remaining_ms(client.now) == 0


def test_h17_majority_restarts_its_lease_timers_when_the_holder_acquires_again() -> None:
    """A grant is never based on a read alone, because a read does not restart the timers."""
    cluster = Cluster()
    cluster[1].client("alice").acquire(ALICE)
    cluster.run()
    cluster.run(700)
    again = cluster[2].client("alice")
    again.acquire(ALICE)
    cluster.run()
    (granted,) = again.got(Granted)
    assert granted.term == 1
    assert granted.seq == 1, "counted from the second request"
    remaining = [cluster[n].register().remaining_ms(cluster.now_ms) for n in (1, 2, 3)]
    assert sum(left == 1_001 for left in remaining if left is not None) >= 2


def test_h35_client_gets_the_same_grant_when_it_retries_after_replies_are_lost() -> None:
    world = World(3)
    alice = world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    world.deliver(Accept)
    world.drop(Accepted)
    assert alice.outcome is None
    again = world.acquire(2, ALICE)
    assert again.outcome is Outcome.CHOSEN
    assert again.decision is not None
    assert alice.decision is not None
    assert again.decision.value == alice.decision.value
