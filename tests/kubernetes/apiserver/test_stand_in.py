"""A standby routes traffic to a new leader while the active replica is silent, and at no other time."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import Client
from leaderlease.client.blocking.lease import Lease
from support.apiserver import ApiServer
from support.mirror import QUORUM, SERVICE, World, declared, holder, start
from support.operators import Replica
from support.processes import Quorum
from support.relay import Relay
from support.waiting import until

OWN = "leaderlease-system/operator"
OLD, NEW = "10.0.0.10", "10.0.0.11"
LOOKS = 5
"""A standby looks at most once a second, so this takes longer than the time that counts as silence."""


class Scene:
    """A lease whose holder has the traffic, and an active replica that reaches the nodes through a relay."""

    def __init__(self, world: World, client: Client, relay: Relay, replicas: list[Replica], home: Path) -> None:
        self.world, self.client, self.relay, self._replicas, self._home = world, client, relay, replicas, home
        self.active = self.start_replica("--quorum", f"{QUORUM}={','.join(relay.endpoints)}")
        until("it is active", lambda: self.active.is_active)
        world.pod("billing-0", OLD)
        world.pod("billing-1", NEW)
        world.apply(leaderService=SERVICE)
        until("declared", lambda: declared(world))
        self.held = client.acquire(f"{world.namespace}/billing", "billing-0")
        until("it is reported", lambda: holder(world) == "billing-0")

    def start_replica(self, *options: str) -> Replica:
        return start(self.world.api, self._replicas, self._home, "--watch-namespace", self.world.namespace, *options)

    def replace_active(self) -> Lease:
        """Stop the active replica, and hold its lease instead, without ever writing. No standby can take over."""
        self.active.stop()
        self.client.declare(OWN, duration="10m", source="")
        return self.client.acquire(OWN, "another replica")

    def change_holder(self) -> None:
        self.held.release()
        self.held = self.client.acquire(self.held.name, "billing-1")

    def routing(self) -> tuple[list[str], str, str]:
        return self.world.addresses(), self.world.role("billing-0"), self.world.role("billing-1")


@pytest.fixture
def scene(world: World, client: Client, quorum: Quorum, replicas: list[Replica], tmp_path: Path) -> Iterator[Scene]:
    with ExitStack() as stack:
        stack.callback(client.withdraw, OWN)
        made = Scene(world, client, stack.enter_context(Relay(quorum.endpoints)), replicas, tmp_path)
        yield made
        made.held.release()
        for replica in replicas:
            replica.stop()


def test_standby_routes_traffic_only_once_the_active_replica_is_silent(scene: Scene, api: ApiServer) -> None:
    active = scene.replace_active()
    try:
        standby = scene.start_replica()
        scene.change_holder()
        until("it has looked", lambda: standby.count("leaderlease_reconcile_total", "not_leading") >= LOOKS)
        assert standby.writes(api) == []

        scene.client.let_expire(active)
        until("traffic has followed", lambda: scene.routing() == ([NEW], "standby", "leader"))
        assert not standby.is_active
        assert {path.split("/")[-2] for _, path, _ in standby.writes(api)} == {"endpointslices", "pods"}
        assert holder(scene.world) == "billing-0"
        assert standby.output.count("this standby routes traffic") == 1
    finally:
        scene.client.release_for(OWN, active.nonce)
    until("the status follows the takeover", lambda: holder(scene.world) == "billing-1")


@pytest.mark.slow
def test_active_replica_that_is_cut_off_does_not_route_traffic_back(scene: Scene, api: ApiServer) -> None:
    standby = scene.start_replica()
    since = api.audit_end()
    scene.relay.cut()
    scene.change_holder()
    until("the standby has taken over", lambda: standby.is_active and holder(scene.world) == "billing-1")
    assert scene.routing() == ([NEW], "standby", "leader")
    assert [path for _, path, _ in scene.active.writes(api, since) if f"/{scene.world.namespace}/" in path] == []
