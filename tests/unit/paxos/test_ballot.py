"""Tests for edge cases of ballots. Rule R3 itself is tested in ``rules/test_r3.py``."""

import pytest

from leaderlease.errors import RemoteProtocolError
from leaderlease.paxos.ballot import COUNTER_JUMP_MAX, ZERO, Ballot, ceiling_ballot, check_ballot, first_counter
from support.refusals import raises


def test_ballot_string_truncates_member_uuid_to_eight_characters() -> None:
    assert str(Ballot(7, "0123456789abcdef", 2)) == "7.01234567.2"


def test_ceiling_ballot_sorts_between_consecutive_counters() -> None:
    """``ceiling_ballot(n)`` sorts after every ballot with counter n and before every real ballot with counter n + 1.

    A counter of zero means that there is no ballot ceiling (R5).
    """
    assert ceiling_ballot(0) == ZERO
    assert ceiling_ballot(7) == Ballot(8, "", 0)
    assert Ballot(7, "~", 2**63) < ceiling_ballot(7) < Ballot(8, "0", 0)


@pytest.mark.parametrize("counter", [1, COUNTER_JUMP_MAX + 5])
def test_ballot_counter_within_allowed_range_is_accepted(counter: int) -> None:
    """Both bounds are inclusive (R3)."""
    check_ballot(Ballot(counter, "1", 1), 5)


def test_ballot_is_valid_only_in_its_own_epoch() -> None:
    """The counter encodes the epoch, which must match the epoch of the message (K6)."""
    first = Ballot(first_counter(2) + 1, "1", 1)
    check_ballot(first, 5, 2)
    assert (first.epoch, str(first)) == (2, "2:1.1.1")
    for epoch in (1, 3):
        with pytest.raises(RemoteProtocolError):
            check_ballot(first, first.counter, epoch)
    last = Ballot(first_counter(2) - 1, "1", 1)
    check_ballot(last, last.counter)
    assert ZERO < last < first


@pytest.mark.parametrize(
    "ballot", [Ballot(0, "1", 1), Ballot(-1, "1", 1), Ballot(COUNTER_JUMP_MAX + 6, "1", 1), Ballot(3, "", 1)]
)
def test_ballot_with_invalid_counter_or_member_is_rejected(ballot: Ballot) -> None:
    """The error shows the ballot and the allowed range (R3, H12)."""
    with raises(RemoteProtocolError, str(ballot), "[1, 5 + 2^32]"):
        check_ballot(ballot, 5)
