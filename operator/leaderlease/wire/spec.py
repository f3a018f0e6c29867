"""Defines the fields of a lease declaration, their limits, and the validation that nodes apply.

The SDK, the command line, the operator and the nodes all use these definitions. A test compares the CRD with them.
"""

from typing import Final

import msgspec

from leaderlease.base.bounds import DURATION_MAX_MS, DURATION_MIN_MS
from leaderlease.base.parsing.names import plain_identity
from leaderlease.base.parsing.times import format_duration, format_range
from leaderlease.base.parsing.values import refuse
from leaderlease.conventions.endpoint import parse_kubernetes_lease
from leaderlease.conventions.sets import SHARDS_MAX
from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import LOCK_DELAY_MAX_MS, Value, check_value
from leaderlease.wire.spec_fields import ChoiceField, Field, TimeField

IDENTITIES_MAX: Final = 256
PERMANENT: Final = "is a permanent lock, which would stay held after a crash; declare it with a duration, such as 3s"
"""Follows the name of a lease that cannot serve scheduled jobs."""
MODES: Final = ("Active", "Paused", "ObserveOnly")
"""The modes that a lease can be declared with. Only ``Active`` allows new holders.

In ``ObserveOnly`` mode, the operator also leaves traffic routing unchanged.
"""
PREFERENCES: Final = ("None", "Priority", "Ordinal", "NewestReplicaSet")
"""The policies that rank the candidates of a lease."""

LOCK_DELAY: Final = TimeField(
    name="lock_delay",
    least_ms=DURATION_MIN_MS,
    most_ms=LOCK_DELAY_MAX_MS,
    summary="Time to wait after a lease expires before the next grant: "
    f"0, or {format_range(DURATION_MIN_MS, LOCK_DELAY_MAX_MS)}. No wait after a release.",
    is_empty_zero=True,
)
MODE: Final = ChoiceField(
    name="mode",
    allowed=MODES,
    summary="Paused and ObserveOnly do not grant the lease to a new holder; the current holder keeps it.",
)
RENEW_DEADLINE: Final = TimeField(
    name="renew_deadline",
    # A shorter deadline would pass before the round that grants the lease has finished.
    least_ms=50,
    most_ms=DURATION_MAX_MS,
    summary="A holder stops work when no renewal was confirmed for this time; 0s: the client decides.",
)
RETRY_PERIOD: Final = TimeField(
    name="retry_period",
    least_ms=10,
    most_ms=DURATION_MAX_MS,
    summary="Time between two renewals; 0s: a third of the renew deadline, or else of the duration.",
)
PREFERENCE: Final = ChoiceField(
    name="preference",
    allowed=PREFERENCES,
    summary="Which waiting candidate gets the lease first.",
)
NO_FAILBACK: Final = TimeField(
    name="no_failback",
    least_ms=1,
    most_ms=3_650 * 86_400_000,  # ten years
    summary="Time that a holder keeps the lease before a preferred candidate can replace it.",
)

EXTRA_FIELDS: Final[tuple[Field, ...]] = (RENEW_DEADLINE, RETRY_PERIOD, PREFERENCE, NO_FAILBACK)
"""The declaration fields that are handled generically. Add new fields here.

Nodes validate each listed field, and ``leaderlease declare`` provides a flag for it and prints its value if set.
"""


class Spec(msgspec.Struct, frozen=True, array_like=True):
    """The declared settings of a lease. The nodes store them apart from the lease itself.

    Attributes:
        duration_ms: The lease duration, or None for a permanent lock.
        lock_delay_ms: How long to wait after the lease expires before granting it again.
        identities: The identities that may hold the lease. If empty, any identity is allowed.
        mode: ``Active``, ``Paused`` (no new holders) or ``ObserveOnly``.
        service_accounts: The allowed service accounts in the lease's namespace. If empty, all are allowed.
        pods: The UIDs of the allowed pods. If None, all pods are allowed.
        source: ``kubernetes`` if the operator declared the lease, or empty if a user did. Each source removes only its
            own declarations.
        renew_deadline_ms: The holder stops if no renewal is confirmed for this long. If 0, the client chooses.
        retry_period_ms: The interval between renewals. If 0, the client chooses. Changes to this field and to
            ``renew_deadline_ms`` take effect with the next grant.
        preference: The policy for ranking candidates: ``None``, ``Priority``, ``Ordinal`` or ``NewestReplicaSet``.
        no_failback_ms: How long a holder keeps the lease before a preferred candidate can replace it.
        replaces: ``NAMESPACE/NAME`` of the Kubernetes Lease that the operator has sealed for this lease, or empty. If
            it is set, the declaration is *open*: Lease endpoints may elect here. Only the operator sets it.
            ``Client.declare`` keeps it, unless no endpoint can use the new settings.
        keys: Whether this is a set of locks, with a lease ``namespace/name/KEY`` for any key.
        shards: The number of shards if this is a set of shards, or else 0.
        source_cluster: The Kubernetes cluster whose operator declared the lease, as the UID of its namespace
            ``kube-system``, or empty. The operators of other clusters leave the declaration alone.
    """

    duration_ms: int | None
    lock_delay_ms: int = 0
    identities: tuple[str, ...] = ()
    mode: str = MODE.default
    service_accounts: tuple[str, ...] = ()
    pods: tuple[str, ...] | None = None
    source: str = ""
    renew_deadline_ms: int = 0
    retry_period_ms: int = 0
    preference: str = PREFERENCE.default
    no_failback_ms: int = 0
    replaces: str = ""
    keys: bool = False
    shards: int = 0
    source_cluster: str = ""

    @property
    def is_set(self) -> bool:
        """Whether the declaration covers the leases below its name, instead of that name itself."""
        return self.keys or self.shards > 0


