"""The labels and annotations of the Lease endpoint, and of the Lease that it replaces."""

from enum import StrEnum
from typing import Final

ANNOTATION_ENDPOINT: Final = "leaderlease.dev/lease-endpoint"
"""On a pod: the Lease that its program uses, as NAMESPACE/NAME (L15)."""
LABEL_SEALED: Final = "leaderlease.dev/sealed"
"""On a Lease: the chart's admission policy denies every update with a holder (L20)."""
ANNOTATION_SEALED_BY: Final = "leaderlease.dev/sealed-by"
"""On a sealed Lease: its LeaderLease, as NAMESPACE/NAME (L20)."""
FINALIZER_UNSEAL: Final = "leaderlease.dev/unseal"
"""On a LeaderLease with ``replaces``: it keeps working after its deletion, until its Lease is unsealed (L23)."""


class SealReason(StrEnum):
    """The reasons of the condition ``Sealed``. Programs compare these values, so a released one keeps its name."""

    QUORUM_ELECTS = "QuorumElects"
    """The Lease is sealed, and the declaration is open. Only this reason has the status True."""
    API_SERVER_ELECTS = "ApiServerElects"
    """No pod has the endpoint, and the Lease is not sealed."""
    WAITING_FOR_HOLDER = "WaitingForHolder"
    """A pod has the endpoint, but another program still renews the Lease at the API server."""
    DURATION_TOO_SHORT = "DurationTooShort"
    """In place of the two above: the endpoint would refuse the Lease's holder, for a too short ``leaseDuration``."""
    SEALING = "Sealing"
    UNSEALING = "Unsealing"
    NOT_ALLOWED = "NotAllowed"
    """The Lease is in another namespace, and ``leaseEndpoint.allow`` does not list the pair."""
    LEASE_TAKEN = "LeaseTaken"
    """Another LeaderLease mirrors or seals the Lease."""
    POLICY_MISSING = "PolicyMissing"
    """The API server does not enforce the seal."""
    SEAL_BROKEN = "SealBroken"
    """The declaration is open, but the Lease has lost its seal. Both sides may elect until it is restored."""
    REQUEST_FAILED = "RequestFailed"
    """The API server or the quorum refused a request, or did not answer."""


SEAL_REFUSALS: Final = (SealReason.NOT_ALLOWED, SealReason.LEASE_TAKEN, SealReason.POLICY_MISSING)
"""The reasons for which the operator does not seal until somebody acts."""
