"""Our resources as the API server hands them out, and the names that we use in Kubernetes."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from leaderlease.parsing.times import parse_duration
from leaderlease.parsing.values import SWITCHES, split_list
from leaderlease.paxos.lease import DURATION_MAX_MS
from leaderlease.wire.session import Spec
from leaderlease.wire.spec import LOCK_DELAY, MODE, NO_FAILBACK, PREFERENCE, RENEW_DEADLINE, RETRY_PERIOD, can_retry

GROUP: Final = "leaderlease.dev"
VERSION: Final = "v1alpha1"
API_VERSION: Final = f"{GROUP}/{VERSION}"
MANAGER: Final = "leaderlease-operator"
"""Field manager of every write, and reporting controller of every Event."""
SOURCE: Final = "kubernetes"
"""Marks the declarations that the operator manages and may withdraw."""

LABEL_LEASE: Final = f"{GROUP}/lease"
"""On every object that belongs to a LeaderLease: its name."""
LABEL_ROLE: Final = f"{GROUP}/role"
UNKNOWN_ROLE: Final = "unknown"
"""Value of that label while the quorum does not answer."""
LABEL_INJECT: Final = f"{GROUP}/inject"
"""On a pod: the lease that its sidecar campaigns for; several are separated by dots. ``false`` disables injection."""
ANNOTATION_LEASES: Final = f"{GROUP}/lease"
"""On a pod: further leases of its sidecar, separated by commas, because a label value is limited to 63 characters."""
ANNOTATION_STATUS: Final = f"{GROUP}/status"
INJECTED: Final = "injected"
ANNOTATION_CA: Final = f"{GROUP}/ca"
"""Annotation of a pod: PEM of the CAs that its sidecar trusts. The downward API makes a file of it."""
ANNOTATION_WARNING: Final = f"{GROUP}/warning"
"""On a pod: the warnings of its injection. Nobody sees the webhook's answer if a controller creates the pod."""
ANNOTATION_HOST_NETWORK: Final = f"{GROUP}/host-network"
ANNOTATION_KEEP: Final = f"{GROUP}/keep-while-unready"
"""On a pod: with ``true``, it keeps its lease while it is not ready, even if another candidate is ready."""
SIDECAR: Final = "leaderlease"
"""Name of the sidecar's container."""
ANNOTATION_DEFAULT_CONTAINER: Final = "kubectl.kubernetes.io/default-container"
MESH_PROXIES: Final = frozenset(
    ("istio-proxy", "linkerd-proxy", "kuma-sidecar", "consul-dataplane", "envoy-sidecar", "daprd", "queue-proxy")
)
"""Containers that service meshes and similar tools add to a pod, some of them before the application."""
LABEL_MANAGED: Final = "app.kubernetes.io/managed-by"
MANAGED_BY: Final = "leaderlease"
ANNOTATION_HINT: Final = f"{GROUP}/hint"
HINT: Final = (
    "A copy of the quorum's decisions, which may be stale. Nothing reads it back, and changing it does not change the "
    "leader."
)
LONG_RETRY_DEADLINE_MS: Final = 2_000
"""The default renewDeadline if two thirds of leaseDuration are too short for retryPeriod. The schema has it, too."""
PROBE_PERIOD_S: Final = 10
"""The default of Kubernetes."""

Json = dict[str, Any]
_DRAIN: Final = re.compile(r"""(?:^|\s)--drain[=\s]+["']?([^\s"']*)""")
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)


class Kind(msgspec.Struct, frozen=True):
    """A kind of object at the API server.

    Attributes:
        plural: The resource name in API paths.
    """

    name: str
    group: str
    version: str
    plural: str
    is_namespaced: bool = True

    @property
    def api_version(self) -> str:
        """``group/version``, or the version alone for the core group."""
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str = "", name: str = "", sub: str = "") -> str:
        """Return the path of one object, of a namespace's collection, or of all."""
        path = f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"
        if namespace and self.is_namespaced:
            path += f"/namespaces/{namespace}"
        path += f"/{self.plural}"
        return path + (f"/{name}" if name else "") + (f"/{sub}" if sub else "")


