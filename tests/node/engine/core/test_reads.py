"""H21, H34: what a quorum read counts (``node/engine/core/reads.py``), and what a set of answers amounts to."""

import pytest

from leaderlease.node.engine.core.driver import MOVE_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS, READ_TIMEOUT_MS, Reading, ReadState, evaluate
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Peek, Peeked
from leaderlease.paxos.quorum import quorum_of
from support.core import ALICE, BOB, ballot_of
from support.nodes import KEY, Cluster, nowhere, of_kind, seal
from support.traffic import Traffic

VALUE = Value(1, ALICE, 1_000)
FOREVER = Value(1, ALICE, None)


def _peeked(number: int, value: Value | None, remaining_ms: int | None = 500, *, request: int = 1) -> Peeked:
    ballot = ballot_of(number)
    return Peeked(KEY, request, ballot, ballot, value, remaining_ms)


def _read(cluster: Cluster, member: int = 1) -> tuple[int, list[Reading]]:
    """Begin a read that nobody answers; return its number, and a list that gets the reading."""
    peeks = Traffic(cluster, of_kind(Peek), lost=of_kind(Peek)).messages
    readings: list[Reading] = []
    cluster[member].sessions.reads.read(KEY, readings.append)
    return peeks[0].request, readings


def test_h34_an_answer_of_no_member_counts_for_no_read() -> None:
    """Nor does one that names another register, or another read: with its own, node 1 has one answer of three."""
    cluster = Cluster()
    number, readings = _read(cluster)
    answer = _peeked(13, VALUE, request=number)
    for origin, message in (
        ("9", answer),
        ("8", answer),
        ("2", Peeked("l/shop/other", number, answer.promised, answer.accepted, VALUE, 500)),
        ("2", _peeked(13, VALUE, request=number + 1)),
    ):
        cluster[1].driver.on_message(origin, message)
    cluster.run(READ_MAX_MS)
    assert [(reading.state, reading.answered) for reading in readings] == [(ReadState.UNAVAILABLE, frozenset("1"))]


def test_h21_a_read_that_not_all_answer_ends_with_what_it_has() -> None:
    """Two of three say the same, and the third hangs: that is a majority; one alone is none, when its time is up."""
    cluster = Cluster()
    number, readings = _read(cluster)
    cluster.run(READ_MAX_MS - 1)
    assert readings == []
    cluster.run(1)
    assert [reading.state for reading in readings] == [ReadState.UNAVAILABLE]
    cluster[1].driver.on_message("2", _peeked(13, VALUE, request=number))
    cluster[1].driver.on_message("3", _peeked(13, VALUE, request=number))
    assert len(readings) == 1, "what comes later is for nobody"


def test_s6_members_that_have_not_answered_are_asked_again() -> None:
    """All are connected, and were busy with the leases of somebody else: that is no "1 of 3 nodes answer"."""
    cluster = Cluster()
    _, readings = _read(cluster)
    cluster.run(READ_TIMEOUT_MS - 1)
    cluster.loses = nowhere
    assert readings == []
    cluster.run(1)
    assert [reading.state for reading in readings] == [ReadState.CHOSEN]


def test_s6_where_no_majority_is_connected_nobody_waits_for_it() -> None:
    """A node that was cut off says so within one time limit."""
    cluster = Cluster()
    cluster.crash(2)
    cluster.crash(3)
    _, readings = _read(cluster)
    cluster.run(READ_TIMEOUT_MS)
    assert [reading.state for reading in readings] == [ReadState.UNAVAILABLE]


def test_h16_answers_to_reads_of_an_earlier_life_are_for_no_read_of_the_next() -> None:
    """Numbers differ between two lives of a node, as attempts do."""
    cluster = Cluster()
    first, _ = _read(cluster)
    cluster.restart(1)
    second, _ = _read(cluster)
    assert first != second


def test_a_proposer_counts_on_from_what_a_read_has_shown_r3() -> None:
    """R3: the next ballot is above the promise that some member reported, so it is not refused there."""
    cluster = Cluster()
    number, _ = _read(cluster)
    cluster[1].driver.on_message("2", Peeked(KEY, number, Ballot(70, "3", 1), ZERO, None, 0))
    assert cluster[1].driver.proposer.next_ballot().counter > 70


def test_h21_one_ballot_with_two_values_is_not_chosen() -> None:
    """It is proof of a bug, and no reading."""
    answers = {"1": _peeked(13, VALUE), "2": _peeked(13, Value(1, BOB, 1_000))}
    assert evaluate(answers, quorum_of("123")).state is ReadState.IN_TRANSITION


