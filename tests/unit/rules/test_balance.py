"""How one candidate decides on its seat and its shards (P13 to P15, P18, P19)."""

import pytest

from leaderlease.client.core.balance import (
    ANSWER_MS,
    SEATS_IN_ORDER,
    SILENCE_MAX_MS,
    Holdings,
    Moves,
    ShardView,
    choose_seat,
    counts_seat,
    is_at_rest,
    quota,
    step,
    vacant_seats,
    view_of,
    with_answers,
)
from leaderlease.conventions.sets import SEATS_MAX
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo

ALICE = Holder("alice", "", "a" * 32)
TERM = 7


def info(part: object, holder: Holder | None = ALICE, lock_delay_ms: int = 0) -> LeaseInfo:
    state = "held" if holder else "vacant"
    return LeaseInfo(f"shop/queues/{part}", state, holder, TERM, 3_000, 2_000, 0, lock_delay_ms=lock_delay_ms)


def view(total: int, *held: object) -> ShardView:
    return view_of(total, map(info, held))


def listed(earlier: ShardView | None, now_ms: int, *renewed_ms: int, term: int = TERM) -> ShardView:
    """Return the next view of 12 vacant shards, given when each seat was last renewed."""
    seats = [
        LeaseInfo(
            f"shop/queues/seat-{seat}", "held", ALICE, term, 30_000, 35_000 + at_ms - now_ms, 0, (), "", (), 5_000
        )
        for seat, at_ms in enumerate(renewed_ms)
    ]
    return with_answers(view_of(12, seats), earlier, now_ms=now_ms)


def moves(seen: ShardView, own: Holdings, seed: float = 0.5) -> Moves:
    return step(seen, own, is_paused=False, seed=seed)


def test_p13_lowest_vacant_seat_is_tried_first() -> None:
    assert vacant_seats(view(4, "seat-0", "seat-2"))[:3] == [1, 3, 4]
    assert vacant_seats(view(4, *(f"seat-{seat}" for seat in range(SEATS_MAX)))) == []


def test_p13_candidate_that_is_denied_often_tries_any_vacant_seat() -> None:
    chosen = [choose_seat([1, 3, 4], denials=denials, chance=0.9) for denials in range(SEATS_IN_ORDER + 1)]
    assert chosen == [1] * SEATS_IN_ORDER + [4]


def test_p13_candidate_without_a_seat_neither_takes_nor_drains() -> None:
    assert moves(view(4, "seat-0", "seat-1", 0, 1, 2), Holdings(None, (0, 1, 2))) == Moves()


def test_p13_former_seat_counts_only_in_its_own_term() -> None:
    seen = view(4, "seat-0")
    assert counts_seat(seen, 0, TERM)
    assert not counts_seat(seen, 0, TERM - 1)
    assert not counts_seat(seen, 1, TERM)


@pytest.mark.parametrize(("total", "quotas"), [(1, [1, 0, 0]), (6, [2, 2, 2]), (8, [3, 3, 2]), (256, [86, 85, 85])])
def test_p14_lowest_seats_get_the_remainder(total: int, quotas: list[int]) -> None:
    seen = view(total, "seat-10", "seat-127", "seat-2")
    assert [quota(seen, seat) for seat in (2, 10, 127)] == quotas


def test_p14_own_seat_counts_before_the_view_shows_it() -> None:
    assert quota(view(8, "seat-0"), 1) == 4


def test_p14_seat_in_its_lock_delay_has_no_quota_and_is_not_tried() -> None:
    seen = view_of(8, [info("seat-0", lock_delay_ms=5_000)])
    assert (quota(seen, 1), vacant_seats(seen)[0], counts_seat(seen, 0, TERM)) == (8, 1, False)


def test_p14_view_omits_vacant_and_unknown_parts() -> None:
    assert view_of(4, [info(0, None), info("seat-0", None), info(4), info("01"), info("key")]) == ShardView(4, {}, {})


