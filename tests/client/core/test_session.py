"""The session core under a virtual clock: one directed trace for each rule of the client (R6, H16 to H18, H23, H35)."""

import msgspec
import pytest

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import READINGS_MAX, Instant, Readings
from leaderlease.client.core.events import Ended, Failure, Lapsed, Ready, Rejected, Replied, StepDown
from leaderlease.client.core.keepalive import ANSWER_MAX_MS, IDLE, IDLE_PERIOD_MS, Pace, pace_of
from leaderlease.client.core.requests import WATCH_BUFFER_MAX
from leaderlease.client.core.session import HELLO_TIMEOUT_MS, SessionCore
from leaderlease.errors import OutcomeUnknown
from leaderlease.paxos.lease import validity_ms
from leaderlease.wire import session as wire
from support import messages as said
from support.fakenode import HELLO, versions
from support.session import ALICE, BOB, NAME, World, granted

VALIDITY_MS = validity_ms(3_000)


@pytest.fixture
def world() -> World:
    return World()


def test_lease_is_given_up_while_time_remains_to_stop(world: World) -> None:
    """At 20 % of the duration the loss is announced, and it is final."""
    campaign = world.hold()
    keepalive = world.after(1_000)[0]
    world.core.close("cut", world.now)
    world.pause(VALIDITY_MS - 1_000 - 601)
    world.core.tick(world.now)
    assert campaign.phase is Phase.HELD
    assert world.core.due_ms(world.now) == pytest.approx(1)
    world.after(1)
    assert campaign.phase is Phase.ENDING
    world.hear(wire.KeptAlive(keepalive.seq, 1))
    assert campaign.remaining_ms(world.now) == 0


def test_keepalive_renews_up_to_its_ordinal_only(world: World) -> None:
    """A lease granted after the node counted is not in that keepalive; nor is one in ``failed``."""
    first = world.hold()
    campaign, asked = world.ask(holder=BOB)
    world.hear(granted(asked, ordinal=2))
    keepalive = world.after(1_000)[0]
    world.hear(wire.KeptAlive(keepalive.seq, 1))
    assert first.remaining_ms(world.now) == VALIDITY_MS
    assert campaign.remaining_ms(world.now) == VALIDITY_MS - 1_000
    keepalive = world.after(1_000)[0]
    world.hear(wire.KeptAlive(keepalive.seq, 2, (NAME,)))
    assert first.remaining_ms(world.now) == VALIDITY_MS - 1_000


def test_numbers_that_were_never_sent_extend_nothing(world: World) -> None:
    """What the node names must be a message of this connection."""
    campaign = world.hold()
    world.after(1_000)
    world.hear(wire.KeptAlive(99, 1))
    world.hear(wire.LeaseConfirmed(NAME, ALICE.nonce, 99))
    world.hear(wire.KeptAlive(0, 1))
    assert campaign.remaining_ms(world.now) == VALIDITY_MS - 1_000


def test_grant_that_waited_too_long_is_proved_again(world: World) -> None:
    """A grant whose basis is too old was never believed: the same nonce asks for a fresh round (H17)."""
    campaign, asked = world.ask(0)
    world.pause(VALIDITY_MS - 600)
    world.hear(granted(asked, duration_ms=3_000))
    assert campaign.phase is Phase.WANTED
    again = next(m for m in world.after(0) if isinstance(m, wire.AcquireRequest))
    assert (again.holder, again.duration_ms) == (ALICE, 3_000)
    world.hear(granted(again, ordinal=2))
    assert campaign.remaining_ms(world.now) == VALIDITY_MS