def check_spec(spec: Spec) -> None:
    """Validate a lease declaration.

    Raises:
        ConfigError: A field is invalid. The message gives the field, its value and the allowed values.
    """
    # Nodes accept any lock delay that an acceptor can store. Only clients apply the lower bound.
    check_value(Value(term=1, duration_ms=spec.duration_ms, lock_delay_ms=spec.lock_delay_ms))
    MODE.check(spec.mode)
    if len(spec.identities) > IDENTITIES_MAX:
        raise ConfigError(f"identities: must list at most {IDENTITIES_MAX} names, got {len(spec.identities)}")
    for name in spec.identities:
        plain_identity(name, "identities")
    _check_renewal(spec)
    for field in EXTRA_FIELDS:
        field.check(getattr(spec, field.attribute))
    if spec.no_failback_ms and spec.preference == PREFERENCE.default:
        raise ConfigError(
            f"no_failback: invalid value {spec.no_failback_ms}ms: must be 0s or unset when preference is "
            f"'{PREFERENCE.default}', because it would have no effect"
        )
    _check_replaces(spec)
    _check_set(spec)


def closed(spec: Spec) -> Spec:
    """Return the declaration without ``replaces``, for a copy that may be older than the removal of the seal (L21)."""
    return msgspec.structs.replace(spec, replaces="")


def can_retry(*, period_ms: int, deadline_ms: int) -> bool:
    """Return whether the renew deadline exceeds 1.2 retry periods, which leaves time to retry a failed renewal."""
    return period_ms * 6 < deadline_ms * 5


def _check_replaces(spec: Spec) -> None:
    if not spec.replaces:
        return
    parse_kubernetes_lease(spec.replaces, "replaces")
    # The clients of a Lease endpoint cannot be asked to step down, and expect a lease that expires (L7, L12).
    conflicts = {
        "a permanent lock (duration 'never')": spec.duration_ms is None,
        f"the preference '{spec.preference}'": spec.preference != PREFERENCE.default,
        f"a lock_delay of {format_duration(spec.lock_delay_ms)}": spec.lock_delay_ms != 0,
    }
    for conflict, is_set in conflicts.items():
        if is_set:
            raise ConfigError(f"replaces: invalid value {spec.replaces!r}: must be unset for a lease with {conflict}")


def _check_set(spec: Spec) -> None:
    """Check the count, and the fields that a set excludes (P4)."""
    if not 0 <= spec.shards <= SHARDS_MAX:
        refuse("shards", spec.shards, f"from 1 to {SHARDS_MAX}")
    if not spec.is_set:
        return
    field, value = ("shards", spec.shards) if spec.shards else ("keys", "true")
    conflicts = {
        "keys": spec.keys and spec.shards > 0,
        "the duration 'never'": spec.duration_ms is None,
        f"the preference '{spec.preference}'": spec.preference != PREFERENCE.default,
        f"replaces '{spec.replaces}'": bool(spec.replaces),
        f"a lock_delay of {format_duration(spec.lock_delay_ms)}": spec.keys and spec.lock_delay_ms != 0,
    }
    for conflict, is_given in conflicts.items():
        if is_given:
            raise ConfigError(f"{field}: invalid value {value}: cannot be combined with {conflict}")


def _check_renewal(spec: Spec) -> None:
    duration_ms = spec.duration_ms
    deadline_ms = spec.renew_deadline_ms
    period_ms = spec.retry_period_ms
    if not deadline_ms and not period_ms:
        return
    duration, deadline, period = map(format_duration, (duration_ms, deadline_ms, period_ms))
    if duration_ms is None:
        raise ConfigError(
            f"renew_deadline, retry_period: invalid values {deadline} and {period}: must be 0s or unset for a "
            "permanent lock (duration 'never')"
        )
    if deadline_ms and not RENEW_DEADLINE.least_ms <= deadline_ms < duration_ms:
        raise ConfigError(
            f"renew_deadline: invalid value {deadline}: must be at least {format_duration(RENEW_DEADLINE.least_ms)} "
            f"and less than duration ({duration})"
        )
    limit, limit_ms = ("renew_deadline", deadline_ms) if deadline_ms else ("duration", duration_ms)
    if period_ms and not (period_ms >= RETRY_PERIOD.least_ms and can_retry(period_ms=period_ms, deadline_ms=limit_ms)):
        raise ConfigError(
            f"retry_period: invalid value {period}: must be at least {format_duration(RETRY_PERIOD.least_ms)} and less "
            f"than {limit} ({format_duration(limit_ms)}) divided by 1.2, to leave time to retry a failed renewal"
        )
