"""The reasons that ``why`` reports. Programs compare them, so a released reason keeps its name."""

from typing import Final

import msgspec

from leaderlease.conventions import singleton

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

# A set of keys or shards, and its parts.
HEALTHY: Final = "Healthy"
JOBS_FAILING: Final = "JobsFailing"
FREE: Final = "Free"
SET_MISMATCH: Final = "SetMismatch"
OWNER_SILENT: Final = "OwnerSilent"
DRAIN_STUCK: Final = "DrainStuck"

# A scheduled job between two runs.
JOB_SUCCEEDED: Final = "JobSucceeded"
JOB_FAILED: Final = "JobFailed"
JOB_UNFINISHED: Final = "JobUnfinished"
JOB_IN_FUTURE: Final = "JobInFuture"
JOB_NOT_STARTED: Final = "JobNotStarted"
JOB_ADDED: Final = "JobAdded"

# A lease that replaces a Kubernetes Lease.
API_SERVER_ELECTS: Final = "ApiServerElects"
WAITING_FOR_HOLDER: Final = "WaitingForHolder"
SEAL_NOT_ALLOWED: Final = "SealNotAllowed"
LEASE_TAKEN: Final = "LeaseTaken"
POLICY_MISSING: Final = "PolicyMissing"
NOT_SEALED: Final = "NotSealed"
DELETING: Final = "Deleting"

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
CERTIFICATE_REFUSED: Final = "CertificateRefused"
TOKEN_REFUSED: Final = "TokenRefused"
CANNOT_CONNECT: Final = "CannotConnect"

# A candidate that has a Lease endpoint, or should have one.
REPLACES_MISMATCH: Final = "ReplacesMismatch"
OTHER_LEASE: Final = "OtherLease"
DURATION_UNFIT: Final = "DurationUnfit"
REQUEST_REFUSED: Final = "RequestRefused"
ENDPOINT_UNUSED: Final = "EndpointUnused"
PROGRAM_NOT_RUNNING: Final = "ProgramNotRunning"
ENDPOINT_MISSING: Final = "EndpointMissing"

# The pods with the label of a singleton.
REVISION_ON_TRIAL: Final = "RevisionOnTrial"
REVISION_FAILED: Final = "RevisionFailed"
SERVICE_SELECTS_STANDBY: Final = singleton.STANDBY_SELECTED
OTHER_WORKLOAD: Final = "OtherWorkload"

# A workload without a candidate among its pods.
LABEL_ON_WORKLOAD: Final = "LabelOnWorkload"
NO_PODS: Final = "NoPods"

OUTAGES: Final = (UNREACHABLE, NO_MAJORITY, DISKS_LOST, WAITING_FOR_ERA, QUORUM_NOT_FOUND)
"""The reasons that the operator reports about a quorum."""
STALLS: Final = (OWNER_SILENT, DRAIN_STUCK, LOCK_DELAY)
"""The reasons that the operator reports about an owner of shards."""
OBSTACLES: Final = (
    NOT_ADMITTED,
    HEALTH_CHECK_FAILING,
    DNS_FAILURE,
    UNTRUSTED_CA,
    OTHER_CLUSTER,
    CERTIFICATE_REFUSED,
    TOKEN_REFUSED,
    CANNOT_CONNECT,
    SET_MISMATCH,
    REPLACES_MISMATCH,
    OTHER_LEASE,
    DURATION_UNFIT,
    REQUEST_REFUSED,
    ENDPOINT_UNUSED,
    PROGRAM_NOT_RUNNING,
    INJECTION_MISSED,
    SIDECAR_NOT_RUNNING,
    ENDPOINT_MISSING,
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
        is_about_gate: Whether it tells of a write that a write gate has refused.
    """

    reason: str
    message: str
    advice: str = ""
    command: str = ""
    is_about_gate: bool = False
