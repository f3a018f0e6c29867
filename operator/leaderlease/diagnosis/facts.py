"""What is known about a lease. The command line, the kubectl plugin and the operator each know a part of it."""

import msgspec

from leaderlease.base.parsing.names import split_part
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explanation import AddedJob, Job, Leader, Term
from leaderlease.diagnosis.sets import Parts
from leaderlease.wire.session import Applicant, EndpointRefusal, NodeStatus, Spec, Transition
from leaderlease.wire.session.job_records import JobRecord
from leaderlease.wire.session.members import MemberEndpoint
from leaderlease.wire.session.queries import LastHeld, RefusedClient
from leaderlease.wire.standing import Standing


class NodeFacts(msgspec.Struct, frozen=True):
    """The answers of the node at one endpoint.

    Attributes:
        status: None unless the node serves clients.
        standing: None unless the node answers. That for a client with a token may have only a reason and a cause.
        failure: Why the node has given no status, or could not read the lease.
        is_too_old: Whether the node runs a release with which this one does not work.
        announced: The addresses at which the members serve clients, as far as this node knows them.
    """

    endpoint: str
    status: NodeStatus | None = None
    standing: Standing | None = None
    failure: str = ""
    is_too_old: bool = False
    round_trip_ms: float | None = None
    announced: tuple[MemberEndpoint, ...] = ()

    @property
    def reason(self) -> str:
        """The problem that the node reports, or else the failure. Empty if there is neither."""
        return (self.standing.reason if self.standing is not None else "") or self.failure


class LeaseFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a lease, and its declaration.

    Attributes:
        spec: The declaration, or None if the lease is not declared.
        is_automatic: Whether the nodes grant leases that are not declared.
        holder: The holder that the nodes store, also during its lock delay.
        is_permanent: Whether the latest term is a permanent lock.
        is_changing: Whether a grant has begun that no majority has confirmed yet.
        is_in_lock_delay: Whether the holder's time has run out, and the lock delay has not.
        expired_at_ms: When the lock delay began, on the wall clock, if that is known.
        renewed_at_ms: The last renewal before that lock delay.
        remaining_ms: The time until the nodes grant the lease again, if that is known and limited.
        is_copy: Whether these facts come from the status of the LeaderLease, which may be out of date.
        is_idle: Whether this set is known to have granted nothing recently. Locks can be too short to be seen.
        is_unrenewed: Whether no node knows of a renewal within the duration, although the holder's time still runs.
        is_connected, disconnected_ms: As in ``LeaseInfo``.
    """

    spec: Spec | None
    is_automatic: bool = False
    holder: Leader | None = None
    term: int = 0
    is_permanent: bool = False
    is_changing: bool = False
    is_in_lock_delay: bool = False
    expired_at_ms: int | None = None
    renewed_at_ms: int | None = None
    remaining_ms: int | None = None
    is_copy: bool = False
    is_idle: bool = False
    is_unrenewed: bool = False
    is_connected: bool | None = None
    disconnected_ms: int | None = None

    @property
    def leader(self) -> Leader | None:
        """The holder, unless its grant is unconfirmed or its time has run out."""
        return None if self.is_changing or self.is_in_lock_delay else self.holder


class Replacement(msgspec.Struct, frozen=True):
    """What a LeaderLease with ``spec.replaces`` says about its seal.

    Attributes:
        lease: The Kubernetes Lease that it replaces.
        reason: The reason of ``why`` for its condition ``Sealed``. Empty if that condition is true, or missing.
        message: The message of that condition.
    """

    lease: str
    reason: str = ""
    message: str = ""
    is_deleting: bool = False


class RefusalReport(msgspec.Struct, frozen=True):
    """The latest refusal of a Lease endpoint. ``code`` is a ``Code``, unless the endpoint is of a later release.

    ``field`` and ``least_duration_s`` are those of the endpoint's ``Refusal``.
    """

    code: str
    message: str = ""
    age_ms: int = 0
    field: str = ""
    least_duration_s: int = 0


class RefusedWrite(msgspec.Struct, frozen=True):
    """The latest refusal of a write gate. ``request`` is ``METHOD PATH``. A log does not show its age."""

    request: str
    age_ms: int | None = None


class EndpointReport(msgspec.Struct, frozen=True):
    """What a Lease endpoint says about its program.

    Attributes:
        requests: The number of requests for the served Lease. None if it is unknown; a log shows only the first one.
        last_request_ms: The age of the latest one, if that is known.
        other_leases: The other Leases that the program has asked for.
    """

    requests: int | None = None
    last_request_ms: int | None = None
    refusal: RefusalReport | None = None
    other_leases: tuple[str, ...] = ()
    refused_write: RefusedWrite | None = None


class SidecarReport(msgspec.Struct, frozen=True):
    """What a sidecar says about a lease. The attributes are those of its ``GET /v1/leases/NAME``.

    ``state`` is empty if the report was taken from a log that does not show it, and ``silent`` if the pod's host did
    not answer. ``cause`` is None if the answer lacks that key.
    """

    state: str = ""
    reason: str = ""
    is_leader: bool = False
    is_stale: bool = False
    term: int = 0
    endpoint: EndpointReport | None = None
    cause: str | None = None
    identity: str = ""


class LogRecord(msgspec.Struct, frozen=True):
    """One record of a sidecar's log, with the fields of ``log_fields.about``."""

    logger: str = ""
    msg: str = ""
    event: str = ""
    cause: str = ""
    refusal: str = ""
    field: str = ""
    least_duration_s: int = 0
    lease: str = ""
    term: int = 0


