"""The UUID of a cluster in each of its eras."""

from uuid import UUID, uuid5


def cluster_of(origin: str, era: int) -> str:
    """Return the uuid of a cluster in an era: members and clients of one era reject those of another.

    A text that is not a UUID, as a peer may send it, has no later eras and is returned as it is.
    """
    try:
        return str(uuid5(UUID(origin), f"era {era}") if era else UUID(origin))
    except ValueError:
        return origin
