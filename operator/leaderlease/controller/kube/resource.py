"""Data models for the LeaderLease custom resources, and the Kubernetes names, labels and annotations they use."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from leaderlease.client.transport import pod_directory
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT, FINALIZER_UNSEAL
from leaderlease.controller.kube.sidecar_container import SidecarContainer, read_sidecar
from leaderlease.manifest.workloads import list_at, value_at
from leaderlease.net.pems import certificates_in
from leaderlease.parsing.times import parse_duration
from leaderlease.parsing.values import SWITCHES, split_list
from leaderlease.paxos.lease import DURATION_MAX_MS
from leaderlease.wire.session import Spec
from leaderlease.wire.spec import LOCK_DELAY, MODE, NO_FAILBACK, PREFERENCE, RENEW_DEADLINE, RETRY_PERIOD, can_retry

GROUP: Final = "leaderlease.dev"
VERSION: Final = "v1alpha1"
API_VERSION: Final = f"{GROUP}/{VERSION}"
MANAGER: Final = "leaderlease-operator"
"""The field manager name for the operator's writes, also used as the reporting controller in Events."""
SOURCE: Final = "kubernetes"
"""The ``source`` value that identifies lease declarations that the operator manages and may withdraw."""

LABEL_LEASE: Final = f"{GROUP}/lease"
"""Label on every object that belongs to a LeaderLease. Its value is the LeaderLease's name."""
LABEL_ROLE: Final = f"{GROUP}/role"
UNKNOWN_ROLE: Final = "unknown"
"""The value of the role label while the quorum is unavailable."""
LABEL_INJECT: Final = f"{GROUP}/inject"
"""The pod label that lists the sidecar's leases, separated by dots. The value ``false`` disables injection."""
ANNOTATION_LEASES: Final = f"{GROUP}/lease"
"""The pod annotation for a comma-separated list of leases that do not fit in the 63-character injection label."""
ANNOTATION_STATUS: Final = f"{GROUP}/status"
INJECTED: Final = "injected"
ANNOTATION_SIDECAR: Final = f"{GROUP}/sidecar"
"""If this pod annotation is ``false``, the application connects to the nodes itself, with the SDK or ``run``."""
DIRECT: Final = "direct"
"""The injection state of such a pod once it has its credentials."""
VOLUME_IDENTITY: Final = "leaderlease-identity"
ANNOTATION_CA: Final = f"{GROUP}/ca"
"""The pod annotation that holds the sidecar's PEM-encoded CA bundle, which is mounted through the downward API."""
ANNOTATION_WARNING: Final = f"{GROUP}/warning"
"""The pod annotation that stores injection warnings.

It is needed because users do not see the webhook's response when a controller creates the pod.
"""
ANNOTATION_HOST_NETWORK: Final = f"{GROUP}/host-network"
ANNOTATION_KEEP: Final = f"{GROUP}/keep-while-unready"
"""If this pod annotation is ``true``, an unready pod keeps its lease even when another candidate is ready."""
SIDECAR: Final = "leaderlease"
"""Name of the sidecar's container."""
ANNOTATION_DEFAULT_CONTAINER: Final = "kubectl.kubernetes.io/default-container"
MESH_PROXIES: Final = frozenset(
    ("istio-proxy", "linkerd-proxy", "kuma-sidecar", "consul-dataplane", "envoy-sidecar", "daprd", "queue-proxy")
)
"""Names of proxy containers added by service meshes and similar tools. Some are listed before the application."""
LABEL_MANAGED: Final = "app.kubernetes.io/managed-by"
MANAGED_BY: Final = "leaderlease"
ANNOTATION_HINT: Final = f"{GROUP}/hint"
HINT: Final = (
    "A copy of the quorum's decisions, which may be stale. Nothing reads it back, and changing it does not change the "
    "leader."
)
LONG_RETRY_DEADLINE_MS: Final = 2_000
"""The default renewDeadline when two thirds of leaseDuration would be too short for the configured retryPeriod.

The CRD schema contains the same value.
"""
PROBE_PERIOD_S: Final = 10
"""The Kubernetes default for a probe's periodSeconds."""

