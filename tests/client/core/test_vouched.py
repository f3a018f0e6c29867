"""What a session core does with an answer that says which leases it renewed: it extends those, and no other (R6)."""

import pytest

from leaderlease.client.core.campaign import Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.core.keepalive import DROPPED_MAX, KeepAlives
from leaderlease.client.core.session import SessionCore
from leaderlease.paxos.lease import validity_ms
from leaderlease.wire import session as wire
from support.session import of
from support.vouching import World, granted, lost

VALIDITY_MS = validity_ms(3_000)


@pytest.fixture
def world() -> World:
    return World()


def test_r6_an_answer_with_the_right_mark_extends_what_it_names(world: World) -> None:
    """All but what no majority acknowledged."""
    first, second = world.win("a"), world.win("b")
    world.hear(world.node.kept(world.keepalive(1_000), "shop/b"))
    assert world.left(first, second) == [VALIDITY_MS, VALIDITY_MS - 1_000]


def test_r6_what_the_node_has_forgotten_is_not_extended(world: World) -> None:
    """The node says nothing of it: the marks differ, so nothing is extended and the list is asked for at once.

    Then the others are extended, and the one that is missing is asked for again, with its term.
    """
    kept, forgotten = world.win("a"), world.win("b")
    world.node.nonces.remove("b" * 32)
    (again,) = world.hear(world.node.kept(world.keepalive(1_000)))
    assert (type(again), again.wants_list) == (wire.KeepAlive, True)
    assert world.left(kept, forgotten) == [VALIDITY_MS - 1_000] * 2
    (asked,) = world.hear(world.node.kept(again))
    assert world.left(kept, forgotten) == [VALIDITY_MS, VALIDITY_MS - 1_000]
    assert (asked.holder.nonce, asked.term) == ("b" * 32, 1)
    assert world.hear(world.node.kept(world.keepalive(1_000))) == [], "the copy is that of the node again"
    assert world.left(kept, forgotten) == [VALIDITY_MS, VALIDITY_MS - 2_000]
    world.hear(granted(world.node, asked))
    world.hear(world.node.kept(world.keepalive(1_000)))
    assert world.left(kept, forgotten) == [VALIDITY_MS] * 2


def test_r6_a_change_after_the_round_began_is_no_difference(world: World) -> None:
    """Grants and ends cross the answer; it extends what was renewed, and not what was granted since."""
    old, ending = world.win("a"), world.win("b")
    answer = world.node.kept(world.keepalive(1_000))
    new = world.win("c")
    world.core.release(ending, "", world.now)
    world.core.outgoing.clear()
    world.hear(lost(world.node, ending))
    assert world.hear(answer) == []
    assert world.left(old, new) == [VALIDITY_MS, VALIDITY_MS]
    assert world.hear(world.node.kept(world.keepalive(1_000))) == []
    assert world.left(old, new) == [VALIDITY_MS] * 2


def test_r6_a_release_changes_the_copy_when_the_node_says_so(world: World) -> None:
    """The keepalive before the release was sent still renews it at the node."""
    staying, ending = world.win("a"), world.win("b")
    keepalive = world.keepalive(1_000)
    world.core.release(ending, "", world.now)
    world.core.outgoing.clear()
    assert world.hear(world.node.kept(keepalive)) == []
    assert world.left(staying) == [VALIDITY_MS]


def test_r6_an_answer_that_was_overtaken_extends_nothing(world: World) -> None:
    """Its changes are forgotten, so nothing tells any more whether it vouches for a lease; nor does it cost a list."""
    first = world.win("a")
    earlier = world.node.kept(world.keepalive(1_000))
    world.pause(100)
    campaign = world.win("b")
    world.hear(world.node.kept(world.core._keepalives.message(world.now)))
    before = world.left(first, campaign)
    assert world.hear(earlier) == []
    assert world.left(first, campaign) == before


def test_r6_a_round_that_renewed_nothing_extends_nothing(world: World) -> None:
    """Ordinal 0: more failed than fits into an answer."""
    campaign = world.win("a")
    keepalive = world.keepalive(1_000)
    assert world.hear(wire.KeptAlive(keepalive.seq, 0, (), 0)) == []
    assert world.left(campaign) == [VALIDITY_MS - 1_000]


def test_r6_a_list_of_all_extends_all(world: World) -> None:
    """The marks differed, and nothing is missing."""
    campaign = world.win("a")
    keepalive = world.keepalive(1_000)
    (again,) = world.hear(wire.KeptAlive(keepalive.seq, 1, (), 7))
    assert again.wants_list
    assert world.hear(world.node.kept(again)) == []
    assert world.left(campaign) == [VALIDITY_MS]


def test_r6_a_lease_that_only_the_node_knows_ends_the_connection(world: World) -> None:
    """It would be renewed for nobody, for as long as this session lives."""
    campaign = world.win("a")
    world.node.nonces.append("f" * 32)
    (again,) = world.hear(world.node.kept(world.keepalive(1_000)))
    world.hear(world.node.kept(again))
    assert not world.core.is_open
    assert campaign.phase is Phase.HELD
    assert [asked.term for asked in of(world.connect(), wire.AcquireRequest)] == [1]


def test_r6_the_list_is_asked_for_once_at_a_time(world: World) -> None:
    """Answers to the keepalives before it differ as well, and cost nothing."""
    world.win("a")
    keepalives = [world.keepalive(1_000), world.core._keepalives.message(world.now)]
    world.node.nonces.clear()
    assert len(world.hear(world.node.kept(keepalives[0]))) == 1
    assert world.hear(world.node.kept(keepalives[1])) == []


def test_r6_a_repeated_grant_changes_only_from_when_on_it_counts(world: World) -> None:
    """The same nonce asked again, and the node answers with another round."""
    campaign, asked = world.want("a")
    world.hear(granted(world.node, asked))
    world.hear(granted(world.node, asked))
    assert world.hear(world.node.kept(world.keepalive(1_000))) == []
    assert world.left(campaign) == [VALIDITY_MS]


def test_a_node_that_asks_whether_somebody_is_there_hears_so_at_once(world: World) -> None:
    """A candidate of this session is about to get a lease, and it was silent for a second."""
    world.want("a")
    (answer,) = world.hear(wire.KeptAlive(0, 0, asks=True))
    assert (type(answer), answer.wants_list) == (wire.KeepAlive, False)


def test_r6_a_node_that_says_no_mark_is_counted_as_before(world: World) -> None:
    """It is of an earlier version: ordinals are all that it says."""
    campaign = world.win("a")
    world.core.close("cut", world.now)
    asked = of(world.connect(), wire.AcquireRequest)[0]
    world.hear(granted(world.node, asked))
    keepalive = world.keepalive(1_000)
    assert world.hear(wire.KeptAlive(keepalive.seq, 1)) == []
    assert world.left(campaign) == [VALIDITY_MS]


def test_a_keepalive_names_a_bounded_number_of_dropped_leases() -> None:
    """The next one, with the rest, is due at once."""
    keepalives, now = KeepAlives(), Instant(0.0, 0.0)
    for number in range(DROPPED_MAX + 1):
        keepalives.drop(f"{number:032x}")
    pace = SessionCore(rho_ppm=500).pace
    assert len(keepalives.message(now).dropped) == DROPPED_MAX
    assert keepalives.due_ms(pace, now) == 0
    assert len(keepalives.message(now).dropped) == 1
    assert keepalives.due_ms(pace, now) == pace.period_ms
