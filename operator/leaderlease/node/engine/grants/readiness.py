"""Tracks the pods that the operator reports as unready, since nodes cannot observe application readiness directly.

- A report is valid for ``VALID_MS``. After that, every candidate counts as ready.
- Readiness affects only the order of candidates, where it outranks every preference. If no candidate is ready, one of
  them still leads, because some applications are ready only as leader.
- An operator reports to one node, which forwards the report in a Ping.
- A candidate can also declare itself unready. A report cannot override that.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.values import UID_CHARS_MAX
from leaderlease.errors import ConfigError
from leaderlease.node.engine.core.background import Job, in_steps
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.grants.leases import Leases
from leaderlease.node.engine.lease.candidates import request_key
from leaderlease.node.engine.lease.state import QueuedCandidate
from leaderlease.paxos.messages import Ping
from leaderlease.wire.session import UNREADY_MAX

VALID_MS: Final = 30_000
"""How long a pod readiness report from the operator remains valid."""


class Readiness:
    """Tracks which candidates' pods are unready, and updates this node's lease queues accordingly.

    Attributes:
        unready: The UIDs of the pods that are not ready.
    """

    def __init__(self, driver: Driver, leases: Leases) -> None:
        self.unready: frozenset[str] = frozenset()
        self._driver = driver
        self._leases = leases
        self._timer: Timer | None = None
        self._is_outdated = self._is_marking = False

    def report(self, pods: tuple[str, ...]) -> None:
        """Apply the operator's list of unready pod UIDs, and forward it to the other members.

        Raises:
            ConfigError: The list is too long or contains an invalid UID.
        """
        if len(pods) > UNREADY_MAX or not all(0 < len(uid) <= UID_CHARS_MAX for uid in pods):
            raise ConfigError(f"unready: must list at most {UNREADY_MAX} UIDs of 1 to {UID_CHARS_MAX} characters each")
        self._driver.broadcast(Ping(0, self._driver.ports.now_us(), pods))
        self.take(pods)

    def marked(self, who: QueuedCandidate) -> QueuedCandidate:
        """Return the candidate with ``info.is_unready`` updated from its own report and the operator's report."""
        is_unready = who.says_unready or who.holder.pod_uid in self.unready
        return who if who.info.is_unready == is_unready else replace(who, info=replace(who.info, is_unready=is_unready))

    def take(self, pods: tuple[str, ...]) -> None:
        """Apply a list of unready pod UIDs on this node. The list expires after ``VALID_MS``."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._driver.ports.call_later(VALID_MS, lambda: self._set(frozenset())) if pods else None
        self._set(frozenset(pods))

    def _set(self, pods: frozenset[str]) -> None:
        """Replace the set of unready pods, and reorder the queues of any affected candidates."""
        changed = self.unready ^ pods
        self.unready = pods
        self._is_outdated |= bool(changed)
        if changed and not self._is_marking:
            self._driver.background.run(self._mark_all())

    def _mark_all(self) -> Job:
        """Update the readiness of all queued candidates, repeating the pass if a new report arrives during it."""
        self._is_marking = True
        while self._is_outdated:
            self._is_outdated = False
            yield from in_steps(list(self._leases.states), self._mark)
        self._is_marking = False

    def _mark(self, key: str) -> int:
        lease = self._leases.states.get(key)
        if lease is None or not lease.queue:
            return 0
        if turned := {request_key(who) for who in lease.queue if self.marked(who) is not who}:
            self._driver.background.run(self._leases.update(key, turned, lambda found: tuple(map(self.marked, found))))
        return len(lease.queue)