LEADER_LEASE: Final = Kind("LeaderLease", group=GROUP, version=VERSION, plural="leaderleases")
LEADER_QUORUM: Final = Kind("LeaderQuorum", group=GROUP, version=VERSION, plural="leaderquorums", is_namespaced=False)
POD: Final = Kind("Pod", group="", version="v1", plural="pods")
STATEFUL_SET: Final = Kind("StatefulSet", group="apps", version="v1", plural="statefulsets")
CONFIG_MAP: Final = Kind("ConfigMap", group="", version="v1", plural="configmaps")
SERVICE: Final = Kind("Service", group="", version="v1", plural="services")
ENDPOINT_SLICE: Final = Kind("EndpointSlice", group="discovery.k8s.io", version="v1", plural="endpointslices")
LEASE: Final = Kind("Lease", group="coordination.k8s.io", version="v1", plural="leases")
EVENT: Final = Kind("Event", group="events.k8s.io", version="v1", plural="events")
CHILDREN: Final = (LEASE, SERVICE, ENDPOINT_SLICE)
"""Kinds that belong to a LeaderLease; watched by ``LABEL_LEASE``."""


class Pod(msgspec.Struct, frozen=True):
    """The parts of a pod that the operator needs.

    Attributes:
        is_over: It has ended permanently: succeeded or failed.
        injected: The leases that its sidecar campaigns for, as its label and annotation say.
        sidecar: From :func:`sidecar_state`.
        warning: The warnings of its injection.
        ca_digest: Digest of the CAs that it trusts; empty without TLS.
        ips: All its addresses, ``ip`` first.
        keeps: It keeps its lease while it is not ready.
        account: Its ServiceAccount.
        drains: Its sidecar has ``--drain``.
        has_exited: The application's container has exited, and does not run again yet.
        restarts: How often the application's container was restarted.
        probe_period_s: How long its probes may take to notice that it has started.
    """

    namespace: str
    name: str
    uid: str
    labels: dict[str, str]
    ip: str
    node: str
    is_ready: bool
    is_terminating: bool
    is_over: bool
    version: str = ""
    injected: frozenset[str] = frozenset()
    sidecar: str = "off"
    ca_digest: str = ""
    ips: tuple[str, ...] = ()
    keeps: bool = False
    account: str = ""
    warning: str = ""
    drains: bool = False
    has_exited: bool = False
    restarts: int = 0
    probe_period_s: int = 0

    def address(self, family: str) -> str:
        """Return its address of a family, ``IPv4`` or ``IPv6``; empty if it has none."""
        return next((ip for ip in self.ips or (self.ip,) if ip and (":" in ip) == (family == "IPv6")), "")

    @property
    def is_last(self) -> bool:
        """Whether the pod comes last among the candidates because it is not ready."""
        return not (self.keeps or self.is_over) and (self.is_terminating or not self.is_ready)

    @property
    def role(self) -> str:
        """Its role label; empty without one."""
        return self.labels.get(LABEL_ROLE, "")


