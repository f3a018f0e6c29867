"""Tests that kill, pause and restart real nodes and holders."""

import time

import pytest

import leaderlease
from leaderlease.client.core.session import HELLO_TIMEOUT_MS
from leaderlease.node.connections.server import SILENCE_MAX_S
from support.checkers.history import Kind
from support.checkers.terms import check_durability, check_fence
from support.fence import FencedResource
from support.processes import EXPIRES, Quorum, boot_ms
from support.waiting import PATIENCE_S, until

NOISE_S = 3.0
"""The slack added to time limits to allow for a busy machine."""


@pytest.mark.slow
def test_holder_keeps_lease_and_term_when_nodes_are_killed_one_at_a_time(quorum: Quorum) -> None:
    holder = quorum.hold("crash/nodes")
    term = holder.wait(Kind.BELIEVE).term
    for node in quorum.nodes:
        node.kill()
        holder.check_kept()
        quorum.start(node)
    assert quorum.verify("crash/nodes", term)


def test_killed_holder_is_replaced_only_after_its_lease_expires(quorum: Quorum) -> None:
    alice = quorum.hold("crash/holder", *EXPIRES)
    term = alice.wait(Kind.BELIEVE).term
    bob = quorum.hold("crash/holder", at=1)
    until("bob waits", lambda: quorum.nodes[1].get("/v1/leases/crash/holder")[1]["candidates"])
    alice.kill()
    assert bob.wait(Kind.BELIEVE).term == term + 1
    assert not quorum.verify("crash/holder", term)


def test_paused_holder_detects_that_its_lease_has_expired_when_it_resumes(quorum: Quorum) -> None:
    """The holder detects the loss without receiving any message.

    Its old term is rejected both by ``verify`` and by a resource that checks fencing tokens.
    """
    resource = FencedResource(quorum.folder / "stopped.writes.jsonl", "crash/stopped")
    alice = quorum.hold("crash/stopped", *EXPIRES)
    first = alice.wait(Kind.BELIEVE)
    bob = quorum.hold("crash/stopped", at=1)
    alice.pause()
    second = bob.wait(Kind.BELIEVE)
    assert resource.put(second.nonce, second.term)
    on_ms = boot_ms()
    alice.go_on()
    woke = alice.wait(Kind.WOKE, on_ms)
    assert woke.nonce == first.nonce
    assert woke.until_ms == woke.at_ms
    alice.wait(Kind.UNBELIEVE, on_ms)
    assert not {Kind.BELIEVE, Kind.RENEWED} & alice.kinds(on_ms)
    assert not quorum.verify("crash/stopped", first.term)
    assert quorum.verify("crash/stopped", second.term)
    assert not resource.put(first.nonce, first.term)
    check_fence(quorum.history())


@pytest.mark.slow
def test_unresponsive_candidate_is_removed_from_queue_and_can_rejoin(quorum: Quorum) -> None:
    """The candidate's connection stays open but silent, as it would after a power loss."""
    alice = quorum.hold("crash/silent")
    alice.wait(Kind.BELIEVE)
    bob = quorum.hold("crash/silent", at=1)

    def candidates() -> int:
        return sum(len(node.get("/v1/leases/crash/silent")[1]["candidates"]) for node in quorum.nodes)

    until("bob waits", candidates)
    bob.pause()
    until("bob is forgotten", lambda: not candidates(), SILENCE_MAX_S + PATIENCE_S)
    bob.go_on()
    until("bob waits again", candidates)
    alice.check_kept()
    alice.kill()
    bob.wait(Kind.BELIEVE)


def test_terms_and_permanent_locks_survive_killing_all_nodes(quorum: Quorum) -> None:
    lock = quorum.hold("crash/lock", "--duration", "never")
    kept = lock.wait(Kind.BELIEVE)
    timed = quorum.hold("crash/timed", *EXPIRES, at=1)
    before = timed.wait(Kind.BELIEVE)
    for node in quorum.nodes:
        node.kill()
    timed.wait(Kind.UNBELIEVE)
    check_durability(quorum.history(), [node.terms() for node in quorum.nodes])
    quorum.start()
    assert timed.wait(Kind.BELIEVE, before.at_ms + 1).term > before.term
    assert quorum.verify("crash/lock", kept.term)
    denied = quorum.ask(lambda client: client.try_acquire("crash/lock", "mallory"))
    assert isinstance(denied, leaderlease.Denied)
    assert denied.holder is not None
    assert denied.holder.nonce == kept.nonce
    assert Kind.UNBELIEVE not in lock.kinds()


@pytest.mark.slow
def test_holder_keeps_lease_during_rolling_restart(quorum: Quorum) -> None:
    """Each node is stopped with SIGTERM and restarted before the next one is stopped."""
    holder = quorum.hold("crash/rolling")
    term = holder.wait(Kind.BELIEVE).term
    for node in quorum.nodes:
        assert node.stop() == 0
        quorum.start(node)
        holder.check_kept()
    assert quorum.verify("crash/rolling", term)


@pytest.mark.slow
def test_holder_switches_nodes_and_keeps_term_when_its_node_shuts_down(quorum: Quorum) -> None:
    holder = quorum.hold("crash/leaving", at=2)
    term = holder.wait(Kind.BELIEVE).term
    assert quorum.serving(holder) is quorum.nodes[2]
    assert quorum.nodes[2].stop() == 0
    holder.check_kept()
    assert quorum.serving(holder) is not quorum.nodes[2]
    assert quorum.verify("crash/leaving", term)


@pytest.mark.slow
def test_paused_node_delays_clients_by_only_one_timeout(quorum: Quorum) -> None:
    """The node hangs with its connections open.

    The holder switches to another node before its lease expires, and a new client waits for one handshake timeout.
    """
    holder = quorum.hold("crash/hung")
    holder.wait(Kind.BELIEVE)
    assert quorum.serving(holder) is quorum.nodes[0]
    quorum.nodes[0].pause()
    began_s = time.monotonic()
    granted = quorum.ask(lambda client: client.try_acquire("crash/newcomer", "bob"), 0)
    assert granted
    assert time.monotonic() - began_s < HELLO_TIMEOUT_MS / 1000 + NOISE_S
    holder.check_kept()
    assert quorum.serving(holder) is not quorum.nodes[0]
