"""The sidecar's settings that are both a flag and an annotation of the pod.

Each is declared here once. ``cli/pod_options.py`` makes its flag and its environment variable, and
``controller/injection/parameters.py`` turns its annotation into that flag. Both check the same bounds, so the webhook
refuses a value with which the sidecar would not start.
"""

from typing import Any, Final, NamedTuple

from leaderlease.base.bounds import PRIORITY_MAX
from leaderlease.base.parsing.times import parse_seconds
from leaderlease.base.parsing.values import LOG_LEVELS, refuse


class Seconds(NamedTuple):
    """The bounds of a time."""

    least: float
    most: float = 3_600.0


class Integers(NamedTuple):
    """The bounds of a whole number."""

    least: int
    most: int


class Choices(NamedTuple):
    """The words that a setting accepts, in upper or lower case."""

    words: tuple[str, ...]


class Setting[T](NamedTuple):
    """One setting of the sidecar.

    Attributes:
        name: The flag, without its leading dashes.
        allowed: The valid values, or None for a text that has a parser of its own.
        summary: The flag's help text.
        annotated_as: The annotations, if they are not named after the flag.
        injected_default: What injection passes without an annotation. Leave it empty for a new setting, because a pod
            may pin the image of the previous release, which exits on an unknown flag.
        is_for_all_pods: Whether an installation may set a default for all its pods.
    """

    name: str
    default: T
    allowed: Seconds | Integers | Choices | None
    summary: str
    annotated_as: tuple[str, ...] = ()
    injected_default: str = ""
    is_for_all_pods: bool = False

    @property
    def flag(self) -> str:
        """The flag, such as ``--stale-after``."""
        return f"--{self.name}"

    @property
    def annotations(self) -> tuple[str, ...]:
        """The annotations without their prefix, such as ``stale-after-seconds``. Most settings have one."""
        return self.annotated_as or (f"{self.name}-seconds" if isinstance(self.allowed, Seconds) else self.name,)

    @property
    def attribute(self) -> str:
        """The attribute of ``SidecarConfig``, such as ``stale_after_s``. For ``health-*``, that of ``HealthCheck``."""
        name = self.name.removeprefix("health-").replace("-", "_")
        return f"{name}_s" if isinstance(self.allowed, Seconds) else name

    def check(self, value: float) -> float:
        """Return the flag's number, or raise ``ConfigError`` if it is outside the bounds."""
        match self.allowed:
            case Seconds(least, most):
                parse_seconds(value, self.flag, least, most)
            case Integers(least, most) if not least <= value <= most:
                refuse(self.flag, value, f"from {least} to {most}")
        return value


LOG_LEVEL: Final = Setting(
    name="log-level",
    default="info",
    allowed=Choices(LOG_LEVELS),
    summary="Minimum log level.",
    injected_default="info",
    is_for_all_pods=True,
)
SUCCESSOR_PREFERENCE: Final = Setting(
    name="successor-preference",
    default="none",
    allowed=Choices(("none", "newest-replicaset", "lowest-ordinal")),
    summary="Which candidate to name as successor at a release, if the lease does not declare a preference.",
    injected_default="newest-replicaset",
    is_for_all_pods=True,
)
PRIORITY: Final = Setting(
    name="priority",
    default=0,
    allowed=Integers(-PRIORITY_MAX, PRIORITY_MAX),
    summary="Priority of this candidate; used by leases with the preference Priority.",
)
HEALTH: Final = Setting(
    name="health",
    default="",
    allowed=None,
    summary="Health check of the application: http://host:port/path, tcp://host:port or exec:command. Empty: no check.",
    annotated_as=("health-http", "health-tcp", "health-exec"),
)
HEALTH_PERIOD: Final = Setting(
    name="health-period", default=1.0, allowed=Seconds(least=0.05), summary="Time between two health checks."
)
HEALTH_TIMEOUT: Final = Setting(
    name="health-timeout", default=0.5, allowed=Seconds(least=0.01), summary="Timeout of a health check."
)
HEALTH_FAILURES: Final = Setting(
    name="health-failures",
    default=3,
    allowed=Integers(1, 100),
    summary="Step down after this many failed checks in a row.",
)
HEALTH_SUCCESSES: Final = Setting(
    name="health-successes",
    default=1,
    allowed=Integers(1, 100),
    summary="Campaign after this many successful checks in a row.",
)
STEP_DOWN_GRACE: Final = Setting(
    name="step-down-grace",
    default=2.0,
    allowed=Seconds(least=0.0),
    summary="Minimum time from the end of leadership until the release, unless the application releases or ends "
    "sooner. The sidecar also waits for the last deadline that it has published.",
    is_for_all_pods=True,
)
STALE_AFTER: Final = Setting(
    name="stale-after",
    default=10.0,
    allowed=Seconds(least=0.5),
    summary="Time after which an unconfirmed leader is no longer reported.",
    is_for_all_pods=True,
)
MAX_REMAINING: Final = Setting(
    name="max-remaining",
    default=None,
    # The sidecar extends a capped deadline five times per period, so at most every 100 ms.
    allowed=Seconds(least=0.5),
    summary="Maximum time until any published deadline, so that a long lease is handed over within this time.",
)
DRAIN: Final = Setting(
    name="drain",
    default="none",
    allowed=None,
    summary="How the sidecar detects after SIGTERM that the application has ended: none (only the lock file shows "
    "it), tcp://host:port (this port closes), or health (the port of --health closes). That port must stay open until "
    "the work has ended.",
)
DRAIN_TIMEOUT: Final = Setting(
    name="drain-timeout",
    default=25.0,
    allowed=Seconds(least=0.0),
    summary="Longest wait after SIGTERM; after that, the lease is not released but expires.",
    annotated_as=("drain-seconds",),
)

HEALTH_SETTINGS: Final[tuple[Setting[Any], ...]] = (HEALTH_PERIOD, HEALTH_TIMEOUT, HEALTH_FAILURES, HEALTH_SUCCESSES)
"""Without a health check, the sidecar ignores these flags and their bounds, and injection refuses their annotations."""
SIDECAR_SETTINGS: Final[tuple[Setting[Any], ...]] = (
    LOG_LEVEL,
    SUCCESSOR_PREFERENCE,
    PRIORITY,
    HEALTH,
    *HEALTH_SETTINGS,
    STEP_DOWN_GRACE,
    STALE_AFTER,
    MAX_REMAINING,
    DRAIN,
    DRAIN_TIMEOUT,
)
"""Injection passes the flags in this order. Another order would change manifests that it has written, and so restart
their pods."""
ENDPOINT_SETTINGS: Final[tuple[Setting[Any], ...]] = (
    LOG_LEVEL,
    STEP_DOWN_GRACE._replace(summary="Time from the program's release until another pod may lead."),
)
"""The settings that a Lease endpoint has, too."""