def lease_names(metadata: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the leases that a pod names, unchecked: those of the label, then those of the annotation."""
    label = (metadata.get("labels") or {}).get(LABEL_INJECT, "")
    more = (metadata.get("annotations") or {}).get(ANNOTATION_LEASES, "")
    found = [*(label.split(".") if label != "false" else ()), *split_list(more)]
    return tuple(dict.fromkeys(name for name in found if name))


def _is_annotation_true(metadata: Mapping[str, Any], annotation: str) -> bool:
    """Return whether an annotation is true. The webhook refuses values that are neither true nor false."""
    return SWITCHES.get((metadata.get("annotations") or {}).get(annotation, "").strip().lower(), False)


def containers_of(spec: Mapping[str, Any]) -> list[Json]:
    """Return the init containers and the containers of a pod."""
    return [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]


def sidecar_state(pod: Mapping[str, Any]) -> str:
    """Return the state of a pod's sidecar: ``injected``, or ``own`` if the pod brought a container of that name.

    A pod without a sidecar is ``off``, ``host network``, ``windows`` or ``wanted``. The annotation alone proves
    nothing: it may be copied, and another webhook may have dropped the container.
    """
    metadata, spec = pod.get("metadata") or {}, pod.get("spec") or {}
    annotations = metadata.get("annotations") or {}
    if any(container.get("name") == SIDECAR for container in containers_of(spec)):
        return "injected" if annotations.get(ANNOTATION_STATUS) == INJECTED else "own"
    if (metadata.get("labels") or {}).get(LABEL_INJECT, "false") == "false":
        return "off"
    if spec.get("hostNetwork") and not _is_annotation_true(metadata, ANNOTATION_HOST_NETWORK):
        return "host network"
    selector = spec.get("nodeSelector") or {}
    if "windows" in ((spec.get("os") or {}).get("name"), selector.get("kubernetes.io/os")):
        return "windows"
    return "wanted"


def application_container(pod: Json) -> str:
    """Return the name of the application's container; empty if the pod has only proxies and our sidecar.

    It is the container that ``kubectl.kubernetes.io/default-container`` names, or else the first that is not a proxy.
    """
    names: list[str] = [one.get("name") or "" for one in (pod.get("spec") or {}).get("containers") or ()]
    default = ((pod.get("metadata") or {}).get("annotations") or {}).get(ANNOTATION_DEFAULT_CONTAINER)
    if default in names and default != SIDECAR:
        return str(default)
    return next((name for name in names if name not in MESH_PROXIES and name != SIDECAR), "")


def pod_of(body: Mapping[str, Any]) -> Pod:
    """Extract the fields of a pod that the operator needs."""
    metadata, status = body["metadata"], body.get("status") or {}
    conditions = status.get("conditions") or ()
    spec, name = body.get("spec") or {}, application_container(dict(body))
    containers = containers_of(spec)
    application: Json = next((one for one in status.get("containerStatuses") or () if one.get("name") == name), {})
    return Pod(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        labels=dict(metadata.get("labels") or {}),
        ip=status.get("podIP") or "",
        node=spec.get("nodeName") or "",
        is_ready=any(c["type"] == "Ready" and c["status"] == "True" for c in conditions),
        is_terminating="deletionTimestamp" in metadata,
        is_over=status.get("phase") in ("Succeeded", "Failed"),
        version=metadata.get("resourceVersion", ""),
        injected=frozenset(lease_names(metadata)),
        sidecar=sidecar_state(body),
        warning=(metadata.get("annotations") or {}).get(ANNOTATION_WARNING, ""),
        ca_digest=certificates_digest((metadata.get("annotations") or {}).get(ANNOTATION_CA, "")),
        ips=tuple(one["ip"] for one in status.get("podIPs") or () if one.get("ip")),
        keeps=_is_annotation_true(metadata, ANNOTATION_KEEP),
        account=spec.get("serviceAccountName") or "",
        drains=any(map(_is_draining_sidecar, containers)),
        has_exited=_has_exited(application),
        restarts=application.get("restartCount", 0),
        probe_period_s=max(map(_probe_period_s, containers), default=0),
    )


def _is_draining_sidecar(container: Json) -> bool:
    """Return whether a container is a sidecar with ``--drain``. People who write it may use any name, or a shell."""
    line = " ".join((*(container.get("command") or ()), *(container.get("args") or ())))
    if container.get("name") != SIDECAR and "sidecar" not in line.split():
        return False
    # A value from a ConfigMap is unknown here. It counts as set, because SIGTERM hands the lease over in any case.
    variables = [one for one in container.get("env") or () if one.get("name") == "LEADERLEASE_DRAIN"]
    values = ["unknown" if "valueFrom" in one else one.get("value", "") for one in variables] + _DRAIN.findall(line)
    return bool(values) and values[-1].strip().lower() not in ("", "none")


def _has_exited(status: Json) -> bool:
    """Return whether a container is down after an exit. It may wait for its restart."""
    state = status.get("state") or {}
    return "terminated" in state or ("waiting" in state and "terminated" in (status.get("lastState") or {}))


def _probe_period_s(container: Json) -> int:
    """Return the time for a startup probe, and then a readiness probe, to pass if they have just failed."""
    probes = [container[kind] for kind in ("startupProbe", "readinessProbe") if container.get(kind)]
    return sum(probe.get("periodSeconds", PROBE_PERIOD_S) * probe.get("successThreshold", 1) for probe in probes)


def is_admitted(declared: Spec, pod: Pod) -> bool:
    """Return whether a declaration admits a pod as a candidate."""
    is_selected = declared.pods is None or pod.uid in declared.pods
    return is_selected and (not declared.service_accounts or pod.account in declared.service_accounts)


def certificates_digest(pem: str) -> str:
    """Return a digest that is equal for texts with the same certificates; empty for a text without any."""
    blocks = sorted({"".join(block.split()) for block in _CERTIFICATE.findall(pem)})
    return hashlib.sha256("\n".join(blocks).encode()).hexdigest()[:16] if blocks else ""


class Port(msgspec.Struct, frozen=True, rename="camel"):
    """A port of ``leaderService``."""

    name: str
    port: int
    target_port: int = 0
    protocol: str = "TCP"


class LeaderService(msgspec.Struct, frozen=True):
    """``spec.leaderService``."""

    name: str
    ports: tuple[Port, ...]


class Requirement(msgspec.Struct, frozen=True):
    """One of ``matchExpressions``."""

    key: str
    operator: str
    values: tuple[str, ...] = ()


class Selector(msgspec.Struct, frozen=True, rename="camel"):
    """A label selector."""

    match_labels: dict[str, str] = {}
    match_expressions: tuple[Requirement, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether an object with these labels is selected; an empty selector selects all."""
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
    """``spec.candidates``."""

    pod_selector: Selector | None = None
    service_account_names: tuple[str, ...] = ()


class Preference(msgspec.Struct, frozen=True, rename="camel"):
    """``spec.preference``."""

    policy: str = PREFERENCE.default
    no_failback: str = ""


class LeaseSpec(msgspec.Struct, frozen=True, rename="camel"):
    """``spec`` of a LeaderLease, with the schema's defaults. Other unset times are derived from the duration."""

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


class QuorumSpec(msgspec.Struct, frozen=True, rename="camel"):
    """``spec`` of a LeaderQuorum."""

    endpoints: tuple[str, ...] = ()
    replicas: int = 3
    cluster_uid: str = msgspec.field(default="", name="clusterUID")


def lease_spec(body: Mapping[str, Any]) -> LeaseSpec:
    """Read the spec of a LeaderLease that the API server has accepted.

    Raises:
        msgspec.ValidationError: The API server has another schema.
    """
    return msgspec.convert(body.get("spec") or {}, LeaseSpec)


def quorum_spec(body: Mapping[str, Any]) -> QuorumSpec:
    """Read the spec of a LeaderQuorum; raises as :func:`lease_spec`."""
    return msgspec.convert(body.get("spec") or {}, QuorumSpec)


def declaration(spec: LeaseSpec, pods: Sequence[Pod]) -> Spec:
    """Return the declaration for the quorum.

    Args:
        spec: The spec of the LeaderLease.
        pods: All known pods of the namespace; those that match the selector are admitted.

    Raises:
        ConfigError: A duration that the API server should have refused.
    """
    selector = spec.candidates.pod_selector
    admitted = None
    if selector is not None:
        admitted = tuple(sorted(p.uid for p in pods if not p.is_over and selector.matches(p.labels)))
    delay_ms = LOCK_DELAY.parse(spec.lock_delay, "lockDelay")
    preference = spec.preference
    duration_ms = parse_duration(spec.lease_duration, "leaseDuration") or DURATION_MAX_MS
    deadline_ms, retry_ms = duration_ms * 2 // 3, duration_ms // 6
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
    )


def _default_deadline_ms(duration_ms: int, retry_ms: int) -> int:
    """Return the renewDeadline for a given retryPeriod. Nodes require more than 1.2 times that period."""
    rounded_down, rounded_up = duration_ms * 2 // 3, (duration_ms * 2 + 2) // 3
    for deadline_ms in (rounded_down, rounded_up, LONG_RETRY_DEADLINE_MS):
        if can_retry(period_ms=retry_ms, deadline_ms=deadline_ms) and deadline_ms < duration_ms:
            return deadline_ms
    return rounded_down
