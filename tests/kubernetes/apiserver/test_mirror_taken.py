"""The operator leaves a Lease to a program that elects on it, and any child's name to whoever takes it first."""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.client.blocking.client import Client
from support.apiproxy import ApiProxy
from support.mirror import LEASES, SERVICE, World, declared, holder
from support.operators import Replica, condition
from support.seals import MERGE, now_text
from support.waiting import until

RECORD = {"holderIdentity": "program", "leaseDurationSeconds": 15, "leaseTransitions": 7}
MARKS = frozenset({"ownerReferences", "labels", "annotations"})


def path_of(world: World, name: str = "billing") -> str:
    """Return the API path of a Lease."""
    return f"{LEASES.format(world.namespace)}/{name}"


def record() -> dict[str, Any]:
    """Return the spec that an elector writes."""
    return {**RECORD, "acquireTime": now_text(), "renewTime": now_text()}


def put_keeping(world: World) -> None:
    """Take the Lease as client-go does."""
    world.api.request("PUT", path_of(world), {**world.api.get(path_of(world)), "spec": record()})


def put_dropping(world: World) -> None:
    """Take the Lease with new metadata."""
    version = world.api.get(path_of(world))["metadata"]["resourceVersion"]
    world.api.request(
        "PUT", path_of(world), {"metadata": {"name": "billing", "resourceVersion": version}, "spec": record()}
    )


def patch(world: World) -> None:
    """Take the Lease as fabric8 does."""
    world.api.request("PATCH", path_of(world), {"spec": record()}, content=MERGE)


def create(world: World) -> None:
    """Create the Lease as its first candidate."""
    world.api.request("POST", LEASES.format(world.namespace), {"metadata": {"name": "billing"}, "spec": record()})


def is_write_of(world: World, plural: str) -> Callable[[str, str], bool]:
    """Return a predicate for the writes of one resource in a namespace."""
    return lambda method, path: method != "GET" and f"/{world.namespace}/{plural}" in path


def assert_left_to_the_program(world: World) -> None:
    """Check the Lease after the operator has reported a holder, which it does after it has written the mirror."""
    until("the status shows the holder", lambda: holder(world) == "billing-0")
    until("it is reported", lambda: condition(world.lease(), "MirrorTaken") == ("True", "AnotherElection"))
    # With an owner reference, deleting the LeaderLease would delete the program's Lease.
    until("it has no marks", lambda: MARKS.isdisjoint(world.api.get(path_of(world))["metadata"]))
    assert RECORD.items() <= world.mirror().items()
    assert condition(world.lease(), "Ready") == ("True", "LeaderElected")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("take", "is_stale"),
    [
        (put_keeping, True),
        (put_keeping, False),
        *((take, is_stale) for take in (put_dropping, patch) for is_stale in (False, True)),
    ],
)
def test_mirror_is_left_to_a_program_that_takes_it_over(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client, take: Callable[[World], None], is_stale: bool
) -> None:
    """With ``is_stale``, the program writes between the operator's plan and its request."""
    world.apply()
    until("the mirror exists", lambda: world.mirror() and declared(world))
    if is_stale:
        proxy.before(is_write_of(world, "leases"), lambda: take(world))
    else:
        take(world)
    with client.acquire(f"{world.namespace}/billing", "billing-0"):
        assert_left_to_the_program(world)


def test_lease_is_left_to_a_program_that_creates_it_just_before_the_operator(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    proxy.before(is_write_of(world, "leases"), lambda: create(world))
    world.apply()
    until("it is declared", lambda: declared(world))
    with client.acquire(f"{world.namespace}/billing", "billing-0"):
        assert_left_to_the_program(world)


@pytest.mark.slow
def test_obsolete_mirror_is_not_deleted_if_a_program_takes_it_over_meanwhile(
    world: World, proxied: Replica, proxy: ApiProxy
) -> None:
    world.apply()
    until("the mirror exists", world.mirror)
    metadata = world.api.get(path_of(world))["metadata"]
    obsolete = path_of(world, "earlier")
    proxy.before(
        lambda method, path: (method, path) == ("DELETE", obsolete),
        lambda: world.api.request("PATCH", obsolete, {"spec": record()}, content=MERGE),
    )
    marks = {key: metadata[key] for key in ("labels", "ownerReferences")}
    world.api.request("POST", LEASES.format(world.namespace), {"metadata": {"name": "earlier", **marks}})
    until("it has no owner", lambda: "ownerReferences" not in (world.api.get(obsolete) or {}).get("metadata", {}))
    assert RECORD.items() <= world.mirror("earlier").items()


@pytest.mark.slow
def test_service_that_a_user_creates_just_before_the_operator_is_left_alone(
    world: World, proxied: Replica, proxy: ApiProxy
) -> None:
    services = f"/api/v1/namespaces/{world.namespace}/services"
    theirs = {"metadata": {"name": SERVICE["name"]}, "spec": {"ports": [{"name": "db", "port": 5432}]}}
    proxy.before(is_write_of(world, "services"), lambda: world.api.request("POST", services, theirs))
    world.apply(leaderService=SERVICE)
    until("it is declared", lambda: declared(world))
    found = world.api.get(f"{services}/{SERVICE['name']}")
    assert ([one["port"] for one in found["spec"]["ports"]], found["metadata"].get("ownerReferences")) == ([5432], None)
    until("it is reported", lambda: condition(world.lease(), "Stalled") == ("True", "NameTaken"))
