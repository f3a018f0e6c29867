"""Checks a node's hello message to determine whether a session can use the node."""

from typing import Final

from msgspec.structs import replace

from leaderlease.conventions.eras import cluster_of
from leaderlease.wire.session import (
    PROTOCOL_MAX,
    PROTOCOL_MIN,
    Hello,
)
from leaderlease.wire.session.handshake import why_node_too_old_for_client

REFUSES: Final = "the node refuses this client"
NO_HELLO: Final = "the node did not start with a hello message"
SENT_AWAY: Final = "the node asked its clients to use another node"
SILENT: Final = "it does not answer"
"""Reasons for closing a connection, used for both the active connection and standby connections."""


def why_unusable(hello: Hello, known: Hello | None) -> str:
    """Return the reason that the session cannot use a node, or an empty string if the node is usable.

    Args:
        hello: The node's hello message.
        known: An earlier hello message that identifies the session's cluster. If None, any cluster is accepted.
    """
    if hello.version_min > PROTOCOL_MAX or hello.version_max < PROTOCOL_MIN:
        return (
            f"the node supports protocol versions {hello.version_min} to {hello.version_max}, but this client "
            f"supports {PROTOCOL_MIN} to {PROTOCOL_MAX}: upgrade the older of the two"
        )
    if text := why_node_too_old_for_client(hello):
        return text
    if known is None or hello.cluster in ("", known.cluster) or not known.cluster:
        return ""
    text = f"it belongs to cluster {hello.cluster}, but this client is connected to cluster {known.cluster}"
    if not _has_same_leases(hello, known):
        return text
    if hello.era < known.era:
        return f"{text}, which is era {known.era} of the same leases: era {hello.era} was given up, so stop that node"
    return ""


def remembered(hello: Hello, known: Hello | None) -> Hello | None:
    """Return the session's record of its cluster, ``known``, updated from a node's hello message (F5).

    The record is used to validate nodes on later connections. It retains the era (cluster generation) and the original
    cluster UUID, because a node may omit them if it was started without ``--cluster``.
    """
    if not hello.cluster:
        return known
    if known is None:
        return hello
    origin = _origin(known) if _origin(hello) == hello.cluster else hello.origin
    return replace(hello, origin=origin, era=max(hello.era, known.era))


def _has_same_leases(one: Hello, other: Hello) -> bool:
    """Return whether two hello messages come from the same cluster, possibly before and after a disaster recovery."""
    return (
        _origin(one) == _origin(other)
        or cluster_of(_origin(one), other.era) == other.cluster
        or cluster_of(_origin(other), one.era) == one.cluster
    )


def _origin(hello: Hello) -> str:
    return hello.origin or hello.cluster
