"""The history and the Events of a LeaderLease tell how each term has ended.

The quorum has one node. With more, the operator leaves a node that is slow for a moment, and does not see what happens
during that move. So a test on several nodes must wait until the status shows a term, and cannot expect a reason for its
end.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import Client, connect
from support.apiserver import ApiServer
from support.mirror import QUORUM, World, declared, holder, serving, start
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory, api: ApiServer) -> Iterator[Quorum]:
    with serving(Quorum(tmp_path_factory.mktemp("quorum"), 1, auto_declare=False), api, QUORUM) as nodes:
        yield nodes


def told(world: World) -> list[tuple[int, str, str | None]]:
    """Return the term, the holder and the reason of each entry of the history."""
    return [(one["term"], one["holder"], one.get("reason")) for one in world.status()["history"]]


def test_release_is_recorded_even_if_the_term_was_short(world: World, operator: Replica, client: Client) -> None:
    name = f"{world.namespace}/billing"
    world.apply()
    until("declared", lambda: declared(world))
    client.acquire(name, "billing-0").release()
    with client.acquire(name, "billing-1"):
        until("billing-1 in the status", lambda: holder(world) == "billing-1")
        assert told(world) == [(2, "billing-1", None), (1, "billing-0", "Released")]
        assert world.reasons() == ["LeaderElected", "LeaderStepDown", "LeaderElected"]


def test_lease_expiry_is_recorded_in_the_history_and_as_an_event(
    world: World, operator: Replica, quorum: Quorum
) -> None:
    world.apply(leaseDuration="500ms", renewDeadline="300ms", retryPeriod="100ms")
    until("declared", lambda: declared(world))
    with connect(quorum.endpoints) as one:
        one.acquire(f"{world.namespace}/billing", "billing-0")
        until("billing-0 in the status", lambda: holder(world) == "billing-0")
    until("the end in the history", lambda: world.status()["history"][0].get("reason") == "Expired")
    assert not holder(world)
    assert world.reasons() == ["LeaderElected", "LeaderLost"]


def test_standby_replica_records_a_release_from_before_it_took_over(
    world: World, api: ApiServer, operator: Replica, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    start(api, replicas, tmp_path)
    world.apply()
    until("declared", lambda: declared(world))
    with client.acquire(f"{world.namespace}/billing", "billing-0"):
        until("billing-0 in the status", lambda: holder(world) == "billing-0")
        operator.kill()
    until("the end of the term in the status", lambda: not holder(world))
    assert told(world) == [(1, "billing-0", "Released")]
    assert world.reasons() == ["LeaderElected", "LeaderStepDown"]


def test_terms_that_no_operator_has_seen_are_counted_but_not_listed(
    world: World, api: ApiServer, operator: Replica, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    name = f"{world.namespace}/billing"
    world.apply()
    until("declared", lambda: declared(world))
    with client.acquire(name, "billing-0"):
        until("billing-0 in the status", lambda: holder(world) == "billing-0")
        operator.stop()
    client.acquire(name, "billing-1").release()
    with client.acquire(name, "billing-2"):
        start(api, replicas, tmp_path)
        until("billing-2 in the status", lambda: holder(world) == "billing-2")
        assert (world.status()["term"], world.status()["transitions"]) == (3, 3)
        assert told(world) == [(3, "billing-2", None), (1, "billing-0", "Unknown")]
        assert world.reasons() == ["LeaderElected", "LeaderTermEnded", "LeaderElected"]


@pytest.mark.slow
def test_elections_during_api_server_outage_appear_in_status_afterwards(
    world: World, api: ApiServer, operator: Replica, client: Client
) -> None:
    """After the outage, the operator must still detect the deletion of a LeaderLease."""
    name = f"{world.namespace}/billing"
    world.apply()
    until("declared", lambda: declared(world))
    client.acquire(name, "billing-0").release()
    until("term 1", lambda: world.status().get("term") == 1 and not holder(world))
    api.kill_api()
    try:
        for _ in range(3):
            client.acquire(name, "billing-1").release()
        held = client.acquire(name, "billing-2")
    finally:
        api.start_api()
    until("the latest term", lambda: world.status().get("term") == held.term)
    assert [one["term"] for one in world.status()["history"]] == [5, 4, 3, 2, 1]
    assert [one.get("reason") for one in world.status()["history"]] == [None, *["Released"] * 4]
    world.delete()
    until("withdrawn", lambda: name not in client.declared(name))
    assert operator.process.poll() is None
    held.release()
