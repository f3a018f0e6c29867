"""The driver around the Paxos core: how it initializes the core, and the order in which it executes effects."""

from typing import Any, get_args

import msgspec
import pytest

from leaderlease.errors import RemoteProtocolError
from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.members.catchup import DIGEST_PERIOD_MS
from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import (
    Accept,
    Accepted,
    DigestReply,
    DigestRequest,
    FollowRequest,
    Message,
    Moved,
    Nack,
    Peek,
    Ping,
    Pong,
    Prepare,
    Promise,
    Renew,
    Renewed,
    Vacant,
)
from leaderlease.paxos.register import MissedValue
from leaderlease.wire.session import Denied, Granted, KeepAlive
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, of_kind, prepared_in_advance
from support.traffic import Traffic

OTHER = "l/shop/other"
VALUE = Value(1, ALICE, 1_000)


def _replies(cluster: Cluster, member: str) -> list[Any]:
    """Drop all messages that this member sends, and return a list that collects them."""
    sent: list[Any] = []
    cluster.loses = lambda source, target, message: source == member and (sent.append(message) or True)
    return sent


def test_restarted_node_rejects_prepare_below_persisted_ballot_ceiling() -> None:
    """Promises below the persisted ballot ceiling are not written to disk, but must survive a restart (H5, R5)."""
    cluster = Cluster()
    for counter in (5, 6):
        cluster[2].driver.on_message("1", Prepare(1, OTHER, Ballot(counter, "1", 1), ALICE.nonce))
        cluster.run()
    assert cluster[2].disk.records[OTHER].promised.counter == 5, "the promise for 6 was given without a record"
    cluster.restart(2)
    sent = _replies(cluster, "2")
    cluster[2].driver.on_message("3", Prepare(1, OTHER, Ballot(6, "0", 1), BOB.nonce))
    cluster.run()
    assert [type(reply) for reply in sent if isinstance(reply, Nack | Promise)] == [Nack]


def test_restarted_node_treats_a_stored_lease_as_held_for_its_full_duration() -> None:
    """After a restart, the lease timer counts from the clock reading at startup (H6, R5)."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run(5_000)
    cluster.restart(2)
    assert cluster[2].is_live()
    cluster.run(1_000)
    assert cluster[2].is_live()
    cluster.run(1)
    assert not cluster[2].is_live()


def test_restarted_node_proposes_above_its_persisted_ballot_ceiling() -> None:
    """The node's own acceptor would reject any lower ballot (R3)."""
    cluster = Cluster()
    cluster[1].driver.on_message("2", Prepare(1, OTHER, Ballot(900, "2", 1), ALICE.nonce))
    cluster.run()
    cluster.restart(1)
    assert cluster[1].driver.proposer.next_ballot().counter > cluster[1].disk.ceiling


def test_halted_node_does_not_answer_queued_requests() -> None:
    """The Prepare waits for the same disk write as the conflicting Accept that halts the node (R9)."""
    cluster = Cluster()
    sent = _replies(cluster, "2")
    ballot, driver = Ballot(5, "1", 1), cluster[2].driver
    driver.on_message("1", Accept(1, KEY, ballot, VALUE))
    driver.on_message("1", Accept(1, KEY, ballot, Value(1, BOB, 1_000)))
    driver.on_message("3", Prepare(1, KEY, Ballot(1, "3", 1), BOB.nonce))
    cluster.run()
    assert cluster[2].ports.halted.startswith(KEY)
    assert [type(reply) for reply in sent] == [Accepted]


def test_halted_node_discards_pending_messages_to_itself() -> None:
    """The conflicting Accept halts the node, so the Prepare queued after it must not be processed (R9)."""
    cluster = Cluster()
    ballot, driver = Ballot(5, "1", 1), cluster[2].driver
    driver.on_message("1", Accept(1, KEY, ballot, VALUE))
    cluster.run()
    driver.send("2", Accept(1, KEY, ballot, Value(1, BOB, 1_000)))
    driver.send("2", Prepare(1, OTHER, Ballot(6, "2", 1), BOB.nonce))
    cluster.run()
    assert cluster[2].ports.halted
    assert OTHER not in driver.acceptor.registers


@pytest.mark.parametrize("is_stopped", [False, True])
def test_missed_value_is_stored_unless_node_has_stopped(is_stopped: bool) -> None:
    cluster = Cluster()
    if is_stopped:
        cluster[2].driver.stop()
    cluster[2].driver.repair(MissedValue(KEY, Ballot(5, "1", 1), VALUE))
    cluster.run()
    assert (KEY in cluster[2].disk.records) is not is_stopped


