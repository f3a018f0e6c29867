"""What the operator has observed of one LeaderLease: the input of its plans."""

import msgspec

from leaderlease.controller.attempts import Failure
from leaderlease.controller.kube.resource import Json, Kind, LeaderService, LeaseSpec, Pod
from leaderlease.controller.leases.history import merged
from leaderlease.controller.link.quorum_view import LeaseHistory, QuorumView
from leaderlease.paxos.membership import ERA_BITS
from leaderlease.wire.session import Spec


class Foreign(msgspec.Struct, frozen=True):
    """Stands for an object that has the wanted name but does not belong to this LeaderLease.

    Attributes:
        owner: The LeaderLease that owns the object, or requested its name first; empty if there is none.
        is_unread: The object could not be read, so it may or may not exist.
    """

    owner: str = ""
    is_unread: bool = False


Child = Json | Foreign | None
"""An object that belongs to a LeaderLease; None if there is none."""


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """The input of a plan.

    Attributes:
        body: The LeaderLease.
        spec: Its spec.
        wanted: What should be declared to the quorum.
        declared: What is declared; None if nothing is.
        is_declared_known: The declarations of the quorum were read. Until then, ``declared`` has no meaning.
        declare_error: Why the last declaration failed.
        history: What the quorum decided.
        is_history_known: Its leases were read. Until then, ``history`` has no meaning.
        quorum: The state of the quorum; None if it does not exist.
        pods: The pods whose role label this lease sets.
        holder_pod: The pod of the holder, if it is known.
        lease: The mirror Lease.
        service: The Service of ``leaderService``.
        endpoints: The EndpointSlice of ``leaderService``.
        strays: Our objects of this lease that are no longer wanted.
        failures: The writes that have not succeeded.
        now: A timestamp with milliseconds.
    """

    body: Json
    spec: LeaseSpec
    wanted: Spec
    declared: Spec | None = None
    is_declared_known: bool = True
    declare_error: str = ""
    history: LeaseHistory = LeaseHistory()
    is_history_known: bool = True
    quorum: QuorumView | None = None
    pods: tuple[Pod, ...] = ()
    holder_pod: Pod | None = None
    lease: Child = None
    service: Child = None
    endpoints: Child = None
    strays: tuple[tuple[Kind, Json], ...] = ()
    failures: tuple[Failure, ...] = ()
    now: str = ""

    @property
    def name(self) -> str:
        """``namespace/name``, as the quorum knows it."""
        metadata = self.body["metadata"]
        return f"{metadata['namespace']}/{metadata['name']}"

    @property
    def is_undeclared(self) -> bool:
        """The quorum's declaration is known, and differs from the wanted one."""
        return self.is_declared_known and self.quorum is not None and self.declared != self.wanted

    @property
    def must_declare(self) -> bool:
        """The declaration differs, and the last attempt to write it did not fail."""
        return self.is_undeclared and not self.declare_error

    @property
    def is_quorum_available(self) -> bool:
        """A majority answers, and its decisions are known."""
        return self.quorum is not None and self.quorum.is_available and self.is_history_known

    @property
    def floor(self) -> int:
        """Every new term is above this one: a compaction and a new era raise it."""
        return max(self.quorum.floor, self.quorum.era << ERA_BITS) if self.quorum is not None else 0

    @property
    def terms(self) -> list[Json]:
        """The next ``status.history``. An existing entry wins over repeated reports."""
        return merged(self.history, (self.body.get("status") or {}).get("history") or [])

    @property
    def latest(self) -> Json:
        """The entry of the present term in ``terms``; empty if there is none."""
        return next((entry for entry in self.terms if entry["term"] == self.history.term), {})


def slice_name(service: LeaderService) -> str:
    """Return the name of the one EndpointSlice of a leader Service."""
    return f"{service.name}-leader"
