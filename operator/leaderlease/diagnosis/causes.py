"""The reasons that ``why`` reports. Programs compare them, so a released reason keeps its name."""

from typing import Final

import msgspec

HELD: Final = "Held"
UNKNOWN: Final = "Unknown"

# The quorum.
UNREACHABLE: Final = "Unreachable"
NO_MAJORITY: Final = "NoMajority"
DISKS_LOST: Final = "DisksLost"
WAITING_FOR_ERA: Final = "WaitingForEra"
QUORUM_NOT_FOUND: Final = "QuorumNotFound"

# The lease.
NOT_DECLARED: Final = "NotDeclared"
PAUSED: Final = "Paused"
OBSERVE_ONLY: Final = "ObserveOnly"
LOCK_DELAY: Final = "LockDelay"
LOCKS_WAITING: Final = "LocksWaiting"
ELECTING: Final = "Electing"
NO_CANDIDATE: Final = "NoCandidate"

# A candidate.
WAITING: Final = "Waiting"
NOT_COMPETING: Final = "NotCompeting"
NOT_ADMITTED: Final = "NotAdmitted"
LABEL_TYPO: Final = "LabelTypo"
INJECT_AS_ANNOTATION: Final = "InjectAsAnnotation"
INJECTION_MISSED: Final = "InjectionMissed"
SIDECAR_NOT_RUNNING: Final = "SidecarNotRunning"
HEALTH_CHECK_FAILING: Final = "HealthCheckFailing"
DNS_FAILURE: Final = "DnsFailure"
UNTRUSTED_CA: Final = "UntrustedCA"
OTHER_CLUSTER: Final = "OtherCluster"
TOKEN_REFUSED: Final = "TokenRefused"
CANNOT_CONNECT: Final = "CannotConnect"

# A workload without a candidate among its pods.
LABEL_ON_WORKLOAD: Final = "LabelOnWorkload"
NO_PODS: Final = "NoPods"

OUTAGES: Final = (UNREACHABLE, NO_MAJORITY, DISKS_LOST, QUORUM_NOT_FOUND)
"""The reasons that the operator reports about a quorum."""
OBSTACLES: Final = (
    NOT_ADMITTED,
    HEALTH_CHECK_FAILING,
    DNS_FAILURE,
    UNTRUSTED_CA,
    OTHER_CLUSTER,
    TOKEN_REFUSED,
    CANNOT_CONNECT,
    INJECTION_MISSED,
    SIDECAR_NOT_RUNNING,
    LABEL_TYPO,
    INJECT_AS_ANNOTATION,
    LABEL_ON_WORKLOAD,
    NO_PODS,
)
"""The reasons that keep a candidate from leading. If two affect equally many candidates, the first is reported."""


class Cause(msgspec.Struct, frozen=True):
    """One finding about a quorum, a lease or a candidate.

    Attributes:
        message: What is the case. For a candidate, it continues a sentence that begins with the candidate's name.
        advice: What to do. If there is a command, the text leads up to it.
    """

    reason: str
    message: str
    advice: str = ""
    command: str = ""
