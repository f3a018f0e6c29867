"""The order of candidates for a lease with a preference (``Spec.preference``).

Rule 1: a preference decides who asks for the lease, and which successor a holder is asked to name, never what an
        acceptor answers. Nodes trust what candidates report: a false claim only changes the order among admitted
        candidates.
Rule 2: before a node tries to take such a lease, it asks the other nodes for their candidates, and waits once, briefly,
        for a better one. If nobody has taken the lease then, it tries.
Rule 3: a holder that has led for long enough is asked to step down for a better candidate that has just answered
        (S13), and decides itself when (H23). Equal candidates never replace each other.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from leaderlease.node.engine.core.client_session import LEASE
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.core.reads import Reading, Reads
from leaderlease.node.engine.core.relayed import plain_name
from leaderlease.node.engine.grants.leases import Leases
from leaderlease.node.engine.grants.presence import Presence
from leaderlease.node.engine.lease.preference import better_than
from leaderlease.node.engine.lease.state import Tenure
from leaderlease.paxos.messages import CandidateInfo
from leaderlease.wire.session import Spec, StepDownRequested

FAILBACK_CHECK_MS: Final = 1_000
FAILBACK_LEASES_MAX: Final = 200
"""How often a node looks for better candidates than its holders, and for how many leases each time, in turn."""
ASK_AGAIN_MS: Final = 30_000
"""After this a holder that was asked to step down is asked again."""


class Preferences:
    """Applies the preferences of leases at one node.

    Attributes:
        spec_of: Returns the declaration of a lease, as this node knows it.
    """

    def __init__(
        self,
        driver: Driver,
        reads: Reads,
        leases: Leases,
        presence: Presence,
        spec_of: Callable[[str], Spec | None],
    ) -> None:
        self.spec_of = spec_of
        self._driver = driver
        self._reads = reads
        self._leases = leases
        self._presence = presence
        self._led: dict[str, None] = {}
        """Leases held through this node that have or had a preference, in the order in which to check them."""
        self._asked_until_ms: dict[str, int] = {}
        """Nonce -> the time before which that holder is not asked to step down again."""
        self._timer: Timer | None = None

    def of(self, name: str) -> str:
        """Return the preference of a lease; empty if it has none."""
        spec = self.spec_of(name)
        return "" if spec is None or spec.preference == "None" else spec.preference

    def look_for_better(self, key: str) -> None:
        """Begin to look for better candidates than the holder that is served here (rule 3)."""
        if self.of(key[len(LEASE) :]):
            self._led.setdefault(key)
            self._arm()

    def _arm(self) -> None:
        if self._timer is None:
            self._timer = self._driver.ports.call_later(FAILBACK_CHECK_MS, self._check)

    def _check(self) -> None:
        self._timer = None
        now_ms = self._driver.ports.now_ms()
        self._asked_until_ms = {nonce: until for nonce, until in self._asked_until_ms.items() if until > now_ms}
        for key in list(islice(self._led, FAILBACK_LEASES_MAX)):
            del self._led[key]
            lease = self._leases.states.get(key)
            if lease is not None and lease.tenure is not None and self.of(key[len(LEASE) :]):
                self._led[key] = None
                self._look_at(key, lease.tenure)
        if self._led:
            self._arm()

    def _look_at(self, key: str, tenure: Tenure) -> None:
        name, now_ms = key[len(LEASE) :], self._driver.ports.now_ms()
        spec = self.spec_of(name)
        if spec is None or now_ms - tenure.since_ms < spec.no_failback_ms or tenure.nonce in self._asked_until_ms:
            return

        def better(reading: Reading) -> CandidateInfo | None:
            lease, value = self._leases.states.get(key), reading.value
            is_served = lease is not None and lease.tenure is not None and lease.tenure.nonce == tenure.nonce
            if not is_served or value is None or value.nonce != tenure.nonce or reading.is_vacant:
                return None
            return better_than(self.of(name), tenure.info, reading.waiting)

        def on_read(reading: Reading) -> None:
            if (best := better(reading)) is not None:
                # Wait for the best one, so that a faster second best does not cause two handovers.
                self._presence.search(key, lambda found: best in found.waiting, on_present)

        def on_present(reading: Reading) -> None:
            best, session = better(reading), self._leases.sessions.get(tenure.session)
            if best is not None and session is not None and tenure.nonce not in self._asked_until_ms:
                self._asked_until_ms[tenure.nonce] = self._driver.ports.now_ms() + ASK_AGAIN_MS
                session.push(StepDownRequested(name, tenure.nonce, plain_name(best.name)))

        self._reads.read(key, on_read, is_complete=True)
