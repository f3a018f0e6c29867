"""Migration and rollback with a real API server, admission policy, operator and nodes (L20 to L24)."""

from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import Client
from leaderlease.controller.kube.endpoint_names import ANNOTATION_SEALED_BY, FINALIZER_UNSEAL, LABEL_SEALED
from leaderlease.controller.kube.resource import LABEL_LEASE
from support.admission import REFUSAL, Admission, Request, change, refuse, resource_of
from support.apiproxy import ApiProxy
from support.apiserver import ApiServer
from support.mirror import GROUP, World, declared, holder, start
from support.operators import Replica, condition
from support.seals import MERGE, Migrating, enforcing, set_policy
from support.waiting import until
from support.writes import POLICY, SEALS, meeting


@pytest.fixture(scope="module", autouse=True)
def policy(api: ApiServer) -> Iterator[None]:
    """The chart's admission policies."""
    with enforcing(api):
        yield


@pytest.fixture
def app(world: World) -> Iterator[Migrating]:
    """A program whose election moves. Its LeaderLease is removed afterwards, so that later operators are idle."""
    yield Migrating(world)
    if world.lease():
        set_finalizers(world, [])
        world.delete()


def set_finalizers(world: World, finalizers: list[str]) -> None:
    """Replace the finalizers of the LeaderLease, as an administrator would."""
    path = f"{GROUP}/namespaces/{world.namespace}/leaderleases/billing"
    world.api.request("PATCH", path, {"metadata": {"finalizers": finalizers}}, content=MERGE)


def migrate(app: Migrating, **spec: object) -> None:
    """Move the election to the quorum, with the pod ``new-1``."""
    app.apply(**spec)
    app.start_pod("new-1")
    app.wait_for("QuorumElects")


def is_open(client: Client, app: Migrating) -> bool:
    """Return whether a majority reports the declaration open."""
    spec = client.declaration(app.name).spec
    return spec is not None and spec.replaces == app.replaces


def test_election_moves_to_the_quorum_and_back_after_the_leaderlease_is_deleted(
    api: ApiServer, app: Migrating, operator: Replica, client: Client
) -> None:
    world = app.world
    assert app.elect("old", labels={"team": "a"}, annotations={"note": "b"})
    app.apply()
    app.wait_for("DurationTooShort")
    assert ("at least 614s" in app.message(), app.condition("Ready")) == (True, ("True", "ApiServerElects"))
    app.apply(leaseDuration="614s", candidates={"podSelector": {"matchLabels": {"app": "billing"}}})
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

    since = api.audit_end()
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
    switches = [one for one in world.reasons() if not one.startswith("Leader")]
    # An operator that loses its own lease before the opening seals again (L23).
    assert switches == [*["Sealed"] * max(1, switches.count("Sealed")), "Opened", "Unsealed"]
    assert world.reasons().count("LeaderElected") == 1


@pytest.mark.slow
def test_lease_is_sealed_after_its_holder_has_not_renewed_it_for_its_duration(
    app: Migrating, operator: Replica, client: Client
) -> None:
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "old", "uid": "1"}
    assert app.elect("old", duration_s=3, ownerReferences=[owner])
    migrate(app)
    assert is_open(client, app)
    assert (app.lease()["spec"]["holderIdentity"], "ownerReferences" in app.lease()["metadata"]) == ("", False)


