"""Reports the declarations that the operator leaves to another Kubernetes cluster, in the log and as a condition."""

import logging
from dataclasses import dataclass
from typing import Final

from leaderlease.controller.connections.marks import Marks, take_over_command, taken_message
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.cluster import SYSTEM_NAMESPACE
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.lists import Lists
from leaderlease.controller.kube.settings import Settings

SAME_LEASE: Final = (
    "if both operators have this --lease-quorum, give each its own --namespace, or only one of them is active"
)

logger = logging.getLogger("leaderlease.operator.quorum")


@dataclass(eq=False, repr=False)
class Sharing:
    """Finds out whether the operator shares a quorum."""

    settings: Settings
    cache: Cache
    lists: Lists
    watchers: Watchers

    def __post_init__(self) -> None:
        self._logged: dict[str, str] = {}
        """The latest message for each quorum that has one."""

    def check(self, quorum: str) -> Condition | None:
        """Return the quorum's ``SharedQuorum`` condition, if it needs one. Log it when it changes."""
        watcher = self.watchers.get(quorum)
        found = self._find(quorum, watcher.marks) if watcher and self.lists.cluster.tried.is_set() else None
        if found is None:
            self._logged.pop(quorum, None)
            return None
        reason, message = found
        if self._logged.get(quorum) != message:
            self._logged[quorum] = message
            logger.warning("quorum %s: %s", quorum, message)
        return Condition(ConditionType.SHARED_QUORUM, TRUE, reason, message)

    def _find(self, quorum: str, marks: Marks) -> tuple[Reason, str] | None:
        if refusal := self.lists.cluster.refusal:
            return Reason.UNREADABLE, (
                "the operator cannot tell its declarations and token keys from those of another cluster: "
                f"allow it to get the namespace {SYSTEM_NAMESPACE} ({refusal})"
            )
        left = sorted(name for name in marks.by_lease if not marks.is_ours(name))
        if name := next(filter(marks.other_cluster, left), ""):
            message = taken_message(quorum, f"declarations such as {name}", marks.other_cluster(name))
            shares_lease = quorum == self.settings.lease_quorum and not self.settings.nodes
            return Reason.OTHER_CLUSTER, f"{SAME_LEASE}; {message}" if shares_lease else message
        if name := next(filter(self._has_no_object, left), ""):
            return Reason.UNMARKED, (
                f"the operator keeps declarations such as {name}, which have no LeaderLease here and name no cluster; "
                f"if no other cluster uses this quorum, run: {take_over_command(quorum, '')}"
            )
        return None

    def _has_no_object(self, lease: str) -> bool:
        namespace, _, name = lease.partition("/")
        return self.lists.is_listed(namespace) and self.cache.lease((namespace, name)) is None
