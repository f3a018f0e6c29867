"""The checkers of answers, effects and views refuse each kind of false history, and accept its true neighbour."""

from collections.abc import Hashable

import pytest

from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from simulation.sim import verdicts
from simulation.sim.ledger import Ledger, Write
from simulation.sim.settling import disagreement
from simulation.sim.verdicts import Grant, Span
from support.checkers.history import Violation

NAME = "sim/l0"
ALICE, BOB = Grant(2, "a" * 32), Grant(2, "b" * 32)
LOCK = ALICE._replace(is_permanent=True)
HELD = Span(held=ALICE, possible=frozenset({ALICE}), guarded=frozenset({ALICE, BOB}))
"""Alice is the holder throughout. One member still has Bob, who was proposed for the same term."""
ENDING = Span(possible=frozenset({ALICE}), guarded=frozenset({ALICE}))
UNCHOSEN = Span(guarded=frozenset({BOB}))
VACANT = Span()


def holder(grant: Grant | None) -> Holder | None:
    return grant and Holder("somebody", "", grant.nonce)


@pytest.mark.parametrize(
    ("span", "term", "true_answers"),
    [
        (HELD, 2, {True}),
        (HELD, 1, {False}),
        (HELD, 3, {False}),
        (ENDING, 2, {True, False}),
        (UNCHOSEN, 2, {False}),
        (VACANT, 2, {False}),
    ],
)
def test_verify_must_say_what_was_true_at_some_moment(span: Span, term: int, true_answers: set[bool]) -> None:
    accepted = {one for one in (True, False) if not verdicts.of_verification(span, term, is_current=one)}
    assert accepted == true_answers


@pytest.mark.parametrize(
    ("span", "state", "named", "is_true"),
    [
        (HELD, "held", ALICE, True),
        (HELD, "in transition", ALICE, True),
        (HELD, "held", BOB, False),
        (HELD, "in transition", BOB, False),
        (HELD, "vacant", None, False),
        (ENDING, "vacant", None, True),
        (ENDING, "held", ALICE, True),
        (UNCHOSEN, "in transition", BOB, True),
        (UNCHOSEN, "held", BOB, False),
        (VACANT, "held", ALICE, False),
    ],
)
def test_read_must_say_what_was_true_at_some_moment(span: Span, state: str, named: Grant | None, is_true: bool) -> None:
    info = wire.LeaseInfo(NAME, state, holder(named), 2, duration_ms=1_000, remaining_ms=1, acquired_at_ms=0)
    assert (not verdicts.of_read(span, info)) == is_true


@pytest.mark.parametrize(
    ("held", "state", "is_true"),
    [(LOCK, "in transition", True), (LOCK, "held", False), (ALICE, "in transition", False)],
)
def test_read_may_name_the_successor_of_a_permanent_lock_only_in_transition(
    held: Grant, state: str, is_true: bool
) -> None:
    span = Span(held=held, possible=frozenset({held}), guarded=frozenset({held, BOB._replace(term=3)}))
    info = wire.LeaseInfo(NAME, state, holder(BOB), 3, duration_ms=None, remaining_ms=None, acquired_at_ms=0)
    assert (not verdicts.of_read(span, info)) == is_true


def test_read_must_not_miss_a_held_lease() -> None:
    assert verdicts.of_read(HELD, None)
    assert not verdicts.of_read(VACANT, None)


@pytest.mark.parametrize(
    ("span", "candidate", "named", "is_true"),
    [
        (HELD, BOB, ALICE, True),
        (HELD, BOB, BOB, False),
        (HELD, BOB, None, False),
        (UNCHOSEN, ALICE, BOB, True),
        (ENDING, ALICE, ALICE, False),
        (VACANT, BOB, ALICE, False),
    ],
)
def test_denial_needs_another_holder(span: Span, candidate: Grant, named: Grant | None, is_true: bool) -> None:
    denied = wire.Denied(1, NAME, holder(named), 2, None)
    assert (not verdicts.of_denial(span, candidate.nonce, denied)) == is_true


SUCCESSOR = BOB._replace(term=3)
CAROL = Grant(3, "c" * 32)