def test_program_that_creates_the_lease_just_before_the_seal_keeps_it(
    app: Migrating, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    app.start_pod("new-1")
    proxy.before(nth("POST", app.path.rpartition("/")[0], 2), lambda: app.elect("old") and None)  # the first is dry
    app.apply(leaseDuration="11m")
    app.wait_for("WaitingForHolder")
    assert (app.is_sealed, is_open(client, app), app.lease()["spec"]["holderIdentity"]) == (False, False, "old")


@pytest.mark.slow
def test_paused_lease_rolls_back_and_in_again_without_a_false_leader(
    app: Migrating, operator: Replica, client: Client
) -> None:
    migrate(app, mode="Paused", candidates={"serviceAccountNames": ["app"]})
    for _ in range(2):
        app.delete_pod("new-1")
        app.wait_for("ApiServerElects")
        assert (app.is_sealed, app.finalizers, client.declared()[app.name].mode) == (False, [], "Paused")
        app.start_pod("new-1")
        app.wait_for("QuorumElects")
    status = app.world.status()
    assert (status["history"], status["transitions"]) == ([], 0)
    assert [one for one in app.world.reasons() if one.startswith("Leader")] == []


@pytest.mark.slow
def test_new_pod_does_not_wait_for_an_unsealing_that_waits_for_the_holder(
    app: Migrating, operator: Replica, client: Client
) -> None:
    migrate(app)
    with client.acquire(app.name, "new-1"):
        app.delete_pod("new-1")
        app.wait_for("Unsealing")
        app.start_pod("new-2")
        app.wait_for("QuorumElects")
    assert "Unsealed" not in app.world.reasons()


@pytest.mark.slow
def test_seal_that_is_removed_or_deleted_is_restored_with_a_warning(app: Migrating, operator: Replica) -> None:
    migrate(app)
    app.api.request("PATCH", app.path, {"metadata": {"labels": {LABEL_SEALED: None}}}, content=MERGE)
    until("a warning reports the new seal", lambda: app.world.reasons().count("SealRestored") == 1)
    assert not app.elect("old")
    app.api.request("DELETE", app.path)
    until("a warning reports the new Lease", lambda: app.world.reasons().count("SealRestored") == 2)
    assert not app.elect("old")


@pytest.mark.slow
def test_seal_stays_without_its_leaderlease_until_a_new_one_takes_over(
    app: Migrating, operator: Replica, client: Client
) -> None:
    """This is also the state after a restore from backup, which gives the LeaderLease a new UID."""
    migrate(app)
    set_finalizers(app.world, ["example.com/other"])
    until("the finalizer is back", lambda: app.finalizers == ["example.com/other", FINALIZER_UNSEAL])
    app.world.delete()
    set_finalizers(app.world, [])
    until("the declaration is withdrawn", lambda: client.declaration(app.name).spec is None)
    assert not app.elect("old")
    app.apply()
    app.wait_for("QuorumElects")
    assert is_open(client, app)


@pytest.mark.slow
def test_finalizer_does_not_delay_the_deletion_of_a_namespace(app: Migrating, operator: Replica) -> None:
    """The test deletes the content itself, in place of the namespace controller."""
    migrate(app)
    app.api.request("DELETE", f"/api/v1/namespaces/{app.world.namespace}")
    app.api.request("DELETE", app.path)
    app.world.delete()
    app.delete_pod("new-1")
    until("the LeaderLease is gone", lambda: not app.world.lease())
    assert not app.lease()


@pytest.mark.slow
def test_lease_in_another_namespace_needs_the_allow_list_except_to_go_back(
    api: ApiServer, app: Migrating, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    app = Migrating(app.world, f"{app.world.namespace}.example.com", "kube-system")
    watching = ("--watch-namespace", app.world.namespace)
    start(api, replicas, tmp_path, *watching)
    app.apply()
    app.start_pod("new-1")
    app.wait_for("NotAllowed")
    assert (app.lease(), app.condition("Stalled")) == ({}, ("True", "NotAllowed"))

    replicas[-1].stop()
    start(api, replicas, tmp_path, *watching, "--allow-replace", f"{app.name}={app.replaces}")
    app.wait_for("QuorumElects")

    replicas[-1].stop()
    start(api, replicas, tmp_path, *watching)
    until("the condition warns", lambda: "leaseEndpoint.allow" in app.message())
    assert is_open(client, app)
    app.delete_pod("new-1")
    app.wait_for("NotAllowed")
    assert app.elect("old")


@pytest.mark.slow
def test_lease_that_another_leaderlease_mirrors_or_seals_is_refused(app: Migrating, operator: Replica) -> None:
    world = app.world
    migrate(app)
    world.apply("orders")
    until("the mirror exists", lambda: world.mirror("orders"))
    for name, replaces in (("second", app.replaces), ("third", f"{world.namespace}/orders")):
        world.apply(name, replaces=replaces)
        until("it is refused", lambda name=name: condition(world.lease(name), "Sealed") == ("False", "LeaseTaken"))
        world.delete(name)
    assert app.lease()["metadata"]["annotations"][ANNOTATION_SEALED_BY] == app.name


@pytest.mark.slow
def test_former_mirror_of_the_same_name_becomes_the_seal(app: Migrating, operator: Replica) -> None:
    """No garbage collector runs here, so the mirror outlives its LeaderLease."""
    world = app.world
    world.apply()
    until("the mirror exists", lambda: world.mirror() and declared(world))
    world.delete()
    app = Migrating(world, "billing")
    migrate(app)
    metadata = app.lease()["metadata"]
    assert (LABEL_LEASE in metadata["labels"], "ownerReferences" in metadata) == (False, False)


@pytest.mark.slow
def test_old_election_returns_if_the_policy_is_removed(app: Migrating, operator: Replica, client: Client) -> None:
    migrate(app)
    set_policy(app.api, is_wanted=False)
    try:
        assert app.elect("old")
        app.wait_for("PolicyMissing")
    finally:
        set_policy(app.api, is_wanted=True)
    assert (is_open(client, app), app.is_sealed, app.lease()["spec"]["holderIdentity"]) == (False, False, "old")


@pytest.mark.slow
@pytest.mark.parametrize("write", [*meeting(SEALS, POLICY), "changed seal"])
def test_write_that_another_policy_obstructs_is_reported_and_opens_nothing(
    app: Migrating, operator: Replica, client: Client, write: str
) -> None:
    def is_obstructed(request: Request) -> bool:
        is_resource = resource_of(request) == SEALS[write.rpartition(" ")[2]].resource
        return is_resource and request["userInfo"]["username"] == operator.user and not request["dryRun"]

    assert app.elect("")
    unlabel = change({"op": "remove", "path": "/metadata/labels"})
    with Admission(app.api) as admission, admission.applying(refuse if write in SEALS else unlabel, is_obstructed):
        app.apply()
        app.start_pod("new-1")
        app.wait_for("RequestFailed")
        assert (REFUSAL if write in SEALS else "changes the seal") in app.message()
        assert (app.is_sealed, is_open(client, app)) == (False, False)
    app.wait_for("QuorumElects")


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_outage_of_the_api_server_and_a_new_operator_leave_the_declaration_alone(
    api: ApiServer, app: Migrating, operator: Replica, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    def reads(replica: Replica, code: str) -> float:
        return replica.count("leaderlease_api_requests_total", f'code="{code}",kind="Lease",verb="get"')

    migrate(app)
    before = client.declaration(app.name), app.lease()
    api.kill_api()
    try:
        until("a read of the Lease has failed", lambda: reads(operator, "none"))
    finally:
        api.start_api()
    operator.stop()
    successor = start(api, replicas, tmp_path)
    until("the new operator has finished a round", lambda: reads(successor, "200") >= 2)
    assert (client.declaration(app.name), app.lease()) == before
    assert app.condition() == ("True", "QuorumElects")


def nth(method: str, path: str, number: int) -> Callable[[str, str], bool]:
    """Return a predicate that is true for one request: the one with this number among those of its kind."""
    numbers = count(1)
    return lambda *request: request == (method, path) and next(numbers) == number


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_operator_killed_at_each_step_leaves_at_most_one_side_electing(
    api: ApiServer, app: Migrating, replicas: list[Replica], proxy: ApiProxy, tmp_path: Path, client: Client
) -> None:
    """Each operator is killed while one of its requests is on the way, and the next one gets a step further."""
    namespace = app.world.namespace
    resource = f"{GROUP}/namespaces/{namespace}/leaderleases/billing"
    events = f"/apis/events.k8s.io/v1/namespaces/{namespace}/events"

    def launch() -> Replica:
        name = f"killed-{len(replicas)}"
        options = ("--lease-quorum", app.world.quorum, "--watch-namespace", namespace)
        replicas.append(Replica(api, tmp_path, name, options, proxy.kubeconfig))
        return replicas[-1]

    def kill_at(method: str, path: str, number: int) -> tuple[bool, bool]:
        proxy.before(nth(method, path, number), lambda: replicas[-1].process.kill())
        replica = launch()
        until(f"it is killed at {method} {path}", lambda: replica.process.poll() is not None)
        return app.is_sealed, is_open(client, app)

    assert app.elect("")
    app.apply()
    app.start_pod("new-1")
    assert kill_at("GET", app.path, 1) == (False, False)
    assert kill_at("PATCH", app.path, 1) == (False, False)  # the first dry run
    assert kill_at("PATCH", resource, 1) == (False, False)  # the finalizer
    assert not kill_at("PATCH", app.path, 2)[1]  # the seal, which may still arrive
    assert kill_at("PATCH", app.path, 3) == (True, False)  # the dry run after the pause
    assert kill_at("GET", app.path, 2) == (True, False)
    assert kill_at("POST", events, 2) == (True, True)  # just after the opening
    assert app.finalizers == [FINALIZER_UNSEAL]

    with client.acquire(app.name, "new-1"):
        app.delete_pod("new-1")
        app.world.delete()
        waiting = launch()
        until("the declaration is closed", lambda: not is_open(client, app))
        waiting.process.kill()
        assert not app.elect("old")
    assert not kill_at("PATCH", app.path, 1)[1]  # the unsealing, which may still arrive
    assert kill_at("GET", resource, 1) == (False, False)  # the finalizer
    launch()
    until("the LeaderLease is gone", lambda: not app.world.lease())
    assert app.elect("old")
