"""Keeps the last places of a node from a pod that leaks clients.

- Nobody is refused until the node is nearly full, and open sessions always continue.
- From then on, an owner is refused if it has more sessions than there are free places. So the largest owner is refused
  first, and a second one can take only about half of what is left.
- The owner of a session is its pod, or else its address. Local clients without a pod have no owner, because a mesh's
  proxy or a port forward gives one address to unrelated clients.
"""

from collections import Counter
from collections.abc import Hashable
from typing import Final

from leaderlease.node.connections.connection import Connection
from leaderlease.node.engine.requests.auth import Principal

LAST_SHARE: Final = 10
"""A node is nearly full when at most one of this many places is free."""
ORDINARY_SESSIONS_MAX: Final = 8
"""An owner may have this many sessions as long as any place is free."""


def owner_of(connection: Connection, principal: Principal) -> str:
    """Return the name under which a session is counted, or an empty string if it is not counted."""
    if principal.pod_uid:
        return f"the pod {principal.namespace}/{principal.pod_name} (uid {principal.pod_uid})"
    return "" if connection.is_local else f"the address {connection.host}"


class SessionLimits:
    """Counts the open sessions of each owner."""

    def __init__(self) -> None:
        self._owners: dict[Hashable, str] = {}
        self._counts: Counter[str] = Counter()

    def add(self, session: Hashable, owner: str) -> None:
        """Count a new session."""
        if owner:
            self._owners[session] = owner
            self._counts[owner] += 1

    def discard(self, session: Hashable) -> None:
        """Stop counting a session."""
        if owner := self._owners.pop(session, ""):
            self._counts[owner] -= 1
            if not self._counts[owner]:
                del self._counts[owner]

    def refusal(self, owner: str, *, free: float, places: float) -> str:
        """Return why an owner gets no further session, or an empty string."""
        count = self._counts[owner]
        if free * LAST_SHARE > places or count <= free or count < ORDINARY_SESSIONS_MAX:
            return ""
        return (
            f"this node is nearly full, and {owner} already has {count} sessions here: close the clients that it no "
            "longer uses, or use another node"
        )
