"""Migration and rollback with a real API server, admission policy, operator and nodes (L20 to L24)."""

from collections.abc import Iterator

import pytest

from leaderlease.client.blocking.client import Client
from leaderlease.controller.kube.endpoint_names import ANNOTATION_SEALED_BY, FINALIZER_UNSEAL, LABEL_SEALED
from support.apiserver import ApiServer
from support.mirror import World, holder
from support.operators import Replica
from support.seals import Migrating, enforcing
from support.waiting import until

pytestmark = pytest.mark.apiserver


@pytest.fixture(scope="module", autouse=True)
def policy(api: ApiServer) -> Iterator[None]:
    """The chart's admission policies."""
    if api.version < (1, 30):
        pytest.skip("admission policies need Kubernetes 1.30")
    with enforcing(api):
        yield


@pytest.fixture
def app(world: World) -> Migrating:
    """A program whose election moves."""
    return Migrating(world)


def is_open(client: Client, app: Migrating) -> bool:
    """Return whether a majority reports the declaration open."""
    spec = client.declaration(app.name).spec
    return spec is not None and spec.replaces == app.replaces


def test_election_moves_to_the_quorum_and_back_after_the_leaderlease_is_deleted(
    api: ApiServer, app: Migrating, operator: Replica, client: Client
) -> None:
    world = app.world
    assert app.elect("old", labels={"team": "a"}, annotations={"note": "b"})
    app.apply(candidates={"podSelector": {"matchLabels": {"app": "billing"}}})
    app.wait_for("ApiServerElects")
    assert (app.condition("Ready"), app.condition("LeaderElected")[0]) == (("True", "ApiServerElects"), "Unknown")

    app.start_pod("new-1")
    app.wait_for("WaitingForHolder")
    assert "'old' holds" in app.message()
    assert (app.is_sealed, is_open(client, app), app.finalizers) == (False, False, [])

    assert app.elect("")
    app.wait_for("QuorumElects")
    assert is_open(client, app)
    assert not app.elect("old")
    metadata = app.lease()["metadata"]
    assert metadata["labels"] == {"team": "a", LABEL_SEALED: metadata["labels"][LABEL_SEALED]}
    assert metadata["annotations"] == {"note": "b", ANNOTATION_SEALED_BY: app.name}
    assert app.finalizers == [FINALIZER_UNSEAL]

    since = len(api.audit())
    lease = client.acquire(app.name, "new-1")
    until("the status shows the leader", lambda: holder(world) == "new-1")
    world.delete()
    uid = app.start_pod("new-2")
    until("a deleted LeaderLease admits a new pod", lambda: uid in client.declared()[app.name].pods)
    assert is_open(client, app)
    assert [one for one in operator.writes(api, since) if "/leases" in one[1]] == []
    assert world.mirror() == {}

    app.delete_pod("new-1")
    app.delete_pod("new-2")
    app.wait_for("Unsealing")
    until("the declaration is closed", lambda: not is_open(client, app))
    assert not app.elect("old")

    lease.release()
    until("the LeaderLease is gone", lambda: not world.lease())
    assert app.elect("old")
    assert (app.lease()["metadata"]["labels"], app.lease()["metadata"]["annotations"]) == ({"team": "a"}, {"note": "b"})
    until("the declaration is withdrawn", lambda: client.declaration(app.name).spec is None)
    assert [one for one in world.reasons() if not one.startswith("Leader")] == ["Sealed", "Opened", "Unsealed"]
    assert world.reasons().count("LeaderElected") == 1
