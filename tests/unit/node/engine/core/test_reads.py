"""Tests for how quorum reads collect and evaluate replies (``node/engine/core/reads.py``; H21, H34)."""

import pytest

from leaderlease.node.engine.core.driver import MOVE_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS, READ_TIMEOUT_MS, Reading, ReadState, evaluate
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Peek, Peeked
from support.core import ALICE, BOB, ballot_of
from support.nodes import KEY, Cluster, close_epoch, holding, nowhere, of_kind
from support.traffic import Traffic

VALUE = Value(1, ALICE, 1_000)
FOREVER = Value(1, ALICE, None)


def _peeked(number: int, value: Value | None, remaining_ms: int | None = 500, *, request: int = 1) -> Peeked:
    ballot = ballot_of(number)
    return Peeked(KEY, request, ballot, ballot, value, remaining_ms)


def _read(cluster: Cluster, member: int = 1) -> tuple[int, list[Reading]]:
    """Start a read that no peer answers. Return its request ID and a list that will receive the result."""
    peeks = Traffic(cluster, of_kind(Peek), lost=of_kind(Peek)).messages
    readings: list[Reading] = []
    cluster[member].sessions.reads.read(KEY, readings.append)
    return peeks[0].request, readings


def test_h34_read_ignores_replies_with_wrong_sender_key_or_request_id() -> None:
    """Only node 1's own reply counts, and one reply is not a majority."""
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


def test_h21_read_times_out_as_unavailable_and_ignores_late_replies() -> None:
    cluster = Cluster()
    number, readings = _read(cluster)
    cluster.run(READ_MAX_MS - 1)
    assert readings == []
    cluster.run(1)
    assert [reading.state for reading in readings] == [ReadState.UNAVAILABLE]
    cluster[1].driver.on_message("2", _peeked(13, VALUE, request=number))
    cluster[1].driver.on_message("3", _peeked(13, VALUE, request=number))
    assert len(readings) == 1, "late replies must be ignored"


def test_s6_read_retries_members_that_have_not_replied() -> None:
    """Connected members may just be busy with other leases, so one timeout must not cause a quorum error."""
    cluster = Cluster()
    _, readings = _read(cluster)
    cluster.run(READ_TIMEOUT_MS - 1)
    cluster.loses = nowhere
    assert readings == []
    cluster.run(1)
    assert [reading.state for reading in readings] == [ReadState.CHOSEN]


def test_s6_read_fails_at_first_timeout_if_no_majority_is_connected() -> None:
    cluster = Cluster()
    cluster.crash(2)
    cluster.crash(3)
    _, readings = _read(cluster)
    cluster.run(READ_TIMEOUT_MS)
    assert [reading.state for reading in readings] == [ReadState.UNAVAILABLE]


def test_h16_read_request_ids_are_not_reused_after_restart() -> None:
    """If request IDs were reused, a reply from before the restart could count toward a new read."""
    cluster = Cluster()
    first, _ = _read(cluster)
    cluster.restart(1)
    second, _ = _read(cluster)
    assert first != second


def test_r3_next_ballot_is_higher_than_any_promise_returned_by_a_quorum_read() -> None:
    """A lower ballot would be rejected by the member that reported the promise."""
    cluster = Cluster()
    number, _ = _read(cluster)
    cluster[1].driver.on_message("2", Peeked(KEY, number, Ballot(70, "3", 1), ZERO, None, 0))
    assert cluster[1].driver.proposer.next_ballot().counter > 70


def test_h21_ballot_with_two_different_values_is_not_reported_as_chosen() -> None:
    """Two values under one ballot indicate a bug."""
    answers = {"1": _peeked(13, VALUE), "2": _peeked(13, Value(1, BOB, 1_000))}
    assert evaluate(answers, quorum_of("123")).state is ReadState.IN_TRANSITION


def test_h21_read_returns_value_with_highest_ballot_when_members_disagree() -> None:
    """The order of the replies does not matter."""
    low, high = _peeked(13, VALUE), _peeked(24, Value(2, BOB, 1_000))
    for answers in ({"1": low, "2": high}, {"1": high, "2": low}):
        assert evaluate(answers, quorum_of("123")).value == Value(2, BOB, 1_000)


@pytest.mark.parametrize("remaining_ms", [None, 0])
def test_permanent_lock_is_vacant_only_after_release(remaining_ms: int | None) -> None:
    """A held permanent lock has ``remaining_ms=None``, which must not be treated as zero (H21)."""
    answers = {"1": _peeked(13, FOREVER, remaining_ms), "2": _peeked(13, FOREVER, remaining_ms)}
    reading = evaluate(answers, quorum_of("123"))
    assert (reading.is_vacant, reading.remaining_ms) == (remaining_ms == 0, remaining_ms)