def test_fail_over_asks_again_for_the_same_nonce(world: World) -> None:
    """Held leases first, then candidates; the same term goes on, and from the new send (H35)."""
    held = world.hold()
    waiting, _ = world.ask(holder=BOB, is_waiting=True)
    world.core.close("cut", world.now)
    world.pause(500)
    again, other = (m for m in world.connect() if isinstance(m, wire.AcquireRequest))
    assert (again.holder, again.is_waiting, again.duration_ms) == (ALICE, True, 3_000)
    assert other.holder == BOB
    assert held.remaining_ms(world.now) == VALIDITY_MS - 500
    # A keepalive of the new connection renews nothing that this node has not granted yet.
    world.pause(100)
    world.hear(wire.KeptAlive(other.seq + 1, 5))
    assert held.remaining_ms(world.now) == VALIDITY_MS - 600
    world.hear(granted(again))
    assert held.remaining_ms(world.now) == VALIDITY_MS - 100
    assert waiting.phase is Phase.WANTED


def test_messages_of_the_old_connection_are_no_basis_on_the_new_one(world: World) -> None:
    """A number from before the connection was lost extends nothing."""
    held = world.hold()
    last = world.core._keepalives.last
    world.core.close("cut", world.now)
    world.pause(500)
    again = next(m for m in world.connect() if isinstance(m, wire.AcquireRequest))
    world.hear(granted(again, last))
    assert held.phase is Phase.HELD
    assert held.remaining_ms(world.now) == VALIDITY_MS - 500
    assert isinstance(world.after(0)[0], wire.AcquireRequest)


def test_lost_lease_is_released_when_its_work_has_ended(world: World) -> None:
    """Keepalives of the session would else prolong at the node what nobody uses; belief is over meanwhile."""
    held = world.hold()
    world.after(VALIDITY_MS - 600)
    assert held.phase is Phase.ENDING
    assert world.core.release(held, "", world.now) is None
    assert [m.nonce for m in world.sent(wire.ReleaseRequest)] == [ALICE.nonce]
    assert world.core.release(held, "", world.now) is None
    assert not world.sent(wire.ReleaseRequest)


def test_release_ends_belief_before_anything_is_sent(world: World) -> None:
    """An acknowledgement under way activates nothing again (H23)."""
    held = world.hold()
    keepalive = world.after(1_000)[0]
    request = world.core.release(held, "bob", world.now)
    assert held.remaining_ms(world.now) == 0
    release = world.sent(wire.ReleaseRequest)[0]
    assert (release.nonce, release.successor) == (ALICE.nonce, "bob")
    world.hear(wire.KeptAlive(keepalive.seq, 1))
    assert held.remaining_ms(world.now) == 0
    world.hear(wire.Done(release.request, 1))
    assert world.told(Replied)[-1].request is request


def test_release_is_repeated_until_a_majority_has_answered(world: World) -> None:
    """Its caller has long stopped waiting: over other connections, and after failures that may pass."""
    held = world.hold()
    request = world.core.release(held, "", world.now)
    assert request is not None
    world.sent()
    world.core.drop(request)
    for code in ("quorum", "unknown"):
        world.core.close("cut", world.now)
        (again,) = (m for m in world.connect() if isinstance(m, wire.ReleaseRequest))
        assert again.nonce == ALICE.nonce
        world.hear(wire.Failed(again.request, code, "1 of 3 nodes answers"))
        assert [type(m) for m in world.after(100)] == [wire.ReleaseRequest]
    world.hear(wire.Done(again.request, 1))
    world.core.close("cut", world.now)
    assert not [m for m in world.connect() if isinstance(m, wire.ReleaseRequest)]


def test_grant_that_came_too_late_is_released_when_its_campaign_is_given_up(world: World) -> None:
    """The node serves it, and every keepalive of this session would renew it for nobody (simulator, seed 404)."""
    campaign, asked = world.ask(is_waiting=True)
    world.pause(3_000)
    world.hear(granted(asked))
    assert campaign.phase is Phase.WANTED
    world.core.abandon(campaign, world.now)
    assert [m.nonce for m in world.sent(wire.ReleaseRequest)] == [ALICE.nonce]


def test_unknown_outcome_is_asked_for_again_under_the_same_nonce(world: World) -> None:
    """Unknown is neither yes nor no (H35); other errors end the campaign."""
    campaign, asked = world.ask(is_waiting=False)
    world.hear(wire.Failed(asked.request, "unknown", "no majority answered in time"))
    again = world.after(0)[0]
    assert (again.holder, again.is_waiting) == (ALICE, False)
    assert again.request != asked.request
    world.hear(wire.Failed(again.request, "refused", "not declared"))
    assert campaign.phase is Phase.ENDED
    assert str(world.told(Rejected)[-1].error) == "not declared"


