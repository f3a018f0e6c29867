"""The specs of LeaderLease and LeaderQuorum, and the declaration that a LeaderLease asks for. Performs no I/O."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from leaderlease.base.parsing.times import parse_duration
from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import LABEL_OPERATOR, SOURCE, Json
from leaderlease.paxos.lease import DURATION_MAX_MS
from leaderlease.wire.session import Spec
from leaderlease.wire.spec import LOCK_DELAY, MODE, NO_FAILBACK, PREFERENCE, RENEW_DEADLINE, RETRY_PERIOD, can_retry

LONG_RETRY_DEADLINE_MS: Final = 2_000
"""The default renewDeadline when two thirds of leaseDuration would be too short for the configured retryPeriod.

The CRD schema contains the same value.
"""


class Port(msgspec.Struct, frozen=True, rename="camel"):
    """A port in a LeaderLease's ``spec.leaderService``."""

    name: str
    port: int
    target_port: int | str = 0
    protocol: str = "TCP"


class LeaderService(msgspec.Struct, frozen=True):
    """A LeaderLease's ``spec.leaderService``, which defines a Service that routes traffic to the leader."""

    name: str
    ports: tuple[Port, ...]
    type: str = ""
    annotations: dict[str, str] = {}


class Requirement(msgspec.Struct, frozen=True):
    """An entry of a label selector's ``matchExpressions``."""

    key: str
    operator: str
    values: tuple[str, ...] = ()