def test_h21_lease_is_not_reported_vacant_without_majority() -> None:
    answers = {member: _peeked(13, VALUE, 0) for member in "12"}
    reading = evaluate(answers, quorum_of("12345"))
    assert (reading.state, reading.is_vacant) == (ReadState.UNAVAILABLE, False)


def test_read_result_includes_highest_ballot_and_responding_members() -> None:
    quorum, both, ballot = quorum_of("123"), frozenset("12"), ballot_of(2)
    old, new = _peeked(1, VALUE), _peeked(2, VALUE)
    assert evaluate({"1": new}, quorum) == Reading(ReadState.UNAVAILABLE, ballot, VALUE, False, None, frozenset("1"))
    assert evaluate({"1": old, "2": new}, quorum) == Reading(
        ReadState.IN_TRANSITION, ballot, VALUE, False, 500, both, behind=frozenset("1"), terms=frozenset({VALUE.term})
    )
    assert evaluate({"1": new, "2": new}, quorum) == Reading(ReadState.CHOSEN, ballot, VALUE, False, 500, both)


def test_read_is_not_retried_when_a_majority_replies_with_different_values() -> None:
    """The read finishes at the first timeout, although the third member has not replied."""
    cluster = Cluster()
    number, readings = _read(cluster)
    cluster[1].driver.on_message("2", _peeked(1, VALUE, request=number))
    cluster.run(READ_TIMEOUT_MS)
    assert [reading.state for reading in readings] == [ReadState.IN_TRANSITION]


def test_k7_restarted_read_ignores_replies_to_its_previous_attempt() -> None:
    """A majority replies late, with the request IDs that the reads had before they were restarted."""
    cluster = Cluster()
    reads = [_read(cluster), _read(cluster)]
    cluster[1].sessions.reads.again()
    for number, _ in reads:
        for member in "23":
            cluster[1].driver.on_message(member, _peeked(1, VALUE, request=number))
    cluster.run(READ_MAX_MS)
    assert [reading.state for _, readings in reads for reading in readings] == [ReadState.UNAVAILABLE] * 2


def test_read_times_out_if_next_epoch_does_not_start() -> None:
    """A node that has waited ``MOVE_MAX_MS`` for the next epoch is treated as partitioned."""
    cluster = Cluster()
    _, readings = _read(cluster)
    close_epoch(cluster)
    cluster.run(MOVE_MAX_MS - 1)
    assert readings == []
    cluster.run(READ_TIMEOUT_MS)
    assert [reading.state for reading in readings] == [ReadState.UNAVAILABLE]


def test_k7_read_waiting_for_next_epoch_completes_exactly_once() -> None:
    """Restarting the read cancels its earlier timer."""
    cluster = Cluster()
    _, readings = _read(cluster)
    close_epoch(cluster)
    cluster.run(READ_TIMEOUT_MS)
    cluster.loses = nowhere
    cluster[1].sessions.reads.again()
    cluster.run(READ_MAX_MS)
    assert [reading.state for reading in readings] == [ReadState.CHOSEN]


def test_k7_restarted_reads_get_unique_request_ids() -> None:
    """If request IDs were reused, a reply from an earlier epoch would count toward the restarted read."""
    cluster = Cluster()
    cluster.holds = of_kind(Peek, target="2")
    reads = cluster[1].sessions.reads
    for _ in range(2):
        reads.read(KEY, lambda reading: None)
        reads.again()
    assert len({peek.request for _, _, peek in cluster.held}) == len(cluster.held) == 5


@pytest.mark.parametrize(
    ("guarding", "is_third_up", "answers", "is_vacant"),
    [("", True, 2, True), ("12", True, 2, False), ("2", True, 3, True), ("23", True, 3, False), ("2", False, 2, False)],
)
def test_read_waits_for_all_members_only_if_the_first_replies_differ_about_the_timer(
    guarding: str, is_third_up: bool, answers: int, is_vacant: bool
) -> None:
    cluster, readings = Cluster(), []
    holding(cluster, duration_ms=1_000)
    for member in guarding:
        cluster[member].register().expires_ms += 1_000
    if not is_third_up:
        cluster.crash(3)
    cluster.run(1_500)
    cluster[1].sessions.reads.read(KEY, readings.append)
    cluster.run()
    assert [(len(reading.answered), reading.is_vacant) for reading in readings] == [(answers, is_vacant)]