Json = dict[str, Any]
_DRAIN: Final = re.compile(r"""(?:^|\s)--drain[=\s]+["']?([^\s"']*)""")


class Kind(msgspec.Struct, frozen=True):
    """A Kubernetes resource type.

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
        """The ``apiVersion`` string, which is ``group/version``, or just the version for the core API group."""
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str = "", name: str = "", sub: str = "") -> str:
        """Return the API path of one object, of a namespace's collection, or of the cluster-wide collection."""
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
"""The kinds of objects that a LeaderLease owns. They are watched with a ``LABEL_LEASE`` label selector."""


class Pod(msgspec.Struct, frozen=True):
    """The pod fields that the operator needs.

    Attributes:
        is_over: Whether the pod is in the Succeeded or Failed phase.
        injected: The leases listed in the pod's injection label and lease annotation.
        sidecar: The injection state, as returned by :func:`sidecar_state`.
        warning: The warnings that were recorded during injection.
        ca_digest: A digest of the CA certificates that the pod trusts. Empty if TLS is disabled.
        ips: All of the pod's IP addresses, starting with ``ip``.
        keeps: Whether the pod keeps its lease while it is not ready.
        account: The pod's ServiceAccount name.
        drains: Whether it releases its lease itself when it is deleted: its sidecar runs with ``--drain``, or it needs
            no sidecar. A request to step down would give the command of ``run`` a second SIGTERM.
        has_exited: Whether the application container has exited and has not restarted yet.
        restarts: The application container's restart count.
        probe_period_s: How long the pod's probes may take to detect that it has started.
        annotated: The value of the injection label's key among the annotations, where it has no effect.
        container: The sidecar's container, if the pod has one.
        is_pending: Whether a container of the pod has not started yet.
        workload: The object with the pod's template, such as ``deployment/web``, if that template can be edited.
        annotated_lease: The Lease that its annotation asks an endpoint for.
        running_since: The latest start of its sidecar or application, or empty while the application is not running.
        is_direct: Whether it asks for credentials instead of a sidecar.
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
    annotated: str = ""
    container: SidecarContainer = SidecarContainer()
    workload: str = ""
    is_pending: bool = False
    annotated_lease: str = ""
    running_since: str = ""
    is_direct: bool = False

    def address(self, family: str) -> str:
        """Return the pod's address for ``family`` (``IPv4`` or ``IPv6``), or an empty string if it has none."""
        return next((ip for ip in self.ips or (self.ip,) if ip and (":" in ip) == (family == "IPv6")), "")

    @property
    def is_last(self) -> bool:
        """Whether the pod has the lowest priority in elections because it is unready or terminating."""
        return not (self.keeps or self.is_over) and (self.is_terminating or not self.is_ready)

    @property
    def addition(self) -> str:
        """What injection adds to the pod, for messages."""
        return "credentials" if self.is_direct else "sidecar"

    @property
    def role(self) -> str:
        """The value of the pod's role label, or an empty string if the label is not set."""
        return self.labels.get(LABEL_ROLE, "")