class Exit(msgspec.Struct, frozen=True, kw_only=True):
    """How a container of a singleton has last exited.

    Attributes:
        reason: The kubelet's word for it, such as ``OOMKilled``.
        at: The time, as the kubelet has written it.
        is_init: Whether it is an init container, such as the one that copies the wrapper.
        is_previous: Whether ``kubectl logs`` needs ``--previous`` for that run.
    """

    container: str
    code: int
    reason: str
    at: str
    restarts: int
    is_init: bool
    is_previous: bool


class PodFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A pod in the namespace of the lease.

    Attributes:
        workload: The object with its template, such as ``deployment/web``. May be empty.
        leases: The leases that its injection label and lease annotation name.
        annotated: The value of ``leaderlease.dev/inject`` among its annotations, where it has no effect.
        sidecar: ``injected``, ``own``, ``direct``, ``off``, ``wanted``, ``host network`` or ``windows``.
        sidecar_leases: The leases in the arguments of its sidecar, which a later change of the label does not reach.
        is_selected: Whether ``candidates.podSelector`` matches it. None if the lease has no selector.
        not_running: Why its sidecar does not run, or an empty string.
        failure: Why its application has exited or cannot start, or an empty string.
        endpoints: The nodes that its sidecar connects to, if they are known.
        report: What its sidecar says, or None if that is unknown.
        serves: If its sidecar is a Lease endpoint, the Lease that it serves.
        annotated_lease: The value of its annotation ``leaderlease.dev/lease-endpoint``.
        running_ms: How long both its endpoint and its program have been running. None if one of them is not.
        sets: The option of its sidecar that names each set: ``locks`` or ``shards``.
        is_singleton: Whether its program runs under a copy of the wrapper, or asks for one.
        withheld_for: The reason for which the operator keeps it from being ready as a singleton's standby, if any.
        last_exit: The last exit in a singleton, if it is recent or the container is still not running.
    """

    name: str
    uid: str = ""
    account: str = ""
    workload: str = ""
    labels: dict[str, str] = {}
    leases: frozenset[str] = frozenset()
    annotated: str = ""
    sidecar: str = "off"
    sidecar_leases: frozenset[str] = frozenset()
    is_selected: bool | None = None
    is_ready: bool = True
    not_running: str = ""
    failure: str = ""
    endpoints: tuple[str, ...] = ()
    report: SidecarReport | None = None
    serves: str = ""
    annotated_lease: str = ""
    running_ms: int | None = 0
    sets: dict[str, str] = {}
    is_singleton: bool = False
    withheld_for: str = ""
    last_exit: Exit | None = None


class WorkloadFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A Deployment, StatefulSet or DaemonSet in the namespace of the lease.

    Attributes:
        name: The kind and the name, such as ``deployment/web``.
        own_leases: The leases in its own injection label, where they have no effect.
        leases: The leases that its pod template names.
        is_selected: Whether ``candidates.podSelector`` matches its pod template.
        failure: Why its controller cannot create pods, if its status says so.
    """

    name: str
    own_leases: frozenset[str] = frozenset()
    leases: frozenset[str] = frozenset()
    is_selected: bool = False
    has_pods: bool = False
    is_scaled_to_zero: bool = False
    failure: str = ""


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The input of ``explain``.

    Attributes:
        name: The lease, as ``namespace/name`` or ``namespace/name/part``.
        lease: None if the lease could not be read. A part has the declaration of its set.
        last_held: For a lease that could not be read, the last holder that a node without a majority knows.
        parts: The holders in a set, or in the set of a shard. None if they are unknown.
        whole: For a part without a declaration, the lease that has the name of its set. None if it is unknown.
        has_held_parts: Whether keys are held below a name without a declaration, as after a withdrawal.
        other_jobs: For a key that was never used, the keys of the jobs in its set.
        record: The record of a scheduled job with this name. None if it is unknown.
        jobs: The jobs of a set of keys. None if they are unknown.
        added_jobs: Its jobs that have never started.
        wanted: The declaration that the LeaderLease asks for, if that is known.
        nodes: The nodes that were asked.
        unasked: The members whose candidates are unknown.
        endpoints: The nodes of the lease's quorum, as its sidecars should name them. Empty if unknown.
        applicants: The clients that wait at the nodes, or were refused there. None if the nodes were not asked.
        endpoint_refusals: The refusals that Lease endpoints have reported to the nodes.
        refused_clients: The connections that have recently failed, each with the name of its node.
        pods: The pods of the namespace that have neither ended nor been deleted. None if they are unknown.
        workloads: The workloads of the namespace. They are read only if no pod explains why nobody leads.
        names: The names of other leases, and of jobs.
        terms: The recent terms. Each source may know other parts of the same term.
        step_downs: The requests to step down that the holder, or an owner of shards, has not followed yet.
        reported: The cause that the operator has written to the LeaderLease.
        singleton: Why the operator keeps the standbys of a singleton from being ready.
        has_resource: Whether the lease has a LeaderLease. None if that is unknown.
        is_excluded: Whether the webhook's selector excludes the namespace. None if that is unknown.
        replacement: The seal, if the LeaderLease is known and has ``spec.replaces``.
        now_ms: The time on the wall clock, or 0 if it is unknown.
        agreed_ms: The time on the clocks of a majority of the nodes, or 0 if it is unknown.
        is_kubectl: Whether the reader uses the kubectl plugin, rather than the ``leaderlease`` command.
        flags: The flags that the reader's next command needs to reach the same quorum or Kubernetes cluster.
        quorum: The value of ``--quorum`` that the plugin's next command needs, if any.
        notes: Facts that could not be read, and why.
    """

    name: str
    lease: LeaseFacts | None = None
    last_held: LastHeld | None = None
    parts: Parts | None = None
    whole: LeaseFacts | None = None
    has_held_parts: bool = False
    other_jobs: tuple[str, ...] = ()
    record: JobRecord | None = None
    jobs: dict[str, Job] | None = None
    added_jobs: dict[str, AddedJob] = {}
    wanted: Spec | None = None
    nodes: tuple[NodeFacts, ...] = ()
    unasked: tuple[str, ...] = ()
    endpoints: tuple[str, ...] = ()
    applicants: tuple[Applicant, ...] | None = None
    endpoint_refusals: tuple[EndpointRefusal, ...] = ()
    refused_clients: tuple[tuple[str, RefusedClient], ...] = ()
    pods: tuple[PodFacts, ...] | None = None
    workloads: tuple[WorkloadFacts, ...] = ()
    names: frozenset[str] = frozenset()
    terms: tuple[Term, ...] = ()
    step_downs: tuple[Transition, ...] = ()
    reported: Cause | None = None
    singleton: Cause | None = None
    has_resource: bool | None = None
    is_excluded: bool | None = None
    replacement: Replacement | None = None
    now_ms: int = 0
    agreed_ms: int = 0
    is_kubectl: bool = False
    flags: tuple[str, ...] = ()
    quorum: str = ""
    notes: tuple[str, ...] = ()

    @property
    def namespace(self) -> str:
        """The first part of the lease's name."""
        return self.name.partition("/")[0]

    @property
    def short_name(self) -> str:
        """The name of the lease, or of its set, within its namespace."""
        return self.parent.partition("/")[2]

    @property
    def parent(self) -> str:
        """The name whose declaration covers the lease."""
        return split_part(self.name)[0]

    @property
    def part(self) -> str:
        """The key, shard or seat, or an empty string."""
        return split_part(self.name)[1]

    @property
    def spec(self) -> Spec | None:
        """The declaration, or None if there is none or it is unknown."""
        return self.lease.spec if self.lease is not None else None

    @property
    def nodes_now_ms(self) -> int:
        """The time of the nodes. If they agree on none, that of the reader, or 0."""
        return self.agreed_ms or self.now_ms

    @property
    def is_managed(self) -> bool:
        """Whether the declaration comes from a LeaderLease, so that the operator would undo ``declare``."""
        return bool(self.has_resource) or (self.spec is not None and self.spec.source == "kubernetes")

    @property
    def replaces(self) -> str:
        """The Kubernetes Lease that this lease is known to replace. A declaration names it only while it is open."""
        if self.replacement is not None:
            return self.replacement.lease
        return self.spec.replaces if self.spec is not None else ""

    @property
    def is_closed(self) -> bool:
        """Whether the LeaderLease replaces a Lease, but the declaration does not let endpoints elect (L21)."""
        return self.replacement is not None and (self.spec is None or self.spec.replaces != self.replacement.lease)

    def is_named_by(self, pod: PodFacts) -> bool:
        """Return whether a pod asks for this lease, in its metadata or in the arguments of its sidecar."""
        return self.short_name in pod.leases | pod.sidecar_leases
