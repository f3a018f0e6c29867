"""A model of the I/O around the operator's recovery plan, and of administrator actions in Kubernetes.

In ``install abc``, the n-th host runs the n-th pod. Two installations can therefore use the same pod names on different
hosts.
"""

from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from leaderlease.controller.quorums.record import (
    KEY_CLUSTERS,
    KEY_ERA,
    KEY_LONGEST,
    PodReport,
    Record,
    Site,
    era_among,
)
from leaderlease.controller.quorums.recovery import Plan, fresh_value, plan_recovery
from leaderlease.conventions.eras import cluster_of
from leaderlease.wire.standing import WAITING
from simulation.starts import checks
from simulation.starts.network import standing
from simulation.starts.node import started
from simulation.starts.registers import confirmed, is_confirmed
from simulation.starts.world import (
    API_SERVER,
    CLUSTER,
    GRANT_S,
    HOSTS,
    OPERATOR,
    Host,
    Kubernetes,
    World,
    address_of,
    quorums,
    remembered,
)

CHART: Final = {"bootstrap": True, "await_permit": True, "known_clusters": Path("/config/clusters")}
"""The settings that the chart gives to every node."""


def changed(world: World, **fields: Any) -> World:
    return world._replace(kubernetes=replace(world.kubernetes, **fields))


def ready_hosts(world: World) -> str:
    return "".join(name for name in HOSTS if API_SERVER + name not in world.cut)


def pod_started(world: World, host: Host) -> Host:
    """Return the host after its container has started with the current ConfigMap."""
    data = dict(world.kubernetes.data)
    host = host.with_settings(
        era=int(data.get(KEY_ERA, 0)),
        longest_grant_s=float(data.get(KEY_LONGEST, GRANT_S)),
    )
    return started(host.with_facts(listed=_listed(world.kubernetes)))


@remembered
def _listed(kubernetes: Kubernetes) -> int:
    return era_among(CLUSTER, dict(kubernetes.data).get(KEY_CLUSTERS, "").split())


# --- the operator ----------------------------------------------------------------------------------------------------


def step(world: World) -> World:
    """Return the model state after the operator has performed its next write."""
    kubernetes = world.kubernetes
    if not kubernetes.pods:
        return world
    plan = _plan(kubernetes, _pods(world), ready_hosts(world))
    if plan.record != kubernetes.record or not kubernetes.is_judged:
        checks.check_record(world, plan.record)
        has_worked = kubernetes.has_worked or checks.is_majority_visible(world, OPERATOR)
        return changed(world, record=plan.record, is_judged=True, has_worked=has_worked)
    assert plan.data is not None
    if (data := tuple(sorted(plan.data.items()))) != kubernetes.data:
        world = changed(world, data=data)
        mounted = world.reached(API_SERVER, kubernetes.pods)
        return world.put(*(host.with_facts(listed=_listed(world.kubernetes)) for host in mounted))
    if deleted := [world.host(pod.host) for pod in plan.restart if pod.host in ready_hosts(world)]:
        return world.put(*(_recreated(world, host) for host in deleted))
    for quorum in quorums(world):
        is_reached = not set(quorum.voters).isdisjoint(world.reached(OPERATOR, kubernetes.pods))
        if plan.confirms == quorum.era and is_reached and not is_confirmed(quorum):
            return world.put(*confirmed(quorum))
    waiting = [host for host in world.reached(OPERATOR, kubernetes.pods) if host.state == WAITING]
    return world.put(*(host.with_facts(permit=plan.permit) for host in waiting if plan.permit))


def _pods(world: World) -> tuple[tuple[Host, bool, bool], ...]:
    """Return each pod's host, whether the pod responds to the operator, and whether the pod is Ready."""
    answering, serving = world.reached(OPERATOR), {one for quorum in quorums(world) for one in quorum.voters}
    hosts, ready = map(world.host, world.kubernetes.pods), ready_hosts(world)
    return tuple((host, host in answering, host in serving and host.name in ready) for host in hosts)


@remembered
def _plan(kubernetes: Kubernetes, hosts: tuple[tuple[Host, bool, bool], ...], ready: str) -> Plan:
    pods = tuple(
        PodReport(host.settings.name, host.pod_uid, host.name, standing(host) if answers else None, is_ready)
        for host, answers, is_ready in hosts
    )
    site = Site(
        origin=CLUSTER,
        installation=kubernetes.installation,
        size=len(pods),
        pods=pods,
        give_up=kubernetes.give_up,
        locks_ended=kubernetes.locks_ended,
        ready_hosts=frozenset(ready),
        longest_grant_ms=round(kubernetes.longest_grant_s * 1_000),
        data=dict(kubernetes.data),
        founders=tuple(pod.name for pod in pods),
    )
    return plan_recovery(kubernetes.record, site)


def _recreated(world: World, host: Host) -> Host:
    """Return the host after its pod has been deleted and recreated."""
    # Only the uids in the record are ever compared, so two are enough.
    record = world.kubernetes.record or Record()
    return pod_started(world, host.but(pod_uid="1" if (host.settings.name, "0") in record.restart else "0"))


# --- people ----------------------------------------------------------------------------------------------------------


def install(world: World, names: str) -> World:
    """Simulate ``helm install`` on the named hosts, reusing any disks that remain on them."""
    before = world.kubernetes or Kubernetes()
    if before.pods or not set(names) <= set(ready_hosts(world)):
        return world
    installation = "1" if before.record and before.record.installation == "0" else "0"
    world = world._replace(kubernetes=replace(before, pods=names, installation=installation))
    peers = tuple((f"node-{number}", address_of(name)) for number, name in enumerate(names))
    hosts = (
        world.host(name).with_settings(name=pod, peers=peers, **CHART)
        for name, (pod, _) in zip(names, peers, strict=True)
    )
    return world.put(*(_recreated(world, host) for host in hosts))


def uninstall(world: World) -> World:
    """Delete the namespace. Only the operator's record of the cluster and the pods on partitioned hosts remain."""
    before = world.kubernetes or Kubernetes()
    world = world._replace(kubernetes=Kubernetes(record=before.record, is_forgotten=before.is_forgotten))
    return without_deleted_pods(world)


def without_deleted_pods(world: World) -> World:
    """Stop the pods of an earlier installation on every host that can reach the API server."""
    if world.kubernetes is None:
        return world
    return world.put(*(host.stopped() for host in world.reached(API_SERVER) if host.name not in world.kubernetes.pods))


def forget(world: World) -> World:
    """Simulate deleting the CRDs. This has no effect unless the chart has been uninstalled."""
    return world if world.kubernetes.pods else changed(world, record=None, is_forgotten=True)


def give_up(world: World, suffix: str = "") -> World:
    """Set the ``give-up`` annotation to the value suggested in the status, or to the cluster UID plus ``suffix``."""
    record = world.kubernetes.record
    if not world.kubernetes.pods or record is None:
        return world
    value = f"{cluster_of(CLUSTER, max(0, record.founded))}/{suffix}" if suffix else fresh_value(record, CLUSTER)
    is_judged = world.kubernetes.is_judged and value == world.kubernetes.give_up
    return changed(world, give_up=value, is_judged=is_judged)