def lease_names(metadata: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the lease names from a pod's injection label and lease annotation, in order and without validation."""
    label = (metadata.get("labels") or {}).get(LABEL_INJECT, "")
    more = (metadata.get("annotations") or {}).get(ANNOTATION_LEASES, "")
    found = [*(label.split(".") if label != "false" else ()), *split_list(more)]
    return tuple(dict.fromkeys(name for name in found if name))


def _is_annotation_true(metadata: Mapping[str, Any], annotation: str) -> bool:
    """Return whether a boolean annotation is set to true. Invalid values, which the webhook rejects, count as false."""
    return SWITCHES.get((metadata.get("annotations") or {}).get(annotation, "").strip().lower(), False)


def _declines_sidecar(metadata: Mapping[str, Any]) -> bool:
    return SWITCHES.get((metadata.get("annotations") or {}).get(ANNOTATION_SIDECAR, "").strip().lower()) is False


def _has_pod_directory(spec: Mapping[str, Any]) -> bool:
    """Return whether a pod was injected without a sidecar. Unlike annotations, its volumes cannot be edited."""
    return any(
        value_at(item, ("path",)) == pod_directory.POD_UID
        for volume in spec.get("volumes") or ()
        if volume.get("name") == VOLUME_IDENTITY
        for source in list_at(volume, ("projected", "sources"))
        for item in list_at(source, ("downwardAPI", "items"))
    )


def containers_of(spec: Mapping[str, Any]) -> list[Json]:
    """Return a pod's init containers, followed by its regular containers."""
    return [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]


def sidecar_state(pod: Mapping[str, Any]) -> str:
    """Return a pod's sidecar injection state.

    For a pod with a sidecar container, the state is ``injected``, or ``own`` if the pod defined the container itself.
    For any other pod, the state is ``direct`` (injected without a sidecar), ``off`` (not requested), ``host network``
    or ``windows`` (excluded), or ``wanted`` (requested but missing).

    The status annotation alone does not prove injection, because it may have been copied, or another webhook may have
    removed the container.
    """
    metadata = pod.get("metadata") or {}
    spec = pod.get("spec") or {}
    annotations = metadata.get("annotations") or {}
    has_sidecar = any(container.get("name") == SIDECAR for container in containers_of(spec))
    is_labelled = (metadata.get("labels") or {}).get(LABEL_INJECT, "false") != "false"
    if has_sidecar and annotations.get(ANNOTATION_STATUS) == INJECTED:
        return INJECTED
    if _has_pod_directory(spec):
        return DIRECT
    if is_labelled and _declines_sidecar(metadata):
        return "wanted"  # the exclusions below concern only a sidecar
    if has_sidecar:
        return "own"
    if not is_labelled:
        return "off"
    if spec.get("hostNetwork") and not _is_annotation_true(metadata, ANNOTATION_HOST_NETWORK):
        return "host network"
    selector = spec.get("nodeSelector") or {}
    if "windows" in ((spec.get("os") or {}).get("name"), selector.get("kubernetes.io/os")):
        return "windows"
    return "wanted"


def application_container(pod: Json) -> str:
    """Return the name of the pod's application container.

    This is the container named by the ``kubectl.kubernetes.io/default-container`` annotation, or else the first
    container that is not a proxy. Return an empty string if the pod contains only proxies and the LeaderLease sidecar.
    """
    names: list[str] = [one.get("name") or "" for one in (pod.get("spec") or {}).get("containers") or ()]
    default = ((pod.get("metadata") or {}).get("annotations") or {}).get(ANNOTATION_DEFAULT_CONTAINER)
    if default in names and default != SIDECAR:
        return str(default)
    return next((name for name in names if name not in MESH_PROXIES and name != SIDECAR), "")


def pod_of(body: Mapping[str, Any]) -> Pod:
    """Convert a pod manifest to a ``Pod``, keeping only the fields that the operator needs."""
    metadata = body["metadata"]
    status = body.get("status") or {}
    conditions = status.get("conditions") or ()
    spec = body.get("spec") or {}
    name = application_container(dict(body))
    containers = containers_of(spec)
    sidecars = (read_sidecar(one, status) for one in containers if one.get("name") == SIDECAR)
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
        drains=_has_pod_directory(spec) or any(map(_is_draining_sidecar, containers)),
        has_exited=_has_exited(application),
        restarts=application.get("restartCount", 0),
        probe_period_s=max(map(_probe_period_s, containers), default=0),
        annotated=(metadata.get("annotations") or {}).get(LABEL_INJECT, ""),
        container=next(sidecars, SidecarContainer()),
        workload=_workload(metadata),
        is_pending=status.get("phase") == "Pending",
        annotated_lease=(metadata.get("annotations") or {}).get(ANNOTATION_ENDPOINT, ""),
        running_since=_running_since(status, name),
        is_direct=_declines_sidecar(metadata),
    )


def _running_since(status: Json, application: str) -> str:
    statuses = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    starts: Json = {one["name"]: ((one.get("state") or {}).get("running") or {}).get("startedAt") for one in statuses}
    return str(max(starts[application], starts.get(SIDECAR) or "")) if starts.get(application) else ""


