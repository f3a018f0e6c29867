"""When two of three nodes fail, exactly one of two operator replicas reports the outage."""

import re
import time
from collections import Counter
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import connect
from support.apiserver import ApiServer
from support.mirror import GROUP, SERVICE, World, declared, serving, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.waiting import until

QUORUM = "majority"
LEASES = ("billing", "orders", "mail")
NO_MAJORITY = ("False", "NoMajority")
OBJECT = re.compile(r"/(leaderleases|leaderquorums|pods|events|endpointslices|services|leases)(/[^/?]+)?")

CLAIMS = "the annotation that names the reporter"
NAMESPACE = re.compile(r"/namespaces/([^/?]+)/")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def written(api: ApiServer, replicas: list[Replica], since: int, namespace: str) -> Counter[str]:
    """Count the writes of all replicas by verb and object, including rejected writes.

    The namespaces of earlier tests are ignored, because a new replica may write to them again.
    """
    found: Counter[str] = Counter()
    for replica in replicas:
        for verb, path, _ in replica.writes(api, since):
            place, name = NAMESPACE.search(path), OBJECT.search(path)
            if place is None or place[1] in (namespace, "default"):
                is_claim = name is not None and name[1] == "leaderquorums" and "/status" not in path
                found[CLAIMS if is_claim else f"{verb} {name[0] if name else path}"] += 1
    return found


def test_loss_of_majority_is_reported_exactly_once(api: ApiServer, namespace: str, tmp_path: Path) -> None:
    """Each LeaderLease, the LeaderQuorum and the pod are patched once, and one Event is posted."""
    world = World(api, namespace, QUORUM)
    quorum = f"{GROUP}/leaderquorums/{QUORUM}"
    replicas: list[Replica] = []
    nodes = Quorum(tmp_path / "quorum", auto_declare=False)
    with serving(nodes, api, QUORUM):
        try:
            for _ in range(2):
                start(api, replicas, tmp_path, quorum=QUORUM)
            until("one of them writes", lambda: any(one.is_active for one in replicas))
            uid = world.pod("billing-0", "10.0.0.10")
            for name in LEASES:
                world.apply(name, leaderService={**SERVICE, "name": f"{name}-leader"})
            until("declared", lambda: all(declared(world, name) for name in LEASES))
            with connect(nodes.endpoints, pod_uid=uid) as client:
                for name in LEASES:
                    client.acquire(f"{namespace}/{name}", "billing-0")
                until("ready", lambda: ready(world) == {("True", "LeaderElected")})
                until("its role", lambda: world.role("billing-0") == "leader")
                since, began = api.audit_end(), time.monotonic()
                for node in nodes.nodes[:2]:
                    node.kill()
                until("told", lambda: ready(world) == {NO_MAJORITY})
                until("no role", lambda: world.role("billing-0") == "unknown")
                until("and of the quorum", lambda: condition(api.get(quorum), "Available") == NO_MAJORITY)
                print(f"told after {time.monotonic() - began:.1f} s")
                assert world.addresses() == ["10.0.0.10"], "the last holder may still be leading"
                assert [one.http("/readyz") for one in replicas] == ["ok\n"] * 2, "new pods need their webhook"
                until("both have nothing left to do", lambda: all(is_idle(one) for one in replicas))
                assert sum(reports(one) for one in replicas) == 1
                found = written(api, replicas, since, namespace)
            print(sum(found.values()), dict(found))
            assert found.pop(CLAIMS) >= 2, "a claim, and the name of the reporter"
            once = [*(f"/leaderleases/{name}" for name in LEASES), f"/leaderquorums/{QUORUM}", "/pods/billing-0"]
            assert found == {"create /events": 1, **{f"patch {name}": 1 for name in once}}
            for node in nodes.nodes[:2]:
                nodes.launch(node)
            nodes.wait_ready()
            until("available again", lambda: condition(api.get(quorum), "Available")[0] == "True")
            until("a role again", lambda: world.role("billing-0") in ("standby", "leader"))
        finally:
            for replica in replicas:
                replica.stop()


def ready(world: World) -> set[tuple[str, str]]:
    """Return the distinct Ready conditions of the leases."""
    return {condition(world.lease(name), "Ready") for name in LEASES}


def is_idle(replica: Replica) -> bool:
    """Return whether the replica's reconcile queue is empty."""
    return "leaderlease_reconcile_queue_depth 0.0" in replica.http("/metrics")


def reports(replica: Replica) -> bool:
    """Return whether this replica reports the outage."""
    return "reports that the quorum is unavailable" in replica.http("/readyz?verbose")