def test_lost_is_believed_at_once_and_only_for_its_nonce(world: World) -> None:
    """The node knows of another holder, or of no majority."""
    held = world.hold()
    world.hear(wire.Lost(NAME, BOB.nonce, "not mine"))
    assert held.phase is Phase.HELD
    world.hear(wire.StepDownRequested(NAME, ALICE.nonce, "bob"))
    assert world.told(StepDown)[-1].successor == "bob"
    world.hear(wire.Lost(NAME, ALICE.nonce, "revoked"))
    assert world.told(Lapsed)[-1].reason == "revoked"
    assert held.remaining_ms(world.now) == 0


def test_keepalive_period_is_a_third_of_the_shortest_duration(world: World) -> None:
    """Candidates count too, for their grant counts from the last message; leases without end need none."""
    assert world.core.due_ms(world.now) == IDLE_PERIOD_MS
    forever = world.hold(None)
    assert world.core.due_ms(world.now) == IDLE_PERIOD_MS
    assert forever.remaining_ms(world.now) == float("inf")
    campaign, _ = world.ask(600, holder=BOB)
    assert world.core.due_ms(world.now) == 200
    world.core.abandon(campaign, world.now)
    assert world.core.due_ms(world.now) == IDLE_PERIOD_MS


def test_a_candidate_leaves_a_silent_node(world: World) -> None:
    """A keepalive that is not answered within a period ends the connection."""
    world.ask(600)
    world.after(200)
    world.after(199)
    assert world.core.is_open
    world.after(1)
    assert not world.core.is_open
    assert "200 ms" in world.told(Ended)[-1].reason


def test_node_without_a_hello_is_left() -> None:
    """So is one that speaks before its hello, other versions, or for another cluster."""
    world = World()
    world.core.open(world.now)
    assert world.core.due_ms(world.now) == HELLO_TIMEOUT_MS
    world.after(HELLO_TIMEOUT_MS)
    assert "no hello" in world.told(Ended)[-1].reason
    for message, reason in (
        (wire.KeptAlive(1, 1), said.NO_HELLO),
        (versions(2, 3), "protocol versions 2 to 3"),
        (wire.Refused("refused", "no"), "refuses"),
    ):
        world.core.open(world.now)
        world.hear(message)
        assert reason in world.told(Ended)[-1].reason
    world.connect()
    assert world.told(Ready)[-1].hello is HELLO
    world.core.close("cut", world.now)
    world.core.open(world.now)
    world.hear(wire.Hello("peer", 1, 1, cluster="c2"))
    assert "cluster c2" in world.told(Ended)[-1].reason


def test_command_under_way_is_unknown_when_the_connection_is_lost(world: World) -> None:
    """A question is asked again; a command that may have been carried out is not."""
    read = world.core.ask(wire.GetRequest(0, NAME), is_repeatable=True)
    command = world.core.ask(wire.RevokeRequest(0, NAME, 1), is_repeatable=False)
    world.sent()
    world.core.close("cut", world.now)
    unsent = world.core.ask(wire.RevokeRequest(0, NAME, 2), is_repeatable=False)
    again = world.connect()
    assert world.told(Failure)[-1].request is command
    assert isinstance(world.told(Failure)[-1].error, OutcomeUnknown)
    assert read.message in again
    assert unsent.message in again
    assert command.message not in again


def test_readings_are_bounded_and_never_later_than_the_send() -> None:
    """Old readings are forgotten; a shared one is the earlier."""
    readings = Readings()
    for seq in range(1, 3 * READINGS_MAX):
        readings.note(seq, Instant(seq * 0.7, seq * 0.7))
    assert readings.get(1) is None
    for seq in range(3 * READINGS_MAX - 1000, 3 * READINGS_MAX):
        reading = readings.get(seq)
        assert reading is not None
        assert 0 <= seq * 0.7 - reading.raw_ms < 1.4


