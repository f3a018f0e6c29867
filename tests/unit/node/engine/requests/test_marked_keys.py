"""A node lets an operator replace only the token keys of its own cluster, or those that it names."""

import json

import pytest

from leaderlease.errors import CauseCode
from leaderlease.node.engine.requests.auth import KEYS_KEY
from leaderlease.paxos.messages import Peeked
from leaderlease.wire import session as wire
from support.nodes import JWKS, Cluster, of_kind


def request(kids: str, mark: str = "", replaces: tuple[str, ...] | None = ()) -> wire.KeysRequest:
    """Return a request with one key for each letter."""
    keys = [{**json.loads(JWKS)["keys"][0], "kid": kid} for kid in kids]
    return wire.KeysRequest(1, "issuer", "audience", json.dumps({"keys": keys}).encode(), mark, replaces)


def stored(cluster: Cluster) -> tuple[str, str]:
    keys = json.loads(cluster[1].driver.acceptor.registers[KEYS_KEY].value.body)
    return "".join(key["kid"] for key in keys["jwks"]["keys"]), keys.get("source_cluster", "")


@pytest.mark.parametrize(
    ("first", "second", "after", "is_refused"),
    [
        pytest.param(request("a", "east"), request("b", "east"), ("b", "east"), False, id="rotation"),
        pytest.param(request("a", "east"), request("ab", "west"), ("a", "east"), True, id="another cluster"),
        pytest.param(request("a", "east"), request("b", ""), ("a", "east"), True, id="unknown cluster"),
        pytest.param(request("a", "east"), request("a", "west"), ("a", "east"), False, id="equal keys"),
        pytest.param(request("a", "east"), request("b", "west", ("east",)), ("b", "west"), False, id="takeover"),
        pytest.param(request("a", "east"), request("b", "west", ("",)), ("a", "east"), True, id="own nodes"),
        pytest.param(request("a", "east"), request("b", "", None), ("b", ""), False, id="administrator"),
        pytest.param(request("a"), request("ab", "east"), ("ab", "east"), False, id="adoption"),
        pytest.param(request("ab"), request("a", "east"), ("ab", ""), True, id="joined keys"),
        pytest.param(request("ab"), request("c", "east", ("",)), ("c", "east"), False, id="takeover of unmarked"),
    ],
)
def test_keys_are_replaced_only_by_their_owner(
    first: wire.KeysRequest, second: wire.KeysRequest, after: tuple[str, str], is_refused: bool
) -> None:
    cluster = Cluster()
    clients = [cluster[1].client(), cluster[2].client()]
    for client, message in zip(clients, (first, second), strict=True):
        client.tell(message)
        cluster.run(1_000)
    assert stored(cluster) == after
    refusals = [(one.cause, one.field) for one in clients[1].got(wire.Failed)]
    assert refusals == ([(CauseCode.OTHER_CLUSTER, first.source_cluster)] if is_refused else [])


def test_keys_of_another_cluster_that_arrive_during_the_check_are_kept() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Peeked)
    late = cluster[2].client()
    late.tell(request("b", "west"))
    cluster.run()
    cluster.holds = of_kind()
    cluster[1].client().tell(request("a", "east"))
    cluster.run()
    assert stored(cluster) == ("a", "east")
    cluster.let_through()
    cluster.run(2_000)
    assert (stored(cluster), late.got(wire.Done)) == (("a", "east"), [])