@pytest.mark.parametrize(
    ("held", "guarded", "named", "is_true"),
    [
        (LOCK, SUCCESSOR, SUCCESSOR, True),
        (LOCK, SUCCESSOR, LOCK, True),
        (ALICE, SUCCESSOR, SUCCESSOR, False),
        (LOCK, LOCK, SUCCESSOR, False),
        (LOCK, BOB, BOB, False),
        (LOCK, SUCCESSOR, SUCCESSOR._replace(term=4), False),
        (LOCK, CAROL, CAROL, False),
    ],
)
def test_denial_may_name_only_a_guarded_successor_in_place_of_a_permanent_lock(
    held: Grant, guarded: Grant, named: Grant, is_true: bool
) -> None:
    span = Span(held=held, possible=frozenset({held}), guarded=frozenset({held, guarded}))
    denied = wire.Denied(1, NAME, holder(named), named.term, None)
    assert (not verdicts.of_denial(span, CAROL.nonce, denied)) == is_true


def test_not_held_is_false_only_of_the_term_that_was_current_throughout() -> None:
    assert verdicts.of_not_held(HELD)
    assert verdicts.of_not_held(HELD, term=2)
    assert verdicts.of_not_held(HELD, nonce=ALICE.nonce)
    assert not verdicts.of_not_held(HELD, term=1)
    assert not verdicts.of_not_held(HELD, nonce=BOB.nonce)
    assert not verdicts.of_not_held(ENDING, term=2)


def test_revocation_of_a_permanent_lock_must_not_be_refused() -> None:
    assert verdicts.of_refused_revocation(Span(held=LOCK), 2)
    assert not verdicts.of_refused_revocation(HELD, 2)


def test_declaration_is_refused_only_if_another_generation_was_declared() -> None:
    assert verdicts.of_refused_declaration(3, 3, after=3)
    assert not verdicts.of_refused_declaration(3, 4, after=3)
    assert not verdicts.of_refused_declaration(3, 3, after=2)


def test_exact_read_must_return_a_generation_of_its_time() -> None:
    assert [one for one in range(7) if not verdicts.of_generation(3, 4, one)] == [3, 4]


def refuse(text: str) -> None:
    raise Violation(text)


def withdrawal(ledger: Ledger) -> Write:
    def causes(effect: Hashable) -> bool:
        return effect == "withdrawn"

    return ledger.asked(NAME, "a withdrawal", causes)


def test_write_must_not_fail_after_it_has_acted() -> None:
    ledger = Ledger(refuse)
    write = withdrawal(ledger)
    ledger.happened(NAME, "withdrawn", "it is withdrawn")
    withdrawal(ledger)  # A later write explains nothing.
    with pytest.raises(Violation, match=r"^effect: it is withdrawn"):
        ledger.failed(write, "refused")


def test_write_must_not_act_after_it_has_failed() -> None:
    ledger = Ledger(refuse)
    ledger.failed(withdrawal(ledger), "refused")
    ledger.happened(NAME, "declared", "it is declared")
    with pytest.raises(Violation, match=r"^effect: it is withdrawn"):
        ledger.happened(NAME, "withdrawn", "it is withdrawn")


def test_one_of_two_equal_writes_may_fail() -> None:
    ledger = Ledger(refuse)
    first, second = withdrawal(ledger), withdrawal(ledger)
    ledger.happened(NAME, "withdrawn", "it is withdrawn")
    ledger.failed(first, "refused")
    with pytest.raises(Violation, match=r"^effect"):
        ledger.failed(second, "refused")


def test_permanent_lock_must_not_end_by_itself() -> None:
    with pytest.raises(Violation, match="nobody has asked"):
        Ledger(refuse).happened(NAME, "ended", "the lock ends", needs_write=True)


@pytest.mark.parametrize("shown", [(2, BOB.nonce), (2, ""), (1, ALICE.nonce), (0, "")])
def test_every_view_must_end_on_the_chosen_holder(shown: tuple[int, str]) -> None:
    chosen = (2, ALICE.nonce)
    assert not disagreement(NAME, chosen, {"n0": chosen})
    assert "n1 shows" in disagreement(NAME, chosen, {"n0": chosen, "n1": shown})