def test_stored_promise_is_not_reported_as_accepted_value() -> None:
    cluster = Cluster()
    ballot, driver = Ballot(5, "1", 1), cluster[2].driver
    accepted: list[Record] = []
    cluster[2].engine.on_accepted = accepted.append
    driver.on_message("1", Prepare(1, KEY, ballot, ALICE.nonce))
    driver.on_message("1", Accept(1, KEY, ballot, VALUE))
    cluster.run()
    assert [record.value for record in accepted] == [VALUE]


def test_every_peer_message_in_use_has_a_handler() -> None:
    assert Cluster()[1].engine.handlers.keys() == set(get_args(Message)) - {Vacant}


def test_client_message_from_peer_raises_protocol_error() -> None:
    """An unexpected message type from a peer must never be silently ignored (R8)."""
    with pytest.raises(RemoteProtocolError):
        Cluster()[1].driver.on_message("2", KeepAlive(1))


def test_request_to_resume_an_invalid_term_is_denied_immediately() -> None:
    """The node has promises from a probe, and its ballot fails as soon as it tries to propose a value.

    The client therefore does not have to wait for a timeout (H18, R6).
    """
    cluster = Cluster()
    prepared_in_advance(cluster)
    client = cluster[1].client()
    client.acquire(BOB, held_term=7)
    cluster.run()
    assert [answer.name for answer in client.got(Denied)] == [NAME]


def test_late_replies_to_timed_out_ballot_do_not_grant_lease() -> None:
    """The Accepted replies arrive while the next ballot is running, and must not count toward it (H16, R6)."""
    cluster = Cluster()
    bob = cluster[1].client("bob")
    cluster.holds = lambda source, target, message: isinstance(message, Accepted) and target == "1"
    bob.acquire(BOB, is_waiting=False)
    cluster.run(2 * ATTEMPT_MAX_MS)
    late, cluster.held = cluster.held, []
    assert len(late) >= 2
    cluster.loses = lambda source, target, message: isinstance(message, Prepare | Accept | Promise)
    bob.acquire(BOB)
    cluster.run(300)
    cluster.held = late
    cluster.let_through()
    cluster.run(1)
    assert not bob.got(Granted)


def test_message_to_self_is_handled_after_current_handler_returns() -> None:
    """Messages are handled in order even if a handler dispatches another message, as the catch-up code does."""
    cluster = Cluster(1)
    driver = cluster[1].driver
    handled: list[int] = []

    def on_pong(origin: str, message: Pong) -> None:
        if message.request == 1:
            driver.on_message("1", Ping(2, 0))
        handled.append(message.request)

    driver.upcalls.handlers[Pong] = on_pong
    driver.on_message("1", Ping(1, 0))
    assert handled == [1, 2]


def test_messages_to_self_are_batched_into_one_event_loop_callback() -> None:
    """A separate callback for each message would reduce throughput."""
    cluster = Cluster(1)
    for request in range(3):
        cluster[1].driver.send("1", Ping(request, 0))
    assert len(cluster.soon) == 1


def test_node_answers_a_request_from_a_non_member_with_the_member_list() -> None:
    """Node 9 is not a member, so it receives the current configuration instead of a reply (K8)."""
    cluster = Cluster()
    driver, sent = cluster[1].driver, _replies(cluster, "1")
    driver.on_message("2", Renew(1, 7, "2", 1, ()))
    driver.on_message("2", DigestRequest(1, 8))
    driver.on_message("9", Peek(1, KEY, 1))
    assert sent == [Renewed(7), DigestReply(8, 1, driver.acceptor.digest), Moved(cluster.configuration)]


def test_only_reachable_members_count_as_connected_in_new_epoch() -> None:
    """The set of connected members must be accurate, because ballots and reads wait for every connected member."""
    cluster = Cluster()
    cluster.crash(3)
    cluster.add_learner(4)
    assert cluster.compact(run_ms=200).epoch == 2
    assert (cluster[1].driver.connected, cluster[1].driver.stats.peer("3").disconnects) == ({"1", "2"}, 1)


def test_peer_can_decode_all_background_messages() -> None:
    """A value of the wrong type makes the peer close the connection, even if the field is unused."""
    cluster = Cluster(2)
    sent = Traffic(cluster, of_kind(object))
    cluster[1].sessions.readiness.report(("uid-1",))
    cluster.run(DIGEST_PERIOD_MS)
    cluster.change(1, remove="1", run_ms=200)
    assert {Ping, DigestRequest, FollowRequest} <= set(map(type, sent.messages))
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(sent.messages), type=list[Message]) == sent.messages
