"""Applies a lease's preference policy (``Spec.preference``) to its candidates.

- A preference determines which candidate is proposed, and which successor is suggested to a holder. It never affects an
  acceptor's response. Nodes trust the attributes that candidates report, because a false value can only change the
  order among candidates that are already allowed to lead.
- Before acquiring a lease with a preference, a node queries the other nodes' candidates. If a better candidate exists,
  the node waits once, briefly, and then proceeds if the lease is still vacant.
- A holder that has led for long enough is asked to step down for a better candidate that has just responded to a probe
  (S13). The holder decides when to step down (H23). Equal candidates never replace each other.
"""

from itertools import islice
from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.core.reads import Reading, Reads
from leaderlease.node.engine.core.relayed_text import plain_name
from leaderlease.node.engine.grants.declarations import Declarations
from leaderlease.node.engine.grants.leases import Leases
from leaderlease.node.engine.grants.presence import Presence
from leaderlease.node.engine.lease.preference import better_than
from leaderlease.node.engine.lease.state import Tenure
from leaderlease.paxos.messages import CandidateInfo
from leaderlease.paxos.register import lease_name

FAILBACK_CHECK_MS: Final = 1_000
FAILBACK_LEASES_MAX: Final = 200
"""How often a node checks whether a better candidate should replace a holder, and the maximum leases per check."""
ASK_AGAIN_MS: Final = 30_000
"""Delay before a step-down request is repeated to the same holder."""


class Preferences:
    """Asks holders connected to this node to step down when a preferred candidate is available."""

    def __init__(
        self, driver: Driver, reads: Reads, leases: Leases, presence: Presence, declarations: Declarations
    ) -> None:
        self._declarations = declarations
        self._driver = driver
        self._reads = reads
        self._leases = leases
        self._presence = presence
        self._led: dict[str, None] = {}
        """Leases held through this node that have or had a preference, in the order in which to check them."""
        self._asked_until_ms: dict[str, int] = {}
        """The earliest time at which each holder may be asked to step down again, by nonce."""
        self._timer: Timer | None = None

    def look_for_better(self, key: str) -> None:
        """Start checking periodically whether any candidate outranks the lease's locally connected holder."""
        if self._declarations.preference_of(lease_name(key)):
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
            if lease is not None and lease.tenure is not None and self._declarations.preference_of(lease_name(key)):
                self._led[key] = None
                self._look_at(key, lease.tenure)
        if self._led:
            self._arm()

    def _look_at(self, key: str, tenure: Tenure) -> None:
        name = lease_name(key)
        now_ms = self._driver.ports.now_ms()
        spec = self._declarations.declared.get(name)
        # A candidate can still be queued at a node that has missed the pause.
        if spec is None or spec.mode != "Active":
            return
        if now_ms - tenure.since_ms < spec.no_failback_ms or tenure.nonce in self._asked_until_ms:
            return

        def better(reading: Reading) -> CandidateInfo | None:
            lease = self._leases.states.get(key)
            value = reading.value
            is_served = lease is not None and lease.tenure is not None and lease.tenure.nonce == tenure.nonce
            if not is_served or value is None or value.nonce != tenure.nonce or reading.is_vacant:
                return None
            return better_than(self._declarations.preference_of(name), tenure.info, reading.waiting)

        def on_read(reading: Reading) -> None:
            if (best := better(reading)) is not None:
                # Wait for the best one, so that a faster second best does not cause two handovers.
                self._presence.search(key, lambda found: best in found.waiting, on_present)

        def on_present(reading: Reading) -> None:
            best = better(reading)
            session = self._leases.sessions.get(tenure.session)
            if best is not None and session is not None and tenure.nonce not in self._asked_until_ms:
                self._asked_until_ms[tenure.nonce] = self._driver.ports.now_ms() + ASK_AGAIN_MS
                session.ask_to_step_down(key, tenure, plain_name(best.name), self._driver.ports.wall_ms())

        self._reads.read(key, on_read, is_complete=True)
