"""Tests in which a node abandons an attempt and the same candidate acquires the lease through another node (S5).

Another process can resume the nonce of a cancelled request. A client may also have switched nodes by the time its old
request is rejected because the lease declaration has changed.
"""

import pytest

from leaderlease.paxos.messages import Accept, Accepted, Chosen, Renew
from leaderlease.wire.session import CancelRequest, Granted, KeptAlive, Lost, Spec
from support.core import ALICE, BOB
from support.nodes import KEY, Cluster, declare, holding, of_kind


@pytest.mark.parametrize("duration_ms", [10_000, None], ids=["ends", "never"])
@pytest.mark.parametrize("cause", ["cancelled", "paused"])
@pytest.mark.parametrize("late", [(Accepted,), (Accepted, Chosen), (Accepted, Accept, Chosen)], ids=len)
@pytest.mark.parametrize("is_early", [True, False], ids=["before", "after"])
def test_s5_abandoning_a_request_does_not_release_a_lease_that_another_node_granted(
    duration_ms: int | None, cause: str, late: tuple[type, ...], is_early: bool
) -> None:
    """Node 3 abandons its attempt before or after node 2 grants the lease, then learns that its own ballot won."""
    cluster = Cluster()
    declare(cluster, Spec(duration_ms))
    first, second, bob = cluster[3].client("alice"), cluster[2].client("alice, moved"), cluster[1].client("bob")
    cluster.holds = lambda source, target, message: target == "3" and isinstance(message, late) and message.key == KEY
    request = first.acquire(ALICE, duration_ms=duration_ms)
    cluster.run()

    def give_up() -> None:
        if cause == "cancelled":
            first.tell(CancelRequest(request))
        else:
            declare(cluster, Spec(duration_ms, mode="Paused"))
            declare(cluster, Spec(duration_ms))

    if is_early:
        give_up()
    second.acquire(ALICE, duration_ms=duration_ms)
    cluster.run()
    assert second.got(Granted)
    if not is_early:
        give_up()
    cluster.let_through()
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run(2_000)
    assert not bob.got(Granted)
    assert not second.got(Lost)


@pytest.mark.parametrize("duration_ms", [1_000, None], ids=["ends", "never"])
def test_s5_lease_becomes_free_if_the_winning_candidate_has_canceled_its_request(duration_ms: int | None) -> None:
    """The candidate cancels its request and never retries. A timed lease expires, and a permanent lock is revoked."""
    cluster = Cluster()
    alice, bob = cluster[1].client("alice"), cluster[2].client("bob")
    cluster.holds = of_kind(Accepted)
    request = alice.acquire(ALICE, duration_ms=duration_ms)
    cluster.run()
    alice.tell(CancelRequest(request))
    cluster.let_through()
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run(1_100)
    assert not alice.got(Granted)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_s5_holder_keeps_its_permanent_lock_if_it_disconnects_while_switching_nodes() -> None:
    """The holder still relies on the lock, which it acquired before it started switching to node 2."""
    cluster = Cluster()
    holding(cluster, duration_ms=None).cut()
    moved, bob = cluster[2].client("alice, moved"), cluster[3].client("bob")
    cluster.holds = of_kind(Renew)
    moved.acquire(ALICE, duration_ms=None, held_term=1)
    cluster.run()
    moved.cut()
    cluster.run()
    cluster.let_through()
    bob.acquire(BOB, duration_ms=None)
    cluster.run(2_000)
    assert not bob.got(Granted)


@pytest.mark.parametrize("cause", ["cancelled", "paused"])
def test_s5_late_keepalive_does_not_elect_a_candidate_that_is_no_longer_eligible(cause: str) -> None:
    """After phase 1, the node waits for a keepalive from the candidate.

    The keepalive arrives only after the candidate has cancelled its request or elections have been paused.
    """
    cluster = Cluster()
    declare(cluster, Spec(60_000))
    alice, bob = holding(cluster), cluster[1].client("bob")
    request = bob.acquire(BOB)
    bob.answers_probes = False
    cluster.run(2_000)
    alice.release(ALICE)
    cluster.run(20)
    assert bob.got(KeptAlive)[-1].asks
    if cause == "cancelled":
        bob.tell(CancelRequest(request, is_final=True))
    else:
        declare(cluster, Spec(60_000, mode="Paused"))
    bob.keepalive()
    cluster.run(1_000)
    assert not bob.got(Granted)
    assert not cluster[1].is_live()