def _workload(metadata: Mapping[str, Any]) -> str:
    """Return the Deployment, StatefulSet or DaemonSet of a pod, as kubectl names it, or else an empty string."""
    for owner in metadata.get("ownerReferences") or ():
        kind, name = owner.get("kind", ""), owner.get("name", "")
        suffix = f"-{(metadata.get('labels') or {}).get('pod-template-hash')}"
        if kind == "ReplicaSet" and name.endswith(suffix):
            return f"deployment/{name.removesuffix(suffix)}"
        if kind in ("StatefulSet", "DaemonSet"):
            return f"{kind.lower()}/{name}"
    return ""


def _is_draining_sidecar(container: Json) -> bool:
    """Return whether a container runs the LeaderLease sidecar with ``--drain``.

    A manually added sidecar may have any container name, and may be started through a shell.
    """
    line = " ".join((*(container.get("command") or ()), *(container.get("args") or ())))
    if container.get("name") != SIDECAR and "sidecar" not in line.split():
        return False
    # A value from a ConfigMap is unknown here. It counts as set, because SIGTERM hands the lease over in any case.
    variables = [one for one in container.get("env") or () if one.get("name") == "LEADERLEASE_DRAIN"]
    values = ["unknown" if "valueFrom" in one else one.get("value", "") for one in variables] + _DRAIN.findall(line)
    return bool(values) and values[-1].strip().lower() not in ("", "none")


def _has_exited(status: Json) -> bool:
    """Return whether a container has exited and has not been restarted yet."""
    state = status.get("state") or {}
    return "terminated" in state or ("waiting" in state and "terminated" in (status.get("lastState") or {}))


def _probe_period_s(container: Json) -> int:
    """Return the longest time that a healthy container may take to pass its startup and readiness probes."""
    probes = [container[kind] for kind in ("startupProbe", "readinessProbe") if container.get(kind)]
    return sum(probe.get("periodSeconds", PROBE_PERIOD_S) * probe.get("successThreshold", 1) for probe in probes)


def is_admitted(declared: Spec, pod: Pod) -> bool:
    """Return whether a lease declaration allows the pod to be a candidate."""
    is_selected = declared.pods is None or pod.uid in declared.pods
    return is_selected and (not declared.service_accounts or pod.account in declared.service_accounts)


def certificates_digest(pem: str) -> str:
    """Return an order-independent digest of the certificates in ``pem``, or an empty string if there are none.

    A private key changes the digest, so that the operator replaces an annotation that 0.10.0 wrote with one.
    """
    blocks = sorted({"".join(block.split()) for block in certificates_in(pem)})
    return hashlib.sha256(f"{blocks}{'PRIVATE KEY' in pem}".encode()).hexdigest()[:16] if blocks else ""


class Port(msgspec.Struct, frozen=True, rename="camel"):
    """A port in a LeaderLease's ``spec.leaderService``."""

    name: str
    port: int
    target_port: int = 0
    protocol: str = "TCP"


class LeaderService(msgspec.Struct, frozen=True):
    """A LeaderLease's ``spec.leaderService``, which defines a Service that routes traffic to the leader."""

    name: str
    ports: tuple[Port, ...]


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


def controllers_of(body: Mapping[str, Any]) -> list[Json]:
    """Return the owner references of an object that are marked as its controller."""
    return [owner for owner in (body.get("metadata") or {}).get("ownerReferences") or () if owner.get("controller")]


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
        pods: All known pods in the namespace. Pods that match the selector are allowed to be candidates.

    Raises:
        ConfigError: The spec contains an invalid duration, which the API server should have rejected.
    """
    selector = spec.candidates.pod_selector
    admitted = None
    if selector is not None:
        admitted = tuple(sorted(p.uid for p in pods if not p.is_over and selector.matches(p.labels)))
    delay_ms = LOCK_DELAY.parse(spec.lock_delay, "lockDelay")
    preference = spec.preference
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


def lease_named(kind: str, metadata: Mapping[str, Any]) -> str:
    """Return the lease that an object declares, as ``namespace/name``, or an empty string for any other kind."""
    return f"{metadata.get('namespace')}/{metadata.get('name')}" if kind == LEADER_LEASE.name else ""
