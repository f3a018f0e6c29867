"""Tests for how a node learns of the next epoch, copies the registers and starts voting (``epochs``, ``copying``)."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.core.background import REST_MIN_MS
from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS, MOVE_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.members import compaction, copying, epochs
from leaderlease.node.engine.members.copying import CLOSE_MS, FOLLOW_MS, LEARNER_REST_FACTOR, LOOK_MS
from leaderlease.node.engine.members.epochs import CHECK_MS
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import MEMBER_KEY, Configuration, encode_configuration
from leaderlease.paxos.messages import (
    Accept,
    Accepted,
    CopyPage,
    CopyRequest,
    Following,
    FollowRequest,
    Moved,
    Peek,
    Peeked,
    Pong,
    Prepare,
    Renew,
    WrongEpoch,
)
from support.core import ALICE
from support.nodes import KEY, NAME, Cluster, holding, nowhere, of_kind
from support.traffic import Traffic, deliver_held


def _next(cluster: Cluster) -> Configuration:
    return cluster.configuration.next(cluster.configuration.members)


def _propose(cluster: Cluster) -> list[Configuration | None]:
    ends: list[Configuration | None] = []
    cluster[1].membership.propose(encode_configuration(_next(cluster)), ends.append)
    cluster.run()
    return ends


def _with_leases(count: int) -> Cluster:
    cluster = Cluster()
    for number in range(count):
        cluster[1].client().acquire(ALICE, duration_ms=60_000, name=f"shop/lease-{number}")
    cluster.run()
    return cluster


def test_membership_proposal_without_majority_does_not_end_current_epoch() -> None:
    """The other members may still choose a different configuration for the next epoch (K1)."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept)
    ends = _propose(cluster)
    cluster.run(ATTEMPT_MAX_MS)
    assert ends == [None]
    assert [node.driver.acceptor.next for node in cluster.nodes.values()] == [None] * 3


def test_node_rejects_membership_proposal_while_another_is_pending_or_chosen() -> None:
    """The caller of the first proposal still receives its result."""
    cluster = Cluster()
    cluster.holds, cluster.loses = of_kind(Prepare), of_kind(CopyPage)
    first, second = _propose(cluster), _propose(cluster)
    deliver_held(cluster)
    assert (first, second, _propose(cluster)) == ([_next(cluster)], [None], [None])


@pytest.mark.parametrize("accepted_by", ["2", "23"])
def test_members_complete_membership_change_after_proposer_crashes(accepted_by: str) -> None:
    """A majority accepted the change, but no member has learned that it was chosen (K2)."""
    cluster = Cluster()
    told: list[Configuration] = []
    cluster[3].on_known = told.append
    cluster[3].on_opened = told.append
    cluster.run(CHECK_MS)
    cluster.loses = lambda _, to, message: isinstance(message, Accepted if to in "1" + accepted_by else Accept)
    _propose(cluster)
    cluster.crash(1)
    cluster.loses = nowhere
    cluster.run(CHECK_MS)
    assert (cluster[2].driver.epoch, told) == (2, [_next(cluster)] * 2)


def _reading_own_proposal() -> Cluster:
    """Return a cluster in which node 1 is reading a proposal that only it has accepted.

    Node 2's reply is lost, and node 3's reply is held back.
    """
    cluster = Cluster()
    value = Value(2, None, None, body=encode_configuration(_next(cluster)))
    cluster[1].driver.on_message("2", Accept(1, MEMBER_KEY, Ballot(5, "2", 1), value))
    cluster.holds, cluster.loses = of_kind(Peeked), of_kind(Peeked, source="2")
    cluster.run(CHECK_MS)
    return cluster


def test_partially_accepted_proposal_is_completed_by_majority_that_missed_it() -> None:
    """Node 1 cannot store its promise, and the other nodes' promises report only the old configuration."""
    cluster = _reading_own_proposal()
    cluster[1].storage.fail()
    deliver_held(cluster)
    cluster.run(READ_MAX_MS)
    assert cluster[2].driver.configuration == _next(cluster)


def test_delayed_reply_does_not_make_a_node_propose_the_current_membership_again() -> None:
    """Members can store the same configuration under different ballots, so it can look partially accepted (K1)."""
    cluster = _reading_own_proposal()
    assert _propose(cluster) == [_next(cluster)]
    source, target, answer = cluster.held[-1]
    cluster.held = [(source, target, replace(answer, accepted=Ballot(5, "2", 1)))]
    sent = Traffic(cluster, of_kind(Prepare))
    deliver_held(cluster)
    cluster.run(READ_MAX_MS)
    assert not sent.messages