def test_watch_drops_the_oldest_and_says_so(world: World) -> None:
    """Nobody takes: the buffer stays within its bound, and a resync tells of the gap."""
    watch = world.core.watch("shop/", False, 0)
    for term in range(1, WATCH_BUFFER_MAX + 2):
        world.hear(wire.Transition(watch.id, NAME, "acquired", term, ALICE, 0))
    assert [t.kind for t in watch.buffer] == ["resync"]


@pytest.mark.parametrize(
    ("declared", "pace"),
    [
        ((None, 0, 0), IDLE),
        ((3_000, 0, 0), Pace(1_000, 1_000)),
        ((3_000, 2_000, 500), Pace(500, 1_000)),
        ((3_000, 0, 10), Pace(10, 1_000)),
        # Slower than a third of duration or deadline would leave no time for another node.
        ((3_000, 0, 1_600), Pace(1_000, 1_000)),
        ((3_000, 1_500, 1_600), Pace(500, 2_000 / 3)),
        ((3_000, 900, 0), Pace(300, 400)),
        ((30_000, 2_100, 0), Pace(700, 2_800 / 3)),
        ((3_600_000, 0, 0), Pace(IDLE_PERIOD_MS, ANSWER_MAX_MS)),
        ((3_600_000, 0, 20_000), Pace(IDLE_PERIOD_MS, ANSWER_MAX_MS)),
        ((3_000, 60, 20), Pace(20, 100)),
    ],
)
def test_pace_keeps_within_its_bounds(declared: tuple[int | None, int, int], pace: Pace) -> None:
    """The declared period renews, within a third of the duration; a hung node is left before the deadline."""
    assert tuple(pace_of(*declared)) == pytest.approx(tuple(pace))


def held_as_declared(world: World, renew_deadline_ms: int, retry_period_ms: int) -> Campaign:
    """Hold a lease of 3 s that was declared so."""
    campaign, asked = world.ask()
    answer = granted(asked)
    world.hear(msgspec.structs.replace(answer, renew_deadline_ms=renew_deadline_ms, retry_period_ms=retry_period_ms))
    assert campaign.phase is Phase.HELD
    return campaign


def test_holder_renews_as_often_as_declared(world: World) -> None:
    """With retryPeriod 500ms the next keepalive is due after 500 ms, and not a third of the duration."""
    held_as_declared(world, 2_000, 500)
    assert world.core.due_ms(world.now) == 500
    assert [type(message) for message in world.after(500)] == [wire.KeepAlive]


@pytest.mark.parametrize(
    ("deadline_ms", "gives_up_after_ms"),
    [(2_000, 2_000), (700, 700), (2_900, VALIDITY_MS - 600), (0, VALIDITY_MS - 600)],
)
def test_lease_is_given_up_at_the_declared_deadline(world: World, deadline_ms: int, gives_up_after_ms: float) -> None:
    """So long after the last acknowledged renewal was sent, and never later than without a declaration."""
    campaign = held_as_declared(world, deadline_ms, 0)
    world.core.close("cut", world.now)
    world.after(gives_up_after_ms - 1)
    assert campaign.phase is Phase.HELD
    assert campaign.remaining_ms(world.now) > 600
    world.after(1)
    assert campaign.phase is Phase.ENDING


def test_late_grant_is_not_believed_past_the_deadline(world: World) -> None:
    """A grant that took longer than the deadline is proved by another round before anybody is told (H17)."""
    campaign, asked = world.ask()
    world.pause(800)
    late = msgspec.structs.replace(granted(asked), renew_deadline_ms=700)
    assert [type(message) for message in world.hear(late) + world.after(1)].count(wire.AcquireRequest) == 1
    assert campaign.phase is Phase.WANTED


def test_candidate_says_what_it_is_preferred_by() -> None:
    """Priority and age go with each campaign."""
    world = World()
    world.core = SessionCore(rho_ppm=500, priority=7, since_ms=1_234)
    world.connect()
    _, asked = world.ask()
    assert (asked.priority, asked.since_ms) == (7, 1_234)
