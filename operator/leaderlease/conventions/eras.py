"""Derives a cluster's UUID for each era (cluster generation). Every disaster recovery starts a new era."""

from uuid import UUID, uuid5


def cluster_of(origin: str, era: int) -> str:
    """Derive the UUID for the cluster generation ``era`` from the cluster's original UUID, ``origin``.

    Each era has a distinct UUID so that members and clients from different eras reject each other. If ``origin`` is not
    a valid UUID, which can happen when it comes from a peer, it is returned unchanged.
    """
    try:
        return str(uuid5(UUID(origin), f"era {era}") if era else UUID(origin))
    except ValueError:
        return origin
