"""Tests which ballots keep the checker from counting a value as chosen that a majority has only copied."""

import pytest

from leaderlease.paxos.ballot import Ballot, first_counter
from leaderlease.paxos.lease import Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Promise
from leaderlease.paxos.proposer import Attempt, Write
from simulation.sim.judge import is_highest_copy, may_replace

COPIED = Ballot(5, "a", 1)
VALUE = Value(1, None, None, body=b"4 shards")


@pytest.mark.parametrize(
    ("counter", "found", "is_rival"),
    [
        pytest.param(6, [], True, id="has no promise yet"),
        pytest.param(6, [None, None], True, id="proposes another value"),
        pytest.param(6, [VALUE], False, id="has found the value"),
        pytest.param(6, [VALUE, None], False, id="completes the value"),
        pytest.param(4, [None, None], False, id="is lower"),
        pytest.param(first_counter(2) + 1, [], False, id="is of a later epoch"),
    ],
)
def test_only_a_ballot_that_may_write_another_value_is_a_rival(
    counter: int, found: list[Value | None], is_rival: bool
) -> None:
    ballot = Ballot(counter, "b", 1)
    attempt = Attempt("s/sim/l0", ballot, ballot.epoch, quorum_of({"a", "b", "c"}), "", Write(b"8 shards", after=0))
    for member, value in zip("bc", found, strict=False):
        attempt.on_promise(member, Promise(attempt.key, ballot, COPIED, value))
    assert may_replace(attempt, COPIED, VALUE) == is_rival


@pytest.mark.parametrize(
    ("counter", "epoch", "is_rival"),
    [
        pytest.param(6, 2, True, id="was copied"),
        pytest.param(6, 1, False, id="was left behind"),
        pytest.param(4, 2, False, id="is lower"),
        pytest.param(first_counter(2) + 1, 2, False, id="is of the new epoch"),
    ],
)
def test_only_a_copied_ballot_is_a_rival_once_all_members_have_opened(counter: int, epoch: int, is_rival: bool) -> None:
    assert is_highest_copy(COPIED, 2, [(COPIED, 2), (Ballot(counter, "b", 1), epoch)]) != is_rival
