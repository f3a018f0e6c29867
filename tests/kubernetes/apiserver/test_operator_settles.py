"""Reconciliation is idempotent against a real API server.

The API server stores an empty list as null and adds defaults. Each test applies a plan, reads the objects back, and
checks that the next plan is empty.
"""

from collections.abc import AsyncIterator, Sequence
from typing import Any

import msgspec
import pytest
import pytest_asyncio
import trustme

from leaderlease.controller.actions import Action, Declare
from leaderlease.controller.apply import Applier
from leaderlease.controller.connections.quorum_view import LeaseHistory, MemberView, QuorumView
from leaderlease.controller.kube.apiserver import Api, load_configuration
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import (
    ANNOTATION_CA,
    ANNOTATION_STATUS,
    ENDPOINT_SLICE,
    INJECTED,
    LABEL_OPERATOR,
    LEADER_LEASE,
    LEADER_QUORUM,
    LEASE,
    POD,
    SERVICE,
    Json,
    Kind,
)
from leaderlease.controller.kube.specs import lease_spec, quorum_spec
from leaderlease.controller.leases.observed import Foreign, Observed, slice_name
from leaderlease.controller.metrics import Metrics
from leaderlease.controller.pki.ca_bundle import plan_ca_bundle
from leaderlease.controller.quorums.own_quorum import CLUSTER_ROLE, find_owner_uid, plan_own_quorum
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from support.apiserver import ApiServer
from support.controller import empty_cache
from support.mirror import World
from support.observations import HEALTHY, LATER, NOW, SERVICE_SPEC, WORLDS, ended, held, observed, plan, pod

pytestmark = pytest.mark.slow

PORTS = [
    {"name": "dns", "port": 53, "protocol": "UDP"},
    {"name": "dns-tcp", "port": 53, "targetPort": 5353},
    {"name": "sctp", "port": 9, "protocol": "SCTP"},
]
ROUTED = {"leaderService": SERVICE_SPEC}
SEEN = {
    **WORLDS,
    "routed, never requested": observed(spec=ROUTED),
    "routed, vacant": observed(ended(), ROUTED, pods=(pod(),)),
    "routed, holder outside any pod": observed(held(), ROUTED),
    "routed to a pod that is not ready": observed(held(), ROUTED, pods=(pod(is_ready=False),)),
    "routed to a terminating pod": observed(held(), ROUTED, pods=(pod(is_terminating=True),)),
    "routed to IPv6, by several ports": observed(
        held(), {"leaderService": {"name": "dns", "ports": PORTS}}, pods=(pod(ip="2001:db8::1", node=""),)
    ),
}
CLUSTER = "11111111-2222-3333-4444-555555555555"
MEMBERS = tuple(MemberView(f"node-{n}", f"uid-{n}", "Healthy", "0.1.0" if n else "", n) for n in range(3))
WELL = msgspec.structs.replace(HEALTHY, cluster=CLUSTER, epoch=1, members=MEMBERS)
VIEWS = {
    "unreachable": QuorumView(),
    "well": WELL,
    "of one node": msgspec.structs.replace(WELL, healthy=1, total=1, can_lose=0, members=MEMBERS[:1]),
    "with a non-member": msgspec.structs.replace(WELL, strangers=(("node-0:7400", ""),)),
}