def test_p15_candidate_tries_as_many_vacant_shards_as_it_lacks_at_random() -> None:
    tries = [moves(view(8, "seat-1", 0, 1, 2), Holdings(0, (0, 1)), seed / 50).take for seed in range(50)]
    assert {len(set(shards)) for shards in tries} == {2}
    assert set().union(*tries) == {3, 4, 5, 6, 7}


def test_p15_excess_is_drained_longest_held_first() -> None:
    assert moves(view(4, "seat-1"), Holdings(0, (3, 0, 2, 1))) == Moves(drain=(3, 0))


def test_p15_draining_shards_do_not_count_and_are_not_tried() -> None:
    assert moves(view(4, "seat-1"), Holdings(0, (0,), draining=frozenset({1, 2}))) == Moves(take=(3,))


def test_p17_nobody_drains_while_the_set_is_paused() -> None:
    assert step(view(4, "seat-1"), Holdings(0, (0, 1, 2, 3)), is_paused=True, seed=0.5) == Moves()


def test_p18_set_rests_only_without_vacant_shards_and_unanswered_seats() -> None:
    owned = view(2, "seat-0", 0, 1)
    assert is_at_rest(owned)
    assert not is_at_rest(view(2, "seat-0", 0))
    assert not is_at_rest(owned._replace(unanswered=frozenset({0})))


def test_p19_seat_has_answered_when_it_is_renewed_after_the_latest_join() -> None:
    before = listed(None, 1_000, 0, 0)
    joined = listed(before, 3_000, 2_100, 1_900, 2_000)
    assert (before.unanswered, joined.unanswered) == (set(), {1})
    assert listed(joined, 4_000, 3_100, 1_900, 3_000).unanswered == {1}
    assert listed(joined, 4_000, 2_100, 2_900, 3_000).unanswered == set()


def test_p19_answer_stands_although_a_later_list_is_less_exact() -> None:
    assert listed(listed(None, 1_000, 0, 0), 2_000, -5, -5).unanswered == set()


def test_p19_join_is_an_answer_although_a_later_list_is_less_exact() -> None:
    """The node may never see a renewal of the new seat."""
    early = listed(listed(None, 1_000, 0), 2_100, 2_050, 2_000)
    assert listed(early, 3_000, 2_900, 1_999).unanswered == set()


def test_p19_new_term_of_a_seat_is_a_join() -> None:
    assert listed(listed(None, 1_000, 0, 0), 3_000, 1_900, 2_000, term=TERM + 1).unanswered == {0}


def test_p19_answers_are_counted_only_some_time_after_the_join() -> None:
    early = listed(None, ANSWER_MS - 1, 0, 0)
    assert (early.unanswered, listed(early, ANSWER_MS, 0, 0).unanswered) == ({0, 1}, set())


def test_p19_nobody_drains_for_a_seat_that_has_not_answered() -> None:
    own = Holdings(0, tuple(range(8)))
    assert moves(listed(None, 2_000, 1_000, 0, 1_000), own) == Moves(drain=(0, 1))
    assert moves(listed(None, 2_000, 1_000, 0, 1_000), Holdings(0, (0, 1, 2, 3, 4))) == Moves()
    assert moves(listed(None, 2_000, 1_000, 1_000, 1_000), own) == Moves(drain=(0, 1, 2, 3))


def test_p19_vacant_shards_are_left_for_an_unanswered_seat_until_it_is_silent() -> None:
    taken = [len(moves(listed(None, SILENCE_MAX_MS + late, 100, 0), Holdings(0)).take) for late in (0, 1)]
    assert taken == [6, 12]


def test_p19_seat_that_has_answered_keeps_its_quota_at_a_node_that_misses_its_renewals() -> None:
    """Otherwise its shards would be drained and taken back in turn."""
    seen = listed(listed(None, 1_000, 0, 0), 20_000, 19_000, 0)
    assert moves(seen, Holdings(0, tuple(range(6)))) == Moves()
