"""Stops an upgrade from a release before ``RELEASE_MIN``, with which this operator cannot talk.

- The versions of such nodes are known only from the status that an earlier operator has written.
- If the quorum has no majority without them, this replica is not ready and injects nothing. Kubernetes then keeps the
  earlier operator, whose sidecars the nodes accept.
- A majority that answers this replica counts more than the status. After all nodes were restarted with this release,
  the earlier operator can no longer correct their versions.
"""

import logging
from dataclasses import dataclass

from leaderlease.controller.connections.quorum_view import MemberView, QuorumView
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.quorum_status import QuorumStatus, quorum_status
from leaderlease.controller.kube.resource import LEADER_QUORUM
from leaderlease.version import __version__
from leaderlease.wire.session.handshake import RELEASE_MIN, is_too_old

logger = logging.getLogger("leaderlease.operator.nodes")


def version_of(member: MemberView, view: QuorumView, status: QuorumStatus) -> str:
    """Return the version that a member has told this replica, or else the one in the status, if that can still hold."""
    # A node of this release sees no member as healthy that is too old.
    is_accepted = member.health == "Healthy" and {one.version for one in view.members} <= {"", __version__}
    if member.version or is_accepted:
        return member.version
    return next((one.version for one in status.members or () if one.uid == member.uid), "")


def too_old(status: QuorumStatus) -> dict[str, str]:
    """Return the version of each member that the status shows as too old, by name."""
    return {one.name: one.version for one in status.members or () if is_too_old(one.version)}


def describe(versions: dict[str, str]) -> str:
    """Return the sentence about the result of ``too_old``, with the step to take."""
    found = ", ".join(f"{name} last ran {version}" for name, version in versions.items())
    return (
        f"{found}, but {__version__} works only with {RELEASE_MIN} or later: roll back and upgrade to {RELEASE_MIN} "
        "first, or restart all nodes at once (see `leaderlease help upgrade`). Keep all disks"
    )


def why_held_back(status: QuorumStatus, view: QuorumView) -> str:
    """Return why this operator must not replace the earlier one, or an empty string if it may."""
    old = too_old(status)
    return describe(old) if not view.is_available and 2 * len(old) >= len(status.members or ()) > 0 else ""


@dataclass(eq=False, repr=False)
class OldNodes:
    """Applies ``why_held_back`` to the operator's own quorum."""

    quorum: str
    cache: Cache
    watchers: Watchers

    def __post_init__(self) -> None:
        self._is_logged = False

    def check(self) -> str:
        """Return why this replica is held back, or an empty string. Log the reason once."""
        watcher = self.watchers.get(self.quorum)
        view = watcher.view if watcher is not None else QuorumView()
        why = why_held_back(quorum_status(self.cache.get(LEADER_QUORUM, "", self.quorum)), view)
        # Before the first attempt to connect, the status may only be out of date.
        if why and not self._is_logged and view != QuorumView():
            self._is_logged = True
            logger.error("quorum %s: this replica is not ready, and injects no sidecars: %s", self.quorum, why)
        return why