def test_registers_copied_by_new_member_survive_restart() -> None:
    """A new member that forgot a holder could help elect a second one (K4)."""
    cluster = Cluster()
    holding(cluster)
    cluster.add_learner(4)
    cluster.change(1, add="4", run_ms=200)
    cluster.restart(4)
    assert (cluster[4].driver.epoch, cluster[4].holder(), cluster[4].is_live()) == (2, "alice", True)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_page_of_registers_is_ignored_if_it_answers_an_outdated_request(is_restarted: bool) -> None:
    """A node applies pages only in the order in which its current process requested them (K3)."""
    cluster = Cluster(1)
    cluster.holds = of_kind(CopyPage)
    cluster.add_learner(2)
    late = cluster.held.copy()
    if is_restarted:
        cluster.restart(2)
    else:
        cluster[2].driver.peer_changed("1", True)
    cluster.run()
    current, cluster.held = cluster.held[len(late) :], late
    deliver_held(cluster)
    assert cluster[2].membership.copying.progress() == (0, 0)
    cluster.held = current
    deliver_held(cluster)
    assert cluster[2].membership.copying.progress() == (1, 1)


@pytest.mark.parametrize(("epoch", "expected"), [(0, []), (1, [Moved]), (2, []), (3, [CopyRequest])])
def test_node_synchronizes_with_a_peer_that_reports_a_different_epoch(epoch: int, expected: list[type]) -> None:
    """The node notifies a peer in an older epoch, and copies the registers from a peer in a newer epoch.

    A peer whose version does not support membership changes reports epoch 0. The node sends such a peer neither
    ``Moved`` nor ``CopyRequest``, because the peer could not decode them.
    """
    cluster = Cluster()
    _propose(cluster)
    sent = Traffic(cluster, of_kind(Moved, CopyRequest, source="1", target="3"))
    cluster[1].driver.on_message("3", Pong(0, 0, 0, epoch))
    cluster.run(CHECK_MS)
    assert [type(message) for message in sent.messages] == expected


@pytest.mark.parametrize(
    "outdated", [Peek(1, KEY, 1), Renew(1, 1, "3", 1, ()), CopyRequest(1, 0), FollowRequest(1, is_report_only=True)]
)
def test_member_notifies_a_lagging_peer_of_the_new_epoch_once_per_connection(outdated: Any) -> None:
    """The peer may have missed all earlier messages about the new epoch (K8)."""
    cluster = Cluster()
    cluster.loses = lost = of_kind(Moved, CopyRequest)
    _propose(cluster)
    sent = Traffic(cluster, of_kind(Moved, target="3"), lost)
    for connections in (1, 2):
        for _ in range(2):
            cluster[1].driver.on_message("3", outdated)
        assert sent.messages == [Moved(_next(cluster))] * connections
        cluster[1].driver.peer_changed("3", True)


def test_member_stops_prefetching_registers_after_time_limit() -> None:
    """A request for a progress report does not start prefetching, and a duplicate request does not restart it."""
    cluster = Cluster(2)
    node = cluster[1].membership
    sent = Traffic(cluster, of_kind(Following, CopyRequest))
    node.on_follow("2", FollowRequest(7, is_report_only=True))
    node.on_moved("2", Moved(cluster.configuration))
    assert sent.messages == [Following(7, 1, False, 0, 0, 0, reaches=("2",), is_restarted=True)]
    sent = Traffic(cluster, of_kind(CopyRequest))
    for request in (8, 9):
        node.on_follow("2", FollowRequest(request))
    cluster.run(FOLLOW_MS + LOOK_MS)
    assert sent.times_ms == list(range(0, FOLLOW_MS, LOOK_MS))
    assert {request.epoch for request in sent.messages} == {0}, "prefetching does not request lease timers"
    assert node.copying.progress() == (0, 0), "the copy is freed"


def test_learner_is_no_longer_caught_up_when_it_stops_receiving_registers() -> None:
    """If the learner's data were stale, a membership change would interrupt the service for longer."""
    cluster = Cluster()
    learner = cluster.add_learner(4).membership
    cluster.loses = of_kind(CopyPage)
    cluster.run(CLOSE_MS)
    assert learner.copying.is_close()
    cluster.run(1)
    assert not learner.copying.is_close()


