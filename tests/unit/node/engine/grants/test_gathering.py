"""Tests for gathering keepalives that were sent early (``node/engine/grants/renewals.py``)."""

import pytest

from leaderlease.node.engine.grants.renewals import GATHER_MS, GATHER_SESSIONS_MIN
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Renew
from leaderlease.wire.session import KeepAlive, KeptAlive
from support.nodes import Client, Cluster, answers, of_kind
from support.traffic import Traffic


def _holders(cluster: Cluster, count: int) -> list[Client]:
    clients = [cluster[1].client() for _ in range(count)]
    for number, client in enumerate(clients):
        client.acquire(Holder("holder", "", f"{number:032x}"), name=f"shop/lease-{number}")
        cluster.run()
    return clients


def _renews(cluster: Cluster) -> Traffic:
    return Traffic(cluster, of_kind(Renew, source="1", target="2"))


@pytest.mark.parametrize(("first_ms", "second_ms", "sent_ms"), [(20, 20, 20), (20, 3, 8), (9, 20, 9), (20, 0, 5)])
def test_keepalives_share_one_renew_when_the_first_of_them_is_due(first_ms: int, second_ms: int, sent_ms: int) -> None:
    cluster = Cluster()
    first, second = _holders(cluster, 2)
    renews = _renews(cluster)
    first.tell(KeepAlive(2, early_ms=first_ms))
    cluster.run(5)
    second.tell(KeepAlive(2, early_ms=second_ms))
    cluster.run(100)
    assert renews.times_ms == [sent_ms]
    assert answers(first) == answers(second) == [(2, 1, ())]


@pytest.mark.parametrize(("early_ms", "waits_ms"), [(-5, 0), (0, 0), (7, 7), (60_000, GATHER_MS)])
def test_each_keepalive_waits_only_as_long_as_it_was_early(early_ms: int, waits_ms: int) -> None:
    cluster = Cluster()
    (holder,) = _holders(cluster, 1)
    renews = _renews(cluster)
    for seq in (2, 3):
        holder.tell(KeepAlive(seq, early_ms=early_ms))
        cluster.run(100)
    assert renews.times_ms == [waits_ms, 100 + waits_ms]


def test_keepalive_that_is_wanted_at_once_does_not_overtake_an_early_one() -> None:
    cluster = Cluster()
    (holder,) = _holders(cluster, 1)
    holder.tell(KeepAlive(2, early_ms=GATHER_MS))
    holder.tell(KeepAlive(3))
    cluster.run()
    assert answers(holder) == [(2, 1, ()), (3, 1, ())]


def test_keepalive_of_a_standby_is_answered_at_once_and_does_not_end_the_gathering() -> None:
    cluster = Cluster()
    (holder,), standby = _holders(cluster, 1), cluster[1].client()
    holder.tell(KeepAlive(2, early_ms=GATHER_MS))
    standby.keepalive()
    cluster.run()
    assert (len(answers(standby)), len(answers(holder))) == (1, 0)


@pytest.mark.parametrize(("sessions", "asked_ms"), [(GATHER_SESSIONS_MIN - 1, 0), (GATHER_SESSIONS_MIN, GATHER_MS)])
def test_only_a_node_with_many_sessions_asks_its_holders_to_send_early(sessions: int, asked_ms: int) -> None:
    cluster = Cluster()
    (holder,) = _holders(cluster, 1)
    standby, *_ = [cluster[1].client() for _ in range(sessions - 1)]
    holder.keepalive()
    standby.keepalive()
    cluster.run()
    assert [client.got(KeptAlive)[-1].gather_ms for client in (holder, standby)] == [asked_ms, 0]
