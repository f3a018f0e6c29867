"""The labels and annotations of the Lease endpoint, and of the Lease that it replaces."""

from typing import Final

ANNOTATION_ENDPOINT: Final = "leaderlease.dev/lease-endpoint"
"""On a pod: the Lease that its program uses, as NAMESPACE/NAME (L15)."""
LABEL_SEALED: Final = "leaderlease.dev/sealed"
"""On a Lease: the chart's admission policy denies every update with a holder (L20)."""
ANNOTATION_SEALED_BY: Final = "leaderlease.dev/sealed-by"
"""On a sealed Lease: its LeaderLease, as NAMESPACE/NAME (L20)."""