def test_stopped_learner_does_not_request_registers() -> None:
    """A node's timers can still fire after it has stopped (R9)."""
    cluster = Cluster()
    cluster.add_learner(4).driver.stop()
    sent = Traffic(cluster, of_kind(CopyRequest))
    cluster.run(2 * LOOK_MS)
    assert not sent.messages


@pytest.mark.parametrize(("reader", "rest_ms"), [("4", LEARNER_REST_FACTOR), ("1", 0)])
def test_register_copying_is_throttled_for_learners_but_not_for_members(
    monkeypatch: pytest.MonkeyPatch, reader: str, rest_ms: int
) -> None:
    """No lease can be renewed until the members have copied the registers. Here, the first page takes 1 ms to copy."""
    monkeypatch.setattr("leaderlease.paxos.copies.COPY_PAGE_MAX", 1)
    cluster = _with_leases(2)
    cluster.holds = of_kind(CopyPage)
    cluster.add_learner(4)
    _propose(cluster)
    sent = Traffic(cluster, of_kind(CopyRequest, source=reader, target="2"))
    deliver_held(cluster, 1)
    cluster.run(LOOK_MS)
    assert sent.times_ms == [1 + rest_ms]


def test_copied_registers_are_compared_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Batching lets the node answer keepalives during the comparison."""
    monkeypatch.setattr(copying, "COMPARED_PER_TURN", 2)
    cluster = _with_leases(2)
    cluster.holds = of_kind(CopyPage)
    cluster[1].membership.on_follow("2", FollowRequest(1))
    for is_close in (False, True):
        deliver_held(cluster)
        assert cluster[1].membership.copying.is_close() is is_close


def test_requests_for_next_epoch_are_queued_up_to_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each valid request gets one reply. Invalid requests count as protocol errors and do not affect the others."""
    monkeypatch.setattr(epochs, "POSTPONED_MAX", 3)
    cluster = Cluster()
    cluster.holds = of_kind(CopyPage, target="2")
    _propose(cluster)
    sent = Traffic(cluster, of_kind(Peeked, WrongEpoch))
    for message in (Prepare(2, KEY, ZERO, ""), Prepare(2, KEY, ZERO, ""), Peek(2, KEY, 1), Peek(2, KEY, 2)):
        cluster[2].driver.on_message("1", message)
    deliver_held(cluster)
    assert [type(message) for message in sent.messages] == [WrongEpoch, Peeked]
    assert cluster[2].driver.stats.protocol_errors == {"peer": 2, "client": 0}


def test_member_restarted_during_an_epoch_change_immediately_reports_that_it_has_no_quorum() -> None:
    """The member may have been down for a long time, so its clients should try other nodes instead of waiting."""
    cluster = Cluster()
    cluster.loses = of_kind(CopyPage)
    _propose(cluster)
    cluster.run(MOVE_MAX_MS // 2)
    cluster.restart(1)
    assert [cluster[member].driver.is_quorum_connected() for member in (1, 2)] == [False, True]


def test_member_that_missed_compaction_removes_only_compacted_leases() -> None:
    """The member also missed the grant of another lease, which it must keep (K9)."""
    cluster = Cluster()
    cluster[1].client().acquire(ALICE, name="shop/expired")
    cluster.run(2_000)
    cluster.crash(3)
    holding(cluster)
    cluster.compact()
    cluster.restart(3)
    cluster[1].ping()
    cluster.run(CHECK_MS)
    assert list(cluster[3].chosen.views) == [NAME]


def test_stopped_node_does_not_delete_compacted_registers() -> None:
    """The node stops after the compaction has started, but before it deletes any register (R9)."""
    cluster = Cluster(1)
    holding(cluster, duration_ms=1_000)
    cluster.run(2_000)
    assert cluster.compact(run_ms=300).step == "dropping"
    cluster[1].driver.stop()
    cluster.run(compaction.DROP_AFTER_MS)
    assert KEY in cluster[1].disk.records


def test_memory_of_copied_registers_is_freed_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """The last few entries are not freed in a batch, but together with the dictionary that contains them."""
    monkeypatch.setattr(compaction, "FREES_PER_TURN", 2)
    cluster, copy = Cluster(1), dict.fromkeys("abcdef")
    cluster[1].membership.compaction.free([copy])
    cluster.run(compaction.DROP_AFTER_MS)
    for left in (4, 2, 2):
        assert len(copy) == left
        cluster.run(REST_MIN_MS)
