"""Decides which Lease a workload holds, and which LeaderLease replaces it. Performs no I/O.

- A Lease counts only if it has not expired, and its holder's identity has the whole name of a pod.
- Of several such pods, the holder is the one with the longest name, and then the one in the Lease's namespace. A Lease
  that may be another workload's is never chosen, because its seal would stop that workload.
- A LeaderLease that already replaces the Lease keeps its name and settings. No other one is overwritten.
"""

import hashlib
import re
from dataclasses import dataclass
from typing import Final

import msgspec

from leaderlease.controller.actions import without
from leaderlease.controller.injection.inject import Injection, inject
from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT
from leaderlease.controller.kube.pods import Pod, lease_names, sidecar_state
from leaderlease.controller.kube.resource import API_VERSION, LABEL_INJECT, LEADER_LEASE, Json
from leaderlease.controller.kube.settings import OWN_LEASE
from leaderlease.controller.kube.specs import Selector, declaration, lease_spec
from leaderlease.controller.kube.timestamps import milliseconds
from leaderlease.conventions.endpoint import least_duration_s
from leaderlease.errors import ConfigError, LeaderLeaseError
from leaderlease.paxos.lease import RHO_PPM_DEFAULT

NAME_CHARS_MAX: Final = 52
"""The CRD's limit for the name of a LeaderLease."""
HEARTBEATS: Final = "kube-node-lease"
"""The namespace of the hosts' Leases. A host can have the same name as a pod."""
LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"

_HAS_SIDECAR: Final = "its pods already use LeaderLease, and a pod with an endpoint can have no other lease"
_NO_ENDPOINT: Final = {
    "host network": "its pods use the host network, where every process of the host could claim the Lease at the "
    "endpoint, and the holder's identity is usually the name of the host",
    "windows": "its pods run on Windows, and the endpoint needs Linux",
    "own": _HAS_SIDECAR,
    "injected": _HAS_SIDECAR,
}
"""Why a pod gets no endpoint, by its ``sidecar_state``."""


class NotAdoptable(LeaderLeaseError):
    """The workload cannot move to a Lease endpoint. The message says why."""


@dataclass(frozen=True, kw_only=True)
class WorkloadFacts:
    """A Deployment, StatefulSet or DaemonSet, and what the user may read around it.

    Attributes:
        pods, leader_leases: Those of the workload's namespace.
        all_pods: The namespace and name of every pod in the cluster, or None if the user may not list them.
        searched: The namespaces that ``leases`` come from. Empty stands for all.
        now_ms: The time on the wall clock before the Leases were read.
    """

    workload: Json
    pods: list[Pod]
    leader_leases: list[Json]
    all_pods: set[tuple[str, str]] | None
    leases: list[Json]
    searched: tuple[str, ...]
    now_ms: int

    @property
    def namespace(self) -> str:
        """The workload's namespace."""
        return str(self.workload["metadata"]["namespace"])

    @property
    def target(self) -> str:
        """The workload as kubectl names it, such as ``deployment/web``."""
        return f"{self.workload['kind'].lower()}/{self.workload['metadata']['name']}"


@dataclass(frozen=True, kw_only=True)
class Adoption:
    """What moves a workload to the Lease endpoint.

    Attributes:
        holder: The identity that holds the Lease now.
        patch: The label and the annotation for the pod template.
        notes: What the user should check first.
    """

    leader_lease: Json
    holder: str
    patch: Json
    notes: list[str]


def plan_adoption(found: WorkloadFacts, quorum: str) -> Adoption:
    """Return what moves the workload. A new LeaderLease gets ``quorum``.

    Raises:
        NotAdoptable: Its pods can have no endpoint, already have one, or do not hold exactly one Lease.
    """
    _check_template(found)
    lease, notes = _held_lease(found)
    body = _leader_lease(found, lease, quorum)
    if body["spec"]["quorum"] != quorum:
        notes.append(f"the existing LeaderLease keeps its quorum {body['spec']['quorum']}, which cannot be changed")
    patch = {"labels": {LABEL_INJECT: body["metadata"]["name"]}, "annotations": {ANNOTATION_ENDPOINT: _key(lease)}}
    # With the strategy Recreate, the webhook's refusal would come after the old leader has stopped.
    pod = _patched_pod(found, patch)
    try:
        asked = read_parameters(pod)
        inject(pod, Injection(image="any", endpoints=("any",), is_before_admission=True), asked)
    except ConfigError as error:
        raise NotAdoptable(f"the webhook would refuse its pods: {error}") from None
    notes += asked.warnings
    return Adoption(leader_lease=body, holder=lease["spec"]["holderIdentity"], patch=patch, notes=notes)


def _key(body: Json) -> str:
    return f"{body['metadata']['namespace']}/{body['metadata']['name']}"


def _patched_pod(found: WorkloadFacts, patch: Json) -> Json:
    template = found.workload["spec"]["template"]
    metadata = template["metadata"]
    return {**template, "metadata": metadata | {part: metadata.get(part, {}) | patch[part] for part in patch}}


