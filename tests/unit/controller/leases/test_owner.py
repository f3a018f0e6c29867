"""Tests for Service ownership when several LeaderLeases request the same Service, using a fake API server."""

from typing import Any, cast

import pytest

from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.resource import (
    API_VERSION,
    ENDPOINT_SLICE,
    LABEL_LEASE,
    LEADER_LEASE,
    SERVICE,
    Json,
    Kind,
)
from leaderlease.controller.leases.observe import Observer
from leaderlease.controller.leases.observed import Foreign, Observed
from support.controller import Listener, RecordingQueue
from support.observations import SERVICE_SPEC


class Store:
    """A fake API server and a cache. An object can exist on the server without being cached."""

    def __init__(self) -> None:
        self.queue = RecordingQueue()
        self.cache = Cache(self.queue, Listener())
        self.server: dict[tuple[str, str], Json] = {}
        self.is_reachable, self.returned_s = True, 0.0
        self._version = 0

    async def get(self, kind: Kind, namespace: str, name: str) -> Json | None:
        """A fake for ``Api.get``."""
        return self.server.get((kind.name, name))

    def put(self, kind: Kind, name: str, *, is_watched: bool = True, **content: Any) -> Json:
        """Create an object, or a newer version of it."""
        self._version += 1
        about = {"namespace": "shop", "name": name, "uid": f"uid-{name}", "resourceVersion": str(self._version)}
        body = {"metadata": {**about, **content.pop("metadata", {})}, "status": {}, "spec": {}, **content}
        self.server[kind.name, name] = body
        if is_watched:
            self.cache.put(kind, body)
        return body

    def lease(self, name: str, created: str, **options: Any) -> Json:
        """Create a LeaderLease that requests the shared Service name."""
        return self.put(
            LEADER_LEASE, name, metadata={"creationTimestamp": created}, spec={"leaderService": SERVICE_SPEC}, **options
        )

    def child(self, kind: Kind, name: str, owner: str, uid: str = "") -> Json:
        """Create an object that a LeaderLease owns."""
        reference = {"apiVersion": API_VERSION, "kind": "LeaderLease", "name": owner, "uid": uid or f"uid-{owner}"}
        return self.put(kind, name, metadata={"labels": {LABEL_LEASE: owner}, "ownerReferences": [reference]})

    async def observe(self, name: str) -> Observed:
        """Return the observed state that is the input to a lease's plan."""
        entry = self.cache.lease(("shop", name))
        assert entry is not None
        assert entry.spec is not None
        return await Observer(cast("Api", self), self.cache, {}).observe(("shop", name), entry, entry.spec, "")


@pytest.fixture
def store() -> Store:
    """Return a store with two LeaderLeases that request the same Service. ``orders`` is the older lease."""
    store = Store()
    store.lease("billing", "2026-01-02T00:00:00Z")
    store.lease("orders", "2026-01-01T00:00:00Z")
    return store


async def test_current_owner_keeps_service_even_if_older_lease_requests_it(store: Store) -> None:
    """The other LeaderLease must not treat the Service or its EndpointSlice as orphaned."""
    for kind, name in ((SERVICE, "billing-leader"), (ENDPOINT_SLICE, "billing-leader-leader")):
        store.child(kind, name, "billing")
    seen = await store.observe("orders")
    assert (seen.service, seen.endpoints, seen.strays) == (Foreign("billing"), Foreign("billing"), ())
    assert isinstance((await store.observe("billing")).service, dict)


async def test_service_is_not_treated_as_orphaned_when_its_owner_is_missing_from_the_cache(store: Store) -> None:
    store.lease("late", "2026-01-03T00:00:00Z", is_watched=False)
    store.child(SERVICE, "billing-leader", "late")
    seen = await store.observe("orders")
    assert (seen.service, seen.strays) == (Foreign("late"), ())


async def test_service_of_deleted_lease_is_marked_for_deletion(store: Store) -> None:
    """The Service is deleted even if a new LeaderLease has the same name as the deleted one."""
    for uid in ("uid-gone", "uid-of-an-earlier-orders"):
        left = store.child(SERVICE, "billing-leader", "gone" if uid == "uid-gone" else "orders", uid)
        seen = await store.observe("orders")
        assert (seen.service, seen.strays) == (Foreign(), ((SERVICE, left),))


async def test_oldest_lease_gets_unclaimed_service_name(store: Store) -> None:
    """Choosing by age prevents two concurrently reconciled leases from both creating the Service."""
    assert (await store.observe("orders")).service is None
    assert (await store.observe("billing")).service == Foreign("orders")


def test_lease_is_reconciled_when_the_service_name_it_needs_becomes_free(store: Store) -> None:
    store.child(SERVICE, "billing-leader", "orders")
    for kind, name in ((SERVICE, "billing-leader"), (LEADER_LEASE, "orders")):
        store.queue.take()
        store.cache.remove(kind, "shop", name, 1_000)
        assert ("shop", "billing") in dict(store.queue.take())


OURS = {LABEL_LEASE: "orders", "app.kubernetes.io/managed-by": "leaderlease"}
ANOTHER = {"kind": "Deployment", "name": "orders", "uid": "1"}


@pytest.mark.parametrize(
    ("labels", "owners", "is_adopted"),
    [
        (OURS, [], True),
        (OURS, [ANOTHER], True),
        (OURS, [{**ANOTHER, "controller": True}], False),
        ({**OURS, LABEL_LEASE: "billing"}, [], False),
        ({LABEL_LEASE: "orders"}, [], False),
    ],
    ids=["no owner", "another owner", "another controller", "another lease", "one label only"],
)
async def test_service_is_adopted_only_if_it_has_the_operator_labels_and_no_controller(
    store: Store, labels: Json, owners: list[Json], is_adopted: bool
) -> None:
    """An adopted object is deleted with its LeaderLease, so a user's own Service must never be adopted."""
    found = store.put(SERVICE, "billing-leader", metadata={"labels": labels, "ownerReferences": owners})
    seen = await store.observe("orders")
    assert (seen.service, seen.strays) == (found if is_adopted else Foreign(), ())


async def test_operator_does_not_claim_a_service_that_it_is_forbidden_to_read(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An object that cannot be read may have another owner."""

    async def refuse(*_: Any) -> None:
        raise ApiError(403, "forbidden")

    monkeypatch.setattr(store, "get", refuse)
    seen = await store.observe("orders")
    assert seen.service == Foreign(is_unread=True)
    assert {one.target.kind for one in seen.failures} == {"Service", "EndpointSlice", "Lease"}
