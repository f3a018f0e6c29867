"""Tests that the requests of a closed session do not act late, after their client has moved to another node (S5)."""

from typing import Any

import pytest

from leaderlease.paxos.messages import Accept, Peeked, Promise, Release, StepDown
from leaderlease.wire import session as wire
from support.core import ALICE
from support.nodes import JWKS, NAME, Cluster, declare, holding, of_kind
from support.traffic import Traffic

KEYS = wire.KeysRequest(1, issuer="issuer", audience="audience", jwks=JWKS)


@pytest.mark.parametrize("duration_ms", [60_000, None])
def test_s5_acquire_proposes_nothing_if_its_session_closes_during_phase_1(duration_ms: int | None) -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(duration_ms))
    cluster.holds = of_kind(Promise)
    client = cluster[1].client()
    client.acquire(ALICE)
    cluster.run()
    assert cluster.held
    client.cut()
    traffic = Traffic(cluster, of_kind(Accept, Release))
    cluster.let_through()
    cluster.run(2_000)
    assert (traffic.messages, cluster[1].holder()) == ([], "")


@pytest.mark.parametrize(
    "request_",
    [wire.StepDownRequest(1, NAME), wire.StepDownRequest(1, NAME, "bob"), wire.DeclareRequest(1, NAME, None), KEYS],
)
@pytest.mark.parametrize("closes", [False, True])
def test_s5_request_does_not_act_if_its_session_closes_during_its_read(request_: Any, closes: bool) -> None:
    cluster = Cluster()
    holding(cluster, member=2)
    cluster.holds = of_kind(Peeked)
    client = cluster[1].client()
    client.tell(request_)
    cluster.run()
    if closes:
        client.cut()
    traffic = Traffic(cluster, of_kind(Accept, StepDown))
    cluster.let_through()
    cluster.run(2_000)
    assert bool(traffic.messages) is not closes


def test_repeated_write_of_equal_keys_keeps_their_generation() -> None:
    cluster = Cluster()
    generations = []
    for member, request in enumerate((KEYS, KEYS, wire.KeysRequest(1, "issuer", "other", JWKS)), 1):
        client = cluster[member].client()
        client.tell(request)
        cluster.run(100)
        generations += [done.term for done in client.got(wire.Done)]
    assert generations == [1, 1, 2]