class Server:
    """Applies plans to the API server and reads objects back, as the operator does."""

    def __init__(self, api: Api) -> None:
        self.api = api
        cache = empty_cache()
        self._applier = Applier(api, cache, watchers={}, leadership=None, metrics=Metrics(), instance="test")

    async def run(self, actions: Sequence[Action]) -> None:
        """Apply the actions of a plan."""
        for action in actions:
            await self._applier.carry_out(action)

    async def look(self, seen: Observed) -> Observed:
        """Reconcile a lease and return the newly observed state. Creating a Service takes an extra reconcile."""
        actions = plan(seen)
        await self.run(actions)
        seen = await self.again(seen)
        return await self.look(seen) if [getattr(one, "kind", None) for one in actions] == [SERVICE] else seen

    async def get(self, kind: Kind, namespace: str, name: str) -> Json:
        """Return an object, and fail if it does not exist."""
        found = await self.api.get(kind, namespace, name)
        assert found is not None, f"no {kind.name} {name}"
        return found

    async def again(self, seen: Observed) -> Observed:
        """Return a copy of ``seen`` with its objects reloaded from the API server."""
        namespace, name = seen.name.split("/")

        async def child(before: Any, kind: Kind, name: str) -> Any:
            return before if isinstance(before, Foreign) else await self.api.get(kind, namespace, name)

        async def latest(one: Pod) -> Pod:
            # Refresh only the labels. There is no kubelet to maintain the other fields.
            return msgspec.structs.replace(one, labels=pod_of(await self.get(POD, namespace, one.name)).labels)

        service = seen.spec.leader_service
        return msgspec.structs.replace(
            seen,
            body=await self.get(LEADER_LEASE, namespace, name),
            lease=await child(seen.lease, LEASE, name),
            service=await child(seen.service, SERVICE, service.name) if service else None,
            endpoints=await child(seen.endpoints, ENDPOINT_SLICE, slice_name(service)) if service else None,
            pods=tuple([await latest(one) for one in seen.pods]),
            now=LATER,
        )


@pytest_asyncio.fixture
async def server(api: ApiServer) -> AsyncIterator[Server]:
    """An API client that writes as the operator."""
    client = Api(await load_configuration(str(api.kubeconfig)))
    yield Server(client)
    await client.close()


def placed(seen: Observed, world: World) -> Observed:
    """Create the LeaderLease and pods that ``seen`` describes, and return ``seen`` updated with the stored objects."""
    body = world.apply(**{"quorum": "default", **seen.body["spec"]})
    pods = tuple(
        msgspec.structs.replace(one, uid=world.pod(one.name, "10.0.0.10"), namespace=world.namespace, version="")
        for one in seen.pods
    )
    leads = seen.holder_pod.name if seen.holder_pod is not None else ""
    holder_pod = next((one for one in pods if one.name == leads), None)
    return msgspec.structs.replace(seen, body=body, spec=lease_spec(body), pods=pods, holder_pod=holder_pod)


@pytest.mark.parametrize("seen", SEEN.values(), ids=SEEN)
async def test_second_reconcile_of_lease_writes_nothing(server: Server, world: World, seen: Observed) -> None:
    """If the lease has a holder, the test checks idempotence again after the holder's term ends."""
    seen = placed(seen, world)
    seen = await server.look(seen)
    assert [one for one in plan(seen) if not (seen.declare_error and isinstance(one, Declare))] == []
    if seen.history.holder is not None and seen.is_quorum_available:
        history = LeaseHistory((ended(term=seen.history.term).terms[0], *seen.history.terms[1:]))
        seen = msgspec.structs.replace(seen, history=history, holder_pod=None)
        await server.run(plan(seen))
        assert plan(await server.again(seen)) == []


async def test_second_reconcile_after_port_change_writes_nothing(server: Server, world: World) -> None:
    """Reordering, removing or changing Service ports must not leave a permanent difference from the desired state."""
    seen = placed(SEEN["routed to IPv6, by several ports"], world)
    seen = await server.look(seen)
    for ports in (PORTS[::-1], PORTS[1:], [{**PORTS[1], "targetPort": 54}], PORTS):
        body = world.apply(leaderService={"name": "dns", "ports": ports}, quorum="default")
        seen = msgspec.structs.replace(await server.again(seen), body=body, spec=lease_spec(body))
        await server.run(plan(seen))
        assert plan(await server.again(seen)) == []


