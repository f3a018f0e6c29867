"""The conditions of both custom resources: their types and reasons, and how they are merged and compared."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, Final, NewType

import msgspec

from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.status import StatusPart, Time
from leaderlease.diagnosis import causes

TRUE = "True"
FALSE = "False"
UNKNOWN = "Unknown"


class ConditionType(StrEnum):
    """The conditions that the operator writes and removes. It keeps all others, which belong to other controllers."""

    # A LeaderLease. A LeaderQuorum can have WriteFailed, too.
    READY = "Ready"
    LEADER_ELECTED = "LeaderElected"
    QUORUM_AVAILABLE = "QuorumAvailable"
    RECONCILING = "Reconciling"
    STALLED = "Stalled"
    LEADER_NOT_READY = "LeaderNotReady"
    SINGLETON_NOT_READY = "SingletonNotReady"
    """Appears only while the operator keeps the standbys of a singleton from being ready, or would."""
    SEALED = "Sealed"
    """Appears only on a LeaderLease with ``replaces``."""
    MIRROR_TAKEN = "MirrorTaken"
    """Appears only while the Lease with the name of a LeaderLease is used for another election."""
    TERMS_REPEAT = "TermsRepeat"
    """Appears only while the status has a ``repeatedTerm``."""
    FULLY_OWNED = "FullyOwned"
    """Appears only on a LeaderLease with ``shards``. A set has no ``LeaderElected``."""
    WRITE_FAILED = "WriteFailed"
    """``Reconciling``, ``Stalled``, ``LeaderNotReady`` and ``WriteFailed`` appear only while they are true."""

    # A LeaderQuorum.
    AVAILABLE = "Available"
    IMPAIRED = "Impaired"
    MEMBERSHIP_SETTLED = "MembershipSettled"
    UNKNOWN_MEMBER = "UnknownMember"
    ACCEPTOR_AMNESIA = "AcceptorAmnesia"
    """The former name of ``UnknownMember``. It is read from a stored status, and then removed."""
    SPREAD = "Spread"
    NODES_UPDATED = "NodesUpdated"
    NODE_FAILING = "NodeFailing"
    TOKEN_KEYS_STALE = "TokenKeysStale"
    SHARED_QUORUM = "SharedQuorum"
    NAMESPACES_UNREADABLE = "NamespacesUnreadable"
    WATCHES_REFUSED = "WatchesRefused"
    CERTIFICATE_EXPIRES_SOON = "CertificateExpiresSoon"
    GIVE_UP_REFUSED = "GiveUpRefused"
    LOCKS_WAITING = "LocksWaiting"


class Reason(StrEnum):
    """The reasons of all conditions but ``Sealed``. Programs compare them, so a released one keeps its name."""

    # Both resources.
    MAJORITY_ANSWERS = "MajorityAnswers"
    NO_MAJORITY = causes.NO_MAJORITY
    UNREACHABLE = causes.UNREACHABLE
    DISKS_LOST = causes.DISKS_LOST
    REFUSED = "Refused"
    CHANGED_BY_POLICY = "ChangedByPolicy"
    CHANGED_BY_ANOTHER = "ChangedByAnother"
    NO_ANSWER = "NoAnswer"
    OTHER_CLUSTER = "OtherCluster"

    # A LeaderLease.
    LEADER_ELECTED = "LeaderElected"
    DECLARED = "Declared"
    DECLARING = "Declaring"
    NOT_DECLARED = causes.NOT_DECLARED
    PROGRAM_NOT_RUNNING = causes.PROGRAM_NOT_RUNNING
    WRITE_FAILED = "WriteFailed"
    NO_CANDIDATE = causes.NO_CANDIDATE
    NO_LEADER = "NoLeader"
    NOT_ADMITTED = causes.NOT_ADMITTED
    QUORUM_NOT_AVAILABLE = "QuorumNotAvailable"
    QUORUM_NOT_FOUND = causes.QUORUM_NOT_FOUND
    WAITING_FOR_ERA = causes.WAITING_FOR_ERA
    NOT_READ_YET = "NotReadYet"
    ALL_SHARDS_HELD = "AllShardsHeld"
    SHARDS_VACANT = "ShardsVacant"
    OWNER_SILENT = causes.OWNER_SILENT
    DRAIN_STUCK = causes.DRAIN_STUCK
    LOCK_DELAY = causes.LOCK_DELAY
    SET_MISMATCH = causes.SET_MISMATCH
    NAME_TAKEN = "NameTaken"
    PORT_NOT_FOUND = "PortNotFound"
    POD_NOT_READY = "PodNotReady"
    SHARES_LEASE = "SharesLease"
    REVISION_ON_TRIAL = causes.REVISION_ON_TRIAL
    REVISION_FAILED = causes.REVISION_FAILED
    SERVICE_SELECTS_STANDBY = causes.SERVICE_SELECTS_STANDBY
    OTHER_WORKLOAD = causes.OTHER_WORKLOAD
    ANOTHER_ELECTION = "AnotherElection"
    QUORUM_WENT_BACK = "QuorumWentBack"

    # A LeaderQuorum.
    STARTING = "Starting"
    """The quorum has never been available. No QuorumLost or QuorumRestored Event is posted."""
    NEW_ERA = "NewEra"
    AS_WANTED = "AsWanted"
    RESIZING = "Resizing"
    REPLACING = "Replacing"
    SCALED = "Scaled"
    WRONG_CLUSTER = "WrongCluster"
    UPDATING = "Updating"
    WAITING = "Waiting"
    HOST_EACH = "HostEach"
    SHARED_HOST = "SharedHost"
    NONE_SEEN = "NoneSeen"
    DISK_LOST = "DiskLost"
    FOREIGN_DISK = "ForeignDisk"
    CANNOT_RUN = "CannotRun"
    VOLUME_NOT_WRITABLE = "VolumeNotWritable"
    DISK_STALLED = "DiskStalled"
    LINK_BROKEN = "LinkBroken"
    NOT_CONFIRMED = "NotConfirmed"
    NOT_RENEWED = "NotRenewed"
    EXPIRED = "Expired"
    UNREADABLE = "Unreadable"
    NOT_ACCEPTED = "NotAccepted"
    UNMARKED = "Unmarked"
    LIST_FAILED = "ListFailed"
    WATCH_FAILED = "WatchFailed"


CopiedReason = NewType("CopiedReason", str)
"""A reason that comes from a stored object, such as its mode. This release may not know it."""
AnyReason = Reason | SealReason | CopiedReason
_OWN: Final = frozenset(ConditionType)


class Condition(msgspec.Struct, frozen=True):
    """The desired state of a Kubernetes status condition."""

    type: ConditionType
    status: str
    reason: AnyReason
    message: str
    cause: str = ""
    """For ``LeaderElected``, the value of ``status.cause``, which is more exact than the reason."""


class StoredCondition(StatusPart, frozen=True, omit_defaults=False):
    """An item of ``status.conditions``, with any type and reason. It is false if it stands for an absent condition."""

    type: str
    status: str = ""
    observed_generation: int = 0
    last_transition_time: Time = ""
    reason: str = ""
    message: str = ""

    def __bool__(self) -> bool:
        return bool(self.type)


_ABSENT: Final = StoredCondition("")


class Status(StatusPart, frozen=True):
    """The fields that the statuses of both resources have."""

    observed_generation: int | None = None
    conditions: list[StoredCondition] = msgspec.field(default_factory=list)

    def condition(self, kind: ConditionType) -> StoredCondition:
        """Return the condition of this type. If there is none, the result is false, and its fields are empty."""
        return next((one for one in self.conditions if one.type == kind), _ABSENT)

    def kept(self, kind: ConditionType) -> Condition | None:
        """Return a condition to write again as it is, or None if it is absent or the API server would refuse it."""
        found = self.condition(kind)
        if found.status not in (TRUE, FALSE, UNKNOWN) or not found.reason:
            return None
        return Condition(kind, found.status, CopiedReason(found.reason), found.message)


def merge(old: Status, wanted: Iterable[Condition], generation: int, now: str) -> list[StoredCondition]:
    """Build a status's condition list, updating ``lastTransitionTime`` only for conditions whose status changed.

    Args:
        old: The current status. Types that are not in ``wanted`` are dropped.
        wanted: The new conditions, in display order.
        generation: The value for ``observedGeneration``.
        now: The current timestamp.
    """
    since = {(one.type, one.status): one.last_transition_time for one in old.conditions}
    return [
        StoredCondition(
            type=one.type,
            status=one.status,
            observed_generation=generation,
            last_transition_time=since.get((one.type, one.status)) or now,
            reason=one.reason,
            message=one.message,
        )
        for one in wanted
    ]


def find(status: Json, kind: str) -> Json:
    """Return a condition from a status that has no type here, such as a Deployment's, or an empty dict."""
    return next((one for one in _conditions(status) if one["type"] == kind), {})


