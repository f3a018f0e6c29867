"""Tests for vote counting and quorum error messages. The protocol rules are tested in ``rules/``."""

import pytest

from leaderlease.errors import ConfigError
from leaderlease.paxos.majority import Tally, quorum_of
from support.refusals import raises


@pytest.mark.parametrize(
    ("yes", "no", "expected"),
    [
        ("", "", Tally.PENDING),
        ("12", "", Tally.PENDING),
        ("123", "45", Tally.WON),
        ("12", "34", Tally.PENDING),
        ("12", "345", Tally.LOST),
        ("", "123", Tally.LOST),
        ("", "12", Tally.PENDING),
        ("12", "123", Tally.PENDING),
        ("1", "xyz", Tally.PENDING),
        ("xyz", "", Tally.PENDING),
    ],
)
def test_tally_reports_won_lost_or_pending(yes: str, no: str, expected: Tally) -> None:
    """A yes vote cannot be withdrawn, and votes from non-members are ignored (R6, H34)."""
    assert quorum_of("12345").tally(yes, no) is expected


@pytest.mark.parametrize(
    ("healthy", "members", "expected"),
    [("12345", "12345", 2), ("1234", "12345", 1), ("123", "12345", 0), ("12", "12345", -1), ("", "12345", -3),
     ("1xyz", "1", 0)],
)  # fmt: skip
def test_can_lose_returns_number_of_tolerable_failures(healthy: str, members: str, expected: int) -> None:
    """The result is negative if the majority is already lost."""
    assert quorum_of(members).can_lose(healthy) == expected


@pytest.mark.parametrize(
    ("answered", "members", "text"),
    [
        ("12", "12345", "2 of 5 nodes answer, 3 are needed"),
        ("1", "123", "1 of 3 nodes answers, 2 are needed"),
        ("", "123", "0 of 3 nodes answer, 2 are needed"),
        ("x", "1", "0 of 1 nodes answer, 1 is needed"),
    ],
)
def test_missing_quorum_message_has_correct_counts_and_plurals(answered: str, members: str, text: str) -> None:
    assert quorum_of(members).missing(answered) == text


def test_members_are_sorted_regardless_of_input_order() -> None:
    assert quorum_of("3142").ordered == tuple("1234")


def test_empty_quorum_is_rejected() -> None:
    with raises(ConfigError, "members"):
        quorum_of("")
