"""Operator replicas that cannot reach any node: only one replica writes, and only real outages are reported."""

import contextlib
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import connect
from support.apiproxy import ApiProxy
from support.apiserver import ApiServer
from support.mirror import GROUP, World, declared, serving, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.program import free_ports
from support.relay import Relay
from support.waiting import until

QUORUM = "blind"
PATH = f"{GROUP}/leaderquorums/{QUORUM}"
ELECTED = ("True", "LeaderElected")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Scene:
    """A held lease, and replicas that each reach the nodes through a relay."""

    def __init__(self, api: ApiServer, world: World, nodes: Quorum) -> None:
        self.api = api
        self.world = world
        self.nodes = nodes
        self.replicas: list[Replica] = []
        self.relays: dict[Replica, Relay] = {}
        self.since = 0

    def annotation(self) -> str:
        """Return the LeaderQuorum annotation through which replicas agree on who reports an outage, or "" if unset."""
        annotations = self.api.get(PATH)["metadata"].get("annotations") or {}
        return str(annotations.get("reporter.leaderlease.dev/leaderlease-system", ""))

    def writes(self, *replicas: Replica) -> Counter[str]:
        """Count the successful writes to this test's objects, by API path.

        Writes to the LeaderQuorum's reporter annotation are counted under the key ``claim``.
        """
        paths = [
            path.partition("?")[0]
            for one in replicas or self.replicas
            for _, path, code in one.writes(self.api, self.since)
            if code < 300
        ]
        places = (PATH, f"/namespaces/{self.world.namespace}/", "/namespaces/default/")
        return Counter("claim" if path == PATH else path for path in paths if any(one in path for one in places))

    def reporters(self) -> list[Replica]:
        """Return the replicas that report an outage."""
        return [one for one in self.replicas if "reports that the quorum" in one.http("/readyz?verbose")]

    def wait_rejected(self, replica: Replica, claims: int) -> None:
        """Wait until the replica has asked ``claims`` times to report an outage and its last request is rejected."""
        until("it has claimed", lambda: self.writes(replica)["claim"] >= claims, poll_s=0.5)
        until("the claim was rejected", lambda: not self.annotation())


@contextlib.contextmanager
def staged(api: ApiServer, namespace: str, home: Path, replicas: int) -> Iterator[Scene]:
    """Start a quorum, operator replicas and a lease holder. The first replica is active and has no pending writes."""
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(serving(Quorum(home / "quorum", auto_declare=False), api, QUORUM))
        scene = Scene(api, World(api, namespace, QUORUM), nodes)
        for _ in range(replicas):
            relay = stack.enter_context(Relay(nodes.endpoints))
            options = ("--quorum", f"{QUORUM}={','.join(relay.endpoints)}", "--watch-namespace", namespace)
            replica = start(api, scene.replicas, home, *options, quorum=QUORUM)
            stack.callback(replica.stop)
            scene.relays[replica] = relay
            until("the first replica is active", lambda: scene.replicas[0].is_active)
            until("it is connected", lambda: "quorum: connected" in replica.http("/readyz?verbose"))  # noqa: B023
        uid = scene.world.pod("billing-0", "10.0.0.10")
        scene.world.apply(leaseDuration="10m")
        until("declared", lambda: declared(scene.world))
        client = stack.enter_context(connect(nodes.endpoints, pod_uid=uid, timeout=1.0))
        client.acquire(f"{namespace}/billing", "billing-0", timeout=60)
        until("ready", lambda: condition(scene.world.lease(), "Ready") == ELECTED)
        until("all members are known", lambda: (api.get(PATH).get("status") or {}).get("summary") == "3/3")
        scene.since = api.audit_end()
        yield scene


@pytest.mark.parametrize(
    ("replicas", "blind", "claims"),
    [
        pytest.param(2, [1], 2, id="the standby"),
        pytest.param(2, [0], 2, id="the active replica"),
        pytest.param(3, [0, 2], 4, id="two of three, for a long time"),
    ],
)
def test_partitioned_operator_replica_does_not_report_a_quorum_outage(
    api: ApiServer, namespace: str, tmp_path: Path, replicas: int, blind: list[int], claims: int
) -> None:
    with staged(api, namespace, tmp_path, replicas) as scene:
        cut = [scene.replicas[index] for index in blind]
        for one in cut:
            scene.relays[one].cut()
        for one in cut:
            scene.wait_rejected(one, claims)
        for one in cut:
            scene.relays[one].mend()
        # The partitioned replica takes over immediately, while its view of the quorum still shows an outage.
        for one in scene.replicas:
            if one not in cut:
                one.stop()
        until("a replica is active again", lambda: any(one.is_active for one in cut))
        scene.world.apply("other")
        until("it works", lambda: declared(scene.world, "other"))
        found = scene.writes()
        print(dict(found))
        assert [path for path in found if path != "claim" and "/other" not in path] == []
        assert condition(scene.world.lease(), "Ready") == ELECTED


def test_another_operator_replica_reports_the_outage_when_the_reporting_replica_dies(
    api: ApiServer, namespace: str, tmp_path: Path
) -> None:
    with staged(api, namespace, tmp_path, 3) as scene:
        began = time.monotonic()
        for node in scene.nodes.nodes[:2]:
            node.kill()
        until("reported", lambda: condition(scene.world.lease(), "Ready") == ("False", "NoMajority"))
        print(f"reported after {time.monotonic() - began:.1f} s")
        (first,) = scene.reporters()
        others = [one for one in scene.replicas if one is not first]
        until("the others have claimed", lambda: all(scene.writes(one)["claim"] for one in others), poll_s=0.5)
        assert scene.writes(*others).keys() == {"claim"}
        first.kill()
        began = time.monotonic()
        scene.nodes.nodes[2].kill()
        until("reported again", lambda: condition(scene.world.lease(), "Ready") == ("False", "Unreachable"))
        print(f"taken over after {time.monotonic() - began:.1f} s")
        assert len(scene.reporters()) == 1
        scene.nodes.launch_all()
        until("available", lambda: condition(api.get(PATH), "Available")[0] == "True")
        until("the annotation is removed", lambda: not scene.annotation())
        print(dict(scene.writes()))


@pytest.mark.parametrize("has_object", [True, False], ids=["the annotation is refused", "there is no LeaderQuorum"])
def test_operator_reports_an_outage_even_if_it_cannot_annotate_the_leaderquorum(
    api: ApiServer, namespace: str, tmp_path: Path, has_object: bool
) -> None:
    world, endpoint = World(api, namespace, namespace), f"127.0.0.1:{free_ports(1)[0]}"
    world.apply()
    if has_object:
        body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "metadata": {"name": namespace}}
        api.apply({**body, "spec": {"endpoints": [endpoint]}}, f"{GROUP}/leaderquorums")
    with contextlib.ExitStack() as stack:
        proxy = ApiProxy(api, tmp_path / "proxy", "blind")
        stack.callback(proxy.stop)
        claims = f"/leaderquorums/{namespace}"
        refusal = proxy.refuse(100, 403, lambda method, path: path.partition("?")[0].endswith(claims))
        options = ("--quorum", f"{namespace}={endpoint}", "--watch-namespace", namespace)
        stack.callback(start(api, [], tmp_path, *options, quorum=namespace, kubeconfig=proxy.kubeconfig).stop)
        until("reported", lambda: condition(world.lease(), "Ready") == ("False", "Unreachable"))
        assert (refusal.left < 100) is has_object