def test_h21_in_transition_the_highest_one_is_shown() -> None:
    """In whatever order the answers came."""
    low, high = _peeked(13, VALUE), _peeked(24, Value(2, BOB, 1_000))
    for answers in ({"1": low, "2": high}, {"1": high, "2": low}):
        assert evaluate(answers, quorum_of("123")).value == Value(2, BOB, 1_000)


@pytest.mark.parametrize("remaining_ms", [None, 0])
def test_a_lock_without_an_end_is_vacant_only_when_it_was_released(remaining_ms: int | None) -> None:
    """H21: no time ends it, so nothing remaining is known; that is not nothing remaining."""
    answers = {"1": _peeked(13, FOREVER, remaining_ms), "2": _peeked(13, FOREVER, remaining_ms)}
    reading = evaluate(answers, quorum_of("123"))
    assert (reading.is_vacant, reading.remaining_ms) == (remaining_ms == 0, remaining_ms)


def test_h21_too_few_answers_make_no_lease_vacant() -> None:
    """A majority is needed, also for a no."""
    answers = {member: _peeked(13, VALUE, 0) for member in "12"}
    reading = evaluate(answers, quorum_of("12345"))
    assert (reading.state, reading.is_vacant) == (ReadState.UNAVAILABLE, False)


def test_a_reading_has_the_highest_ballot_and_names_who_answered() -> None:
    """In each of its three states."""
    quorum, both, ballot = quorum_of("123"), frozenset("12"), ballot_of(2)
    old, new = _peeked(1, VALUE), _peeked(2, VALUE)
    assert evaluate({"1": new}, quorum) == Reading(ReadState.UNAVAILABLE, ballot, VALUE, False, None, frozenset("1"))
    assert evaluate({"1": old, "2": new}, quorum) == Reading(ReadState.IN_TRANSITION, ballot, VALUE, False, 500, both)
    assert evaluate({"1": new, "2": new}, quorum) == Reading(ReadState.CHOSEN, ballot, VALUE, False, 500, both)


def test_a_majority_that_disagrees_ends_a_read_at_the_first_timeout() -> None:
    """The third member is not asked again."""
    cluster = Cluster()
    number, readings = _read(cluster)
    cluster[1].driver.on_message("2", _peeked(1, VALUE, request=number))
    cluster.run(READ_TIMEOUT_MS)
    assert [reading.state for reading in readings] == [ReadState.IN_TRANSITION]


def test_k7_repeated_reads_ignore_earlier_answers_and_each_ends_once() -> None:
    """Late answers of a majority name the numbers that the two reads had before."""
    cluster = Cluster()
    reads = [_read(cluster), _read(cluster)]
    cluster[1].sessions.reads.again()
    for number, _ in reads:
        for member in "23":
            cluster[1].driver.on_message(member, _peeked(1, VALUE, request=number))
    cluster.run(READ_MAX_MS)
    assert [reading.state for _, readings in reads for reading in readings] == [ReadState.UNAVAILABLE] * 2


def test_between_two_epochs_a_read_waits_for_a_bounded_time() -> None:
    """Afterwards the node counts as cut off."""
    cluster = Cluster()
    _, readings = _read(cluster)
    seal(cluster)
    cluster.run(MOVE_MAX_MS - 1)
    assert readings == []
    cluster.run(READ_TIMEOUT_MS)
    assert [reading.state for reading in readings] == [ReadState.UNAVAILABLE]


def test_k7_a_read_that_waits_for_the_next_epoch_ends_once_in_it() -> None:
    """Its earlier timer is cancelled."""
    cluster = Cluster()
    _, readings = _read(cluster)
    seal(cluster)
    cluster.run(READ_TIMEOUT_MS)
    cluster.loses = nowhere
    cluster[1].sessions.reads.again()
    cluster.run(READ_MAX_MS)
    assert [reading.state for reading in readings] == [ReadState.CHOSEN]


def test_k7_a_read_never_gets_the_same_number_twice() -> None:
    """Otherwise an answer from an earlier epoch would count."""
    cluster = Cluster()
    cluster.holds = of_kind(Peek, target="2")
    reads = cluster[1].sessions.reads
    for _ in range(2):
        reads.read(KEY, lambda reading: None)
        reads.again()
    assert len({peek.request for _, _, peek in cluster.held}) == len(cluster.held) == 5