class Selector(msgspec.Struct, frozen=True, rename="camel"):
    """A label selector."""

    match_labels: dict[str, str] = {}
    match_expressions: tuple[Requirement, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether ``labels`` match this selector. An empty selector matches everything."""
        return all(labels.get(key) == value for key, value in self.match_labels.items()) and all(
            _meets_requirement(requirement, labels) for requirement in self.match_expressions
        )


def _meets_requirement(requirement: Requirement, labels: Mapping[str, str]) -> bool:
    value = labels.get(requirement.key)
    match requirement.operator:
        case "In":
            return value in requirement.values
        case "NotIn":
            return value not in requirement.values
        case "Exists":
            return value is not None
        case _:
            return value is None


class Candidates(msgspec.Struct, frozen=True, rename="camel"):
    """A LeaderLease's ``spec.candidates``, which restricts the pods that may acquire the lease."""

    pod_selector: Selector | None = None
    service_account_names: tuple[str, ...] = ()

    def admits(self, pod: Pod) -> bool:
        """Return whether the pod has the required labels and service account."""
        is_selected = self.pod_selector is None or self.pod_selector.matches(pod.labels)
        return is_selected and (not self.service_account_names or pod.account in self.service_account_names)


class Preference(msgspec.Struct, frozen=True, rename="camel"):
    """A LeaderLease's ``spec.preference``, which determines the preferred candidate in an election."""

    policy: str = PREFERENCE.default
    no_failback: str = ""


class LeaseSpec(msgspec.Struct, frozen=True, rename="camel"):
    """A LeaderLease's ``spec``, with the defaults from the CRD schema.

    If ``renew_deadline`` or ``retry_period`` is empty, its value is derived from the lease duration.
    """

    quorum: str = "default"
    lease_duration: str = "3s"
    renew_deadline: str = ""
    retry_period: str = ""
    lock_delay: str = "0s"
    mode: str = MODE.default
    candidates: Candidates = Candidates()
    preference: Preference = Preference()
    leader_service: LeaderService | None = None
    ready_when: str = "LeaderElected"
    replaces: str = ""
    keys: bool = False
    shards: int = 0

    @property
    def is_set(self) -> bool:
        """Whether it declares keys or shards, and so has no single leader."""
        return self.keys or self.shards > 0


class QuorumSpec(msgspec.Struct, frozen=True, rename="camel"):
    """A LeaderQuorum's ``spec``."""

    endpoints: tuple[str, ...] = ()
    replicas: int = 3
    cluster_uid: str = msgspec.field(default="", name="clusterUID")


def lease_spec(body: Mapping[str, Any]) -> LeaseSpec:
    """Parse the spec of a LeaderLease received from the API server.

    Raises:
        msgspec.ValidationError: The installed CRD schema does not match the schema that the operator expects.
    """
    return msgspec.convert(body.get("spec") or {}, LeaseSpec)


def is_gone(body: Mapping[str, Any]) -> bool:
    """Return whether a LeaderLease is deleted, and does not have to keep working until its Lease is unsealed."""
    metadata = body["metadata"]
    is_kept = FINALIZER_UNSEAL in (metadata.get("finalizers") or ()) and (body.get("spec") or {}).get("replaces")
    return "deletionTimestamp" in metadata and not is_kept


def quorum_spec(body: Mapping[str, Any]) -> QuorumSpec:
    """Parse a LeaderQuorum's spec. Raises the same errors as :func:`lease_spec`."""
    return msgspec.convert(body.get("spec") or {}, QuorumSpec)


def declaration(spec: LeaseSpec, pods: Sequence[Pod]) -> Spec:
    """Convert a LeaderLease spec to the declaration that is stored in the quorum.

    Args:
        spec: The LeaderLease spec.
        pods: Known pods of the namespace. Those that match the selector are allowed to be candidates.

    Raises:
        ConfigError: The spec contains an invalid duration, which the API server should have rejected.
    """
    selector = spec.candidates.pod_selector
    admitted = None
    if selector is not None:
        admitted = tuple(sorted(p.uid for p in pods if not p.is_over and selector.matches(p.labels)))
    delay_ms = LOCK_DELAY.parse(spec.lock_delay, "lockDelay")
    # The nodes would end the trial of a singleton for a preferred pod, or prefer a failed one.
    has_trial = any(pod.standby and pod.standby.is_unproven and not (pod.is_over or pod.is_terminating) for pod in pods)
    preference = Preference() if has_trial else spec.preference
    duration_ms = parse_duration(spec.lease_duration, "leaseDuration") or DURATION_MAX_MS
    deadline_ms = duration_ms * 2 // 3
    retry_ms = duration_ms // 6
    if spec.renew_deadline:
        deadline_ms = RENEW_DEADLINE.parse(spec.renew_deadline, "renewDeadline")
        retry_ms = min(retry_ms, deadline_ms // 4)
    if spec.retry_period:
        retry_ms = RETRY_PERIOD.parse(spec.retry_period, "retryPeriod")
        if not spec.renew_deadline:
            deadline_ms = _default_deadline_ms(duration_ms, retry_ms)
    return Spec(
        duration_ms=duration_ms,
        lock_delay_ms=delay_ms,
        mode=spec.mode,
        service_accounts=tuple(sorted(spec.candidates.service_account_names)),
        pods=admitted,
        source=SOURCE,
        renew_deadline_ms=deadline_ms,
        retry_period_ms=retry_ms,
        preference=preference.policy,
        no_failback_ms=NO_FAILBACK.parse(preference.no_failback or 0, "noFailback"),
        keys=spec.keys,
        shards=spec.shards,
    )


def is_declared_by_hand(declared: Spec) -> bool:
    """Return whether a declaration needs no LeaderLease. Paused shards may be the remains of a deleted one (P12)."""
    return declared.source != SOURCE and not (declared.shards and declared.mode == "Paused")


def set_conflict(name: str, declared: Spec | None, wanted: LeaseSpec | Spec) -> str:
    """Return why a declared set cannot be replaced by ``wanted``, or an empty string if there is no such set (P12).

    The nodes do not refuse a single lease here. They keep the kind, so the write would resume the former set.
    """
    if declared is None or not declared.is_set or (declared.keys, declared.shards) == (wanted.keys, wanted.shards):
        return ""
    if declared.keys:
        return f"{name} is declared with keys at the quorum: stop its holders, then withdraw it or choose another name"
    return (
        f"{name} has {declared.shards} shards at the quorum, and keeps that number because their owners may still "
        f"work: stop them and choose another name, or create the LeaderLease again with shards: {declared.shards}"
    )


def _default_deadline_ms(duration_ms: int, retry_ms: int) -> int:
    """Return the default renewDeadline for a lease that sets retryPeriod explicitly.

    Quorum nodes require renewDeadline to be greater than 1.2 times retryPeriod.
    """
    rounded_down = duration_ms * 2 // 3
    rounded_up = (duration_ms * 2 + 2) // 3
    for deadline_ms in (rounded_down, rounded_up, LONG_RETRY_DEADLINE_MS):
        if can_retry(period_ms=retry_ms, deadline_ms=deadline_ms) and deadline_ms < duration_ms:
            return deadline_ms
    return rounded_down


def is_of_another(quorum: Json | None, namespace: str) -> bool:
    """Return whether an operator in another namespace manages this LeaderQuorum.

    Such a quorum and its leases are ignored, so that two installations do not interfere with each other.
    """
    labels = (quorum or {}).get("metadata", {}).get("labels") or {}
    return bool(labels.get(LABEL_OPERATOR, namespace) != namespace)