def is_same_status(status: Json, old: object, ignored: str = "") -> bool:
    """Return whether two statuses are equal, apart from the ``ignored`` field and other controllers' conditions.

    This compares JSON. The types omit a field of another release and an unreadable value, which would never be removed.
    """

    def ours(one: Json) -> Json:
        conditions = {c["type"]: c for c in _conditions(one) if c["type"] in _OWN}
        return {**one, "conditions": conditions, ignored: None}

    return ours(status) == ours(_as_object(old))


def status_patch(status: Json, old: object) -> Json:
    """Return the merge patch from an old status to a new one, preserving other controllers' conditions."""
    others = [one for one in _conditions(_as_object(old)) if one["type"] not in _OWN]
    return _replacement_patch({**status, "conditions": [*status["conditions"], *others]}, _as_object(old))


def _replacement_patch(new: Json, old: Json) -> Json:
    nested = {key: _replacement_patch(new[key], _as_object(old.get(key))) for key in new if isinstance(new[key], dict)}
    return {**dict.fromkeys(old), **new, **nested}


def _conditions(status: Json) -> list[Json]:
    """Return the items of ``conditions`` that have a type."""
    found = status.get("conditions")
    items = found if isinstance(found, list) else ()
    return [one for one in items if isinstance(one, dict) and isinstance(one.get("type"), str)]


def _as_object(value: Any) -> Json:
    return value if isinstance(value, dict) else {}
