"""How a majority read updates the history of a lease."""

from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory, Term
from leaderlease.controller.connections.unconfirmed import (
    AGAIN_MAX_S,
    AGAIN_MIN_S,
    UnconfirmedChange,
    again_in_s,
    resolve,
)
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo, Transition

A, B = Holder("a", "", "a" * 32), Holder("b", "", "b" * 32)
HELD = LeaseHistory((Term(4, A, 100),))
EXPIRED = LeaseHistory((Term(4, A, 100, 900, "Expired"),))
EXPIRY = UnconfirmedChange(Transition(1, "shop/billing", "expired", 4, None, 900))
SAYS_HELD = LeaseInfo("shop/billing", "held", A, 4, 3_000, 300, 100)
SAYS_VACANT = replace(SAYS_HELD, state="vacant", holder=None, remaining_ms=0)


def test_expiry_reported_by_one_node_is_recorded_only_if_a_majority_agrees() -> None:
    history, change = resolve(HELD, EXPIRY, SAYS_HELD, 0.0)
    assert history == HELD
    assert change is not None
    assert resolve(history, change, SAYS_VACANT, 0.3) == (EXPIRED, None)


def test_previous_term_is_marked_expired_when_next_term_has_started() -> None:
    history, change = resolve(HELD, EXPIRY, replace(SAYS_HELD, term=5, holder=B, acquired_at_ms=950), 0.0)
    assert (history.terms, change) == ((Term(5, B, 950), *EXPIRED.terms), None)


def test_expiry_report_is_discarded_if_a_majority_keeps_reporting_the_lease_as_held() -> None:
    _, change = resolve(HELD, EXPIRY, SAYS_HELD, 0.0)
    assert change is not None
    assert resolve(HELD, change, SAYS_HELD, 6.0) == (HELD, None)


def test_expired_holder_is_not_restored_when_nodes_briefly_report_lease_as_held() -> None:
    history, change = resolve(EXPIRED, UnconfirmedChange(), SAYS_HELD, 0.0)
    assert history == EXPIRED
    assert change is not None
    assert resolve(history, change, SAYS_HELD, 3.0) == (EXPIRED, change)
    assert resolve(history, change, SAYS_VACANT, 3.3) == (EXPIRED, None)


def test_recorded_expiry_is_undone_if_a_majority_keeps_reporting_the_lease_as_held() -> None:
    _, change = resolve(EXPIRED, UnconfirmedChange(), SAYS_HELD, 0.0)
    assert change is not None
    assert resolve(EXPIRED, change, SAYS_HELD, 6.0) == (HELD, None)


def test_false_expiry_of_a_permanent_lock_is_corrected_immediately() -> None:
    assert resolve(EXPIRED, UnconfirmedChange(), replace(SAYS_HELD, duration_ms=None, remaining_ms=None), 0.0) == (
        HELD,
        None,
    )


def test_history_begins_again_if_a_majority_has_a_lower_term() -> None:
    """Otherwise an operator that outlasts a restore would route to the former holder until the terms catch up."""
    restored = replace(SAYS_HELD, term=2, holder=B)
    assert resolve(HELD, UnconfirmedChange(), restored, 0.0) == (LeaseHistory((Term(2, B, 100),)), None)
    assert resolve(HELD, UnconfirmedChange(), replace(SAYS_VACANT, term=2), 0.0)[0].holder is None


def test_lease_unknown_to_majority_has_no_holder() -> None:
    assert resolve(HELD, UnconfirmedChange(), None, 0.0) == (LeaseHistory((Term(4, A, 100, 0, "Unknown"),)), None)
    assert resolve(EMPTY, UnconfirmedChange(), None, 0.0) == (EMPTY, None)


def test_majority_read_is_repeated_if_lease_is_in_transition() -> None:
    assert resolve(HELD, UnconfirmedChange(), replace(SAYS_HELD, state="in transition"), 0.0) == (
        HELD,
        UnconfirmedChange(),
    )


def test_empty_history_is_filled_in_by_the_first_majority_read() -> None:
    assert resolve(EMPTY, UnconfirmedChange(), SAYS_HELD, 0.0) == (HELD, None)


def test_delay_before_rechecking_a_lease_depends_on_its_remaining_time() -> None:
    assert again_in_s(SAYS_HELD, 0) == 0.3
    assert again_in_s(replace(SAYS_HELD, remaining_ms=3_600_000), 0) == AGAIN_MAX_S
    assert (again_in_s(None, 0), again_in_s(None, 10_000)) == (AGAIN_MIN_S, AGAIN_MAX_S)
