"""The operator declares leases and reports their holders while its first node is frozen or cut off."""

from pathlib import Path

import pytest

from leaderlease import blocking
from support.apiserver import ApiServer
from support.bad_node import CUT_OFF, FROZEN, breakable
from support.mirror import World, announce, declared, holder, start
from support.operators import Replica, condition
from support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("fault", [FROZEN, CUT_OFF])
def test_operator_uses_the_majority(api: ApiServer, namespace: str, tmp_path: Path, fault: str) -> None:
    world = World(api, namespace, fault)
    name = f"{namespace}/billing"
    replicas: list[Replica] = []
    with (
        breakable(tmp_path / "quorum") as bad,
        blocking.connect(bad.quorum.endpoints[1:], timeout=PATIENCE_S) as client,
    ):
        announce(bad.quorum, api, fault)
        try:
            start(api, replicas, tmp_path, "--watch-namespace", namespace, quorum=fault)
            world.apply()
            until("the lease is declared", lambda: declared(world))
            lease = client.acquire(name, "alice")
            until("the status names the holder", lambda: holder(world) == "alice")
            with bad.failing(fault):
                lease.release()
                client.acquire(name, "bob")
                world.apply("orders")
                until("the status names the next holder", lambda: holder(world) == "bob")
                until("another lease is declared", lambda: declared(world, "orders"))
                until("the lease is ready", lambda: condition(world.lease(), "Ready") == ("True", "LeaderElected"))
                assert client.declaration(f"{namespace}/orders").generation == 1
        finally:
            for replica in replicas:
                replica.stop()