class Routed:
    """A LeaderLease with a leader, and its Service."""

    WRITES_MAX = 3
    """The number of passes within which the operator must have written a change."""

    def __init__(self, server: Server, world: World) -> None:
        self.server, self.world = server, world
        self.seen = placed(observed(held(), ROUTED, pods=(pod(ports=(("http", "TCP", 8080),)),)), world)
        self.path = f"/api/v1/namespaces/{world.namespace}/services/{SERVICE_SPEC['name']}"

    async def set(self, **fields: Any) -> Json:
        """Apply a ``leaderService`` with these fields, and return the Service once nothing is left to write."""
        body = self.world.apply(leaderService=SERVICE_SPEC | fields, quorum="default")
        for _ in range(self.WRITES_MAX + 1):
            self.seen = msgspec.structs.replace(await self.server.again(self.seen), spec=lease_spec(body))
            if not (actions := plan(self.seen)):
                return dict(self.world.api.get(self.path))
            await self.server.run(actions)
        pytest.fail(f"the operator still writes: {actions}")

    def patch(self, body: Json) -> Json:
        """Change the Service as another writer."""
        return dict(self.world.api.request("PATCH", self.path, body, content="application/merge-patch+json"))

    def restore(self) -> None:
        """Create the Service again from a backup, so that the restore tool owns all fields."""
        found = self.world.api.get(self.path)
        self.world.api.request("DELETE", self.path)
        metadata = {key: found["metadata"][key] for key in ("name", "labels", "annotations", "ownerReferences")}
        body = {**found, "metadata": metadata}
        self.world.api.request("POST", f"{self.path.rpartition('/')[0]}?fieldManager=restore", body)


def options(service: Json) -> tuple[str, dict[str, str]]:
    """Return the type of a Service, and its annotations apart from the operator's records."""
    annotations = service["metadata"]["annotations"]
    return service["spec"]["type"], {key: text for key, text in annotations.items() if "leaderlease.dev/" not in key}


@pytest.mark.parametrize("is_restored", [False, True], ids=["as written", "restored"])
async def test_type_and_annotations_follow_the_spec(server: Server, world: World, is_restored: bool) -> None:
    routed = Routed(server, world)
    address = (await routed.set(type="LoadBalancer", annotations={"a": "1", "example.com/b": ""}))["spec"]["clusterIP"]
    routed.patch({"metadata": {"annotations": {"other": "stays"}}})
    steps: list[Json] = [
        {"type": "LoadBalancer", "annotations": {"a": "2", "example.com/b": ""}},
        {"type": "NodePort", "annotations": {"a": "2", "c": "3"}, "ports": PORTS},
        {"annotations": {"a": "2"}},
        {"type": "LoadBalancer"},
        {"type": "ClusterIP", "annotations": {"a": "1"}},
        {"type": "LoadBalancer", "annotations": {"a": "1"}},
        {},
    ]
    for step in steps:
        if is_restored:
            routed.restore()
        service = await routed.set(**step)
        assert options(service) == (step.get("type", "ClusterIP"), {"other": "stays", **step.get("annotations", {})})
        assert service["spec"]["clusterIP"] == address
    by_hand = routed.patch({"metadata": {"annotations": {"a": "by hand"}}, "spec": {"type": "NodePort"}})
    assert await routed.set() == by_hand


async def test_type_and_annotations_that_were_patched_by_hand_stay(server: Server, world: World) -> None:
    routed = Routed(server, world)
    assert (await routed.set())["metadata"]["annotations"].keys() == {"leaderlease.dev/ports"}, "as 0.14.0 wrote it"
    by_hand = routed.patch({"metadata": {"annotations": {"a": "by hand"}}, "spec": {"type": "LoadBalancer"}})
    assert await routed.set() == by_hand
    for step in ({"annotations": {"b": "1"}}, {"ports": PORTS}, {}):
        service = await routed.set(**step)
    assert options(service) == options(by_hand)


async def test_node_port_stays_when_the_spec_changes(server: Server, world: World) -> None:
    routed = Routed(server, world)
    [port] = (await routed.set(type="NodePort", annotations={"a": "1"}))["spec"]["ports"]
    for number in (80, 81):
        service = await routed.set(type="LoadBalancer", ports=[{"name": "http", "port": number, "targetPort": "http"}])
        assert service["spec"]["ports"] == [{**port, "port": number, "targetPort": "http"}]


async def test_endpoint_slice_follows_a_named_port_from_leader_to_leader(server: Server, world: World) -> None:
    routed = Routed(server, world)
    leader = routed.seen.holder_pod
    assert leader is not None
    for numbers in ([8080], [], [9090]):
        ports = tuple(("http", "TCP", number) for number in numbers)
        routed.seen = msgspec.structs.replace(routed.seen, holder_pod=msgspec.structs.replace(leader, ports=ports))
        await routed.set(ports=[{"name": "web", "port": 80, "targetPort": "http"}])
        found = await server.get(ENDPOINT_SLICE, world.namespace, "billing-leader-leader")
        assert [port["port"] for port in found["ports"] or ()] == numbers