def _check_template(found: WorkloadFacts) -> None:
    metadata = found.workload["spec"]["template"]["metadata"]
    names = lease_names(metadata)
    serves = metadata.get("annotations", {}).get(ANNOTATION_ENDPOINT)
    for body in found.leader_leases:
        if body["metadata"]["name"] in names and lease_spec(body).replaces == serves:
            raise NotAdoptable(
                f"it is already adopted, with an endpoint for the Lease {serves}; "
                f"`leaderlease why {_key(body)}` shows who leads"
            )
    if why := _NO_ENDPOINT.get(sidecar_state(_patched_pod(found, {"labels": {LABEL_INJECT: "any"}}))):
        raise NotAdoptable(why)
    if names and not serves:
        raise NotAdoptable(_HAS_SIDECAR)


def _held_lease(found: WorkloadFacts) -> tuple[Json, list[str]]:
    """Return the only Lease that the workload holds, and notes about Leases that were left out."""
    selector = msgspec.convert(found.workload["spec"]["selector"], Selector)
    selected = (pod for pod in found.pods if selector.matches(pod.labels) and not pod.is_over)
    own = {(pod.namespace, pod.name) for pod in selected if pod.workload in ("", found.target)}
    if not own:
        raise NotAdoptable("it has no pods, so its Lease is unknown; start one, and wait until it leads")
    known = {(pod.namespace, pod.name) for pod in found.pods} | (found.all_pods or set())
    # The pods of other workloads have random names.
    may_have_twins = found.all_pods is None and found.workload["kind"] == "StatefulSet"
    held = []
    notes = [f"you may not list all Leases; searched only {' and '.join(found.searched)}"] if found.searched else []
    for lease in found.leases:
        spec, namespace = lease.get("spec", {}), lease["metadata"]["namespace"]
        renewed_ms = milliseconds(spec.get("renewTime"))
        if renewed_ms is None or namespace == HEARTBEATS or not _holders(lease, own):
            continue
        if not (holders := _holders(lease, known)) & own:
            continue
        if renewed_ms + spec.get("leaseDurationSeconds", 0) * 1_000 < found.now_ms:
            notes.append(f"the Lease {_key(lease)} names one of its pods, but has expired by this machine's clock")
        elif holders - own or (may_have_twins and namespace != found.namespace):
            notes.append(f"the holder of the Lease {_key(lease)} may be a pod of the same name in another namespace")
        else:
            held.append(lease)
    if len(held) > 1:
        listed = ", ".join(sorted(map(_key, held)))
        raise NotAdoptable(f"its pods hold {len(held)} Leases ({listed}), and an endpoint serves only one")
    if not held:
        advice = "check that its leader election is turned on, and that its identity has the pod's name"
        raise NotAdoptable("; ".join(("found no Lease that its pods hold", *notes, advice)))
    return held[0], notes


def _holders(lease: Json, pods: set[tuple[str, str]]) -> set[tuple[str, str]]:
    """Return the pods that the identity of a Lease's holder can mean."""
    identity = lease["spec"].get("holderIdentity", "")
    ranks = {
        (namespace, name): (len(name), namespace == lease["metadata"]["namespace"])
        for namespace, name in pods
        if name in identity and re.search(rf"(?<![-.a-z0-9]){re.escape(name)}(?![a-z0-9])", identity)
    }
    return {pod for pod, rank in ranks.items() if rank == max(ranks.values())}


def _leader_lease(found: WorkloadFacts, lease: Json, quorum: str) -> Json:
    """Return the manifest of the LeaderLease that replaces a Lease."""
    asked_s = lease["spec"].get("leaseDurationSeconds", 0)
    least_s = least_duration_s(asked_s, RHO_PPM_DEFAULT) if asked_s else None
    if least_s is None:
        raise NotAdoptable(f"no leaseDuration up to 1h fits leaseDurationSeconds {asked_s} of the Lease {_key(lease)}")
    metadata: Json = {"name": _free_name(found, _key(lease)), "namespace": found.namespace}
    spec = {"quorum": quorum, "leaseDuration": f"{least_s}s", "replaces": _key(lease)}
    if old := next((one for one in found.leader_leases if lease_spec(one).replaces == _key(lease)), None):
        # kubectl apply would remove the fields that are left out.
        metadata = {key: old["metadata"][key] for key in ("name", "namespace", "labels") if key in old["metadata"]}
        if annotations := without(old["metadata"].get("annotations", {}), LAST_APPLIED):
            metadata["annotations"] = annotations
        is_too_short = (declaration(lease_spec(old), ()).duration_ms or 0) < least_s * 1_000
        spec = old["spec"] | ({"leaseDuration": f"{least_s}s"} if is_too_short else {})
    return {"apiVersion": API_VERSION, "kind": LEADER_LEASE.name, "metadata": metadata, "spec": spec}


def _free_name(found: WorkloadFacts, lease: str) -> str:
    """Return the workload's name, with a digest of the Lease if a LeaderLease cannot have that name."""
    name: str = found.workload["metadata"]["name"]
    # As the value of the label, "false" turns injection off. The operator may share the namespace.
    taken = {"false", OWN_LEASE, *(one["metadata"]["name"] for one in found.leader_leases)}
    digest = hashlib.sha256()
    while name in taken or "." in name or len(name) > NAME_CHARS_MAX:
        digest.update(lease.encode())
        suffix = f"-{digest.hexdigest()[:6]}"
        name = name.replace(".", "-")[: NAME_CHARS_MAX - len(suffix)] + suffix
    return name
