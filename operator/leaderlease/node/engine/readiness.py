"""The pods that the operator reports as unready. Nodes see only sidecars; Kubernetes sees the applications.

Rule 1: a report is valid for ``VALID_MS``. After that, every candidate counts as ready.
Rule 2: readiness comes before every preference in the order of candidates, and decides nothing else. If no candidate is
        ready, one of them still leads, because some applications are ready only as leader.
Rule 3: an operator reports to one node, which informs the others in a field of a message that earlier versions answer,
        too.
Rule 4: a candidate can also say itself that it is not ready. No report changes that.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.errors import ConfigError
from leaderlease.node.engine.driver import Driver
from leaderlease.node.engine.lease.events import Redeclared
from leaderlease.node.engine.lease.state import Candidate
from leaderlease.node.engine.leases import Leases
from leaderlease.node.engine.ports import Timer
from leaderlease.paxos.messages import Ping
from leaderlease.wire.session import UNREADY_MAX

VALID_MS: Final = 30_000
"""How long a report is valid."""
UID_CHARS_MAX: Final = 64


class Readiness:
    """The readiness of the candidates' pods, as one node knows it.

    Attributes:
        unready: Uids of the pods that are not ready.
    """

    def __init__(self, driver: Driver, leases: Leases) -> None:
        self.unready: frozenset[str] = frozenset()
        self._driver = driver
        self._leases = leases
        self._timer: Timer | None = None

    def report(self, pods: tuple[str, ...]) -> None:
        """Handle the report of an operator, and pass it to the other members.

        Raises:
            ConfigError: There are too many uids, or some are invalid.
        """
        if len(pods) > UNREADY_MAX or not all(0 < len(uid) <= UID_CHARS_MAX for uid in pods):
            raise ConfigError(f"unready: at most {UNREADY_MAX} uids of 1 to {UID_CHARS_MAX} characters")
        self._driver.broadcast(Ping(0, self._driver.ports.now_us(), pods))
        self.take(pods)

    def marked(self, who: Candidate) -> Candidate:
        """Return the candidate with its present readiness in its description."""
        is_unready = who.says_unready or who.holder.pod_uid in self.unready
        return who if who.info.is_unready == is_unready else replace(who, info=replace(who.info, is_unready=is_unready))

    def take(self, pods: tuple[str, ...]) -> None:
        """Handle a report that another member has received."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._driver.ports.call_later(VALID_MS, lambda: self._set(frozenset())) if pods else None
        self._set(frozenset(pods))

    def _set(self, pods: frozenset[str]) -> None:
        """Sort every queue with a candidate whose readiness has changed."""
        changed, self.unready = self.unready ^ pods, pods
        if not changed:
            return
        for key, lease in list(self._leases.states.items()):
            turned = tuple(self.marked(who) for who in lease.queue if who.holder.pod_uid in changed)
            if turned:
                self._leases.take(key, Redeclared(turned))