@pytest.mark.parametrize("before", VIEWS.values(), ids=VIEWS)
@pytest.mark.parametrize("after", VIEWS.values(), ids=VIEWS)
async def test_second_reconcile_of_quorum_status_writes_nothing(
    server: Server, namespace: str, before: QuorumView, after: QuorumView
) -> None:
    spec = {"endpoints": ["127.0.0.1:1"]}
    made = {"apiVersion": LEADER_QUORUM.api_version, "kind": LEADER_QUORUM.name, "metadata": {"name": namespace}}
    body = await server.api.apply(LEADER_QUORUM, {**made, "spec": spec})
    for view in (before, after):
        await server.run(plan_quorum(body, quorum_spec(body), view, NOW))
        body = await server.get(LEADER_QUORUM, "", namespace)
        assert plan_quorum(body, quorum_spec(body), view, LATER) == []


@pytest.mark.parametrize("is_owned", [True, False], ids=["owned by a ClusterRole", "without an owner"])
async def test_second_reconcile_of_operator_managed_quorum_writes_nothing(
    server: Server, namespace: str, is_owned: bool
) -> None:
    """The test covers both the LeaderQuorum that the chart renders and a minimal LeaderQuorum."""
    metadata: Json = {"name": namespace}
    spec: Json = {"endpoints": ["127.0.0.1:1"]}
    if is_owned:
        role = {"apiVersion": CLUSTER_ROLE.api_version, "kind": CLUSTER_ROLE.name}
        await server.api.apply(CLUSTER_ROLE, {**role, "metadata": {"name": namespace}, "rules": []})
        metadata["ownerReferences"] = [{**role, "name": namespace, "blockOwnerDeletion": False}]
        metadata["labels"] = {LABEL_OPERATOR: namespace}
        spec |= {"replicas": 3, "clusterUID": CLUSTER}
    wanted = {
        "apiVersion": LEADER_QUORUM.api_version,
        "kind": LEADER_QUORUM.name,
        "metadata": metadata,
        "spec": spec,
    }
    uid = await find_owner_uid(server.api, wanted, is_required=True)
    await server.run(plan_own_quorum(wanted, None, uid))
    assert plan_own_quorum(wanted, await server.get(LEADER_QUORUM, "", namespace), uid) == []


async def test_manually_added_endpoint_is_removed_from_operator_managed_quorum(server: Server, namespace: str) -> None:
    """If the added endpoint remained, clients would always try the wrong endpoint first."""
    made = {"apiVersion": LEADER_QUORUM.api_version, "kind": LEADER_QUORUM.name, "metadata": {"name": namespace}}
    wanted = {**made, "spec": {"endpoints": ["127.0.0.1:1", "127.0.0.1:2"], "clusterUID": CLUSTER}}
    await server.run(plan_own_quorum(wanted, None, ""))
    await server.api.merge(LEADER_QUORUM, "", namespace, {"spec": {"endpoints": ["typo:1", "127.0.0.1:1"]}}, "kubectl")
    await server.run(plan_own_quorum(wanted, await server.get(LEADER_QUORUM, "", namespace), ""))
    found = await server.get(LEADER_QUORUM, "", namespace)
    assert found["spec"] == {**wanted["spec"], "replicas": 3}
    assert plan_own_quorum(wanted, found, "") == []


async def test_operator_does_not_rewrite_an_up_to_date_ca_bundle_on_a_pod(server: Server, world: World) -> None:
    pem = trustme.CA().cert_pem.bytes().decode()
    world.pod("billing-0", "10.0.0.10")
    notes = {"annotations": {ANNOTATION_STATUS: INJECTED, ANNOTATION_CA: trustme.CA().cert_pem.bytes().decode()}}
    one = pod_of(await server.api.merge(POD, world.namespace, "billing-0", {"metadata": notes}))
    one = msgspec.structs.replace(one, sidecar=INJECTED)  # its container does not matter here
    await server.run(plan_ca_bundle(one, pem, is_ours=True))
    again = pod_of(await server.get(POD, world.namespace, "billing-0"))
    assert plan_ca_bundle(msgspec.structs.replace(again, sidecar=INJECTED), pem, is_ours=True) == []
