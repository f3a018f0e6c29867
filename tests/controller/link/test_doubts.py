"""What the answer of a majority changes in the history of a lease."""

from msgspec.structs import replace

from leaderlease.controller.link.doubts import AGAIN_MAX_S, AGAIN_MIN_S, Doubt, again_in_s, resolve
from leaderlease.controller.link.quorum_view import EMPTY, LeaseHistory, Term
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo, Transition

A, B = Holder("a", "", "a" * 32), Holder("b", "", "b" * 32)
HELD = LeaseHistory((Term(4, A, 100),))
EXPIRED = LeaseHistory((Term(4, A, 100, 900, "Expired"),))
EXPIRY = Doubt(Transition(1, "shop/billing", "expired", 4, None, 900))
SAYS_HELD = LeaseInfo("shop/billing", "held", A, 4, 3_000, 300, 100)
SAYS_VACANT = replace(SAYS_HELD, state="vacant", holder=None, remaining_ms=0)


def test_an_early_expiry_ends_the_term_only_when_the_majority_agrees() -> None:
    history, doubt = resolve(HELD, EXPIRY, SAYS_HELD, 0.0)
    assert history == HELD
    assert doubt is not None
    assert resolve(history, doubt, SAYS_VACANT, 0.3) == (EXPIRED, None)


def test_the_expiry_explains_the_end_when_the_next_term_has_begun() -> None:
    history, doubt = resolve(HELD, EXPIRY, replace(SAYS_HELD, term=5, holder=B, acquired_at_ms=950), 0.0)
    assert (history.terms, doubt) == ((Term(5, B, 950), *EXPIRED.terms), None)


def test_an_expiry_is_dismissed_when_the_term_must_have_been_renewed() -> None:
    _, doubt = resolve(HELD, EXPIRY, SAYS_HELD, 0.0)
    assert doubt is not None
    assert resolve(HELD, doubt, SAYS_HELD, 6.0) == (HELD, None)


def test_restarted_timers_do_not_bring_an_expired_holder_back() -> None:
    history, doubt = resolve(EXPIRED, Doubt(), SAYS_HELD, 0.0)
    assert history == EXPIRED
    assert doubt is not None
    assert resolve(history, doubt, SAYS_HELD, 3.0) == (EXPIRED, doubt)
    assert resolve(history, doubt, SAYS_VACANT, 3.3) == (EXPIRED, None)


def test_an_ended_term_returns_when_it_must_have_been_renewed() -> None:
    _, doubt = resolve(EXPIRED, Doubt(), SAYS_HELD, 0.0)
    assert doubt is not None
    assert resolve(EXPIRED, doubt, SAYS_HELD, 6.0) == (HELD, None)


def test_a_permanent_lock_counts_at_once() -> None:
    assert resolve(EXPIRED, Doubt(), replace(SAYS_HELD, duration_ms=None, remaining_ms=None), 0.0) == (HELD, None)


def test_a_dropped_lease_has_no_holder() -> None:
    assert resolve(HELD, Doubt(), None, 0.0) == (LeaseHistory((Term(4, A, 100, 0, "Unknown"),)), None)
    assert resolve(EMPTY, Doubt(), None, 0.0) == (EMPTY, None)


def test_a_lease_in_transition_is_read_again() -> None:
    assert resolve(HELD, Doubt(), replace(SAYS_HELD, state="in transition"), 0.0) == (HELD, Doubt())


def test_a_first_answer_is_believed() -> None:
    assert resolve(EMPTY, Doubt(), SAYS_HELD, 0.0) == (HELD, None)


def test_pauses_follow_the_timer_and_are_bounded() -> None:
    assert again_in_s(SAYS_HELD, 0) == 0.3
    assert again_in_s(replace(SAYS_HELD, remaining_ms=3_600_000), 0) == AGAIN_MAX_S
    assert (again_in_s(None, 0), again_in_s(None, 10_000)) == (AGAIN_MIN_S, AGAIN_MAX_S)
