"""Which candidates are there: a connection can stay open for long after its process has stopped (S13).

Rule 1: a candidate is present if it has sent a message since the search began. Each node asks its own candidates.
Rule 2: clients of 0.1.0 cannot be asked, and count as present until ``GONE_MS``. Members below level 4 ask nobody, and
        report all their candidates.
"""

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads
from leaderlease.node.engine.grants.leases import GONE_MS, SILENT_MS, Leases
from leaderlease.node.engine.lease.attempts import PROBE_TIMEOUT_MS
from leaderlease.node.engine.lease.state import Candidate
from leaderlease.paxos.messages import CandidateInfo, Peek

WAITING_MAX: Final = 16
"""Candidates that a node reports to others, for one lease."""
CHECKED_MAX: Final = 64
"""Candidates that it checks for that report."""
SEARCH_MAX_MS: Final = 800
"""How long a search waits for answers."""
PAUSE_FIRST_MS: Final = 2
"""The pause before the answers are checked again. It doubles each time."""


class Presence:
    """Asks candidates whether they are there, at this node and through the others."""

    def __init__(self, driver: Driver, reads: Reads, leases: Leases) -> None:
        self._driver = driver
        self._reads = reads
        self._leases = leases

    def waiting(self, peek: Peek) -> tuple[CandidateInfo, ...]:
        """Return the candidates that wait here, the best first, for the answer to a peek. Ask those that it needs.

        Every lease prefers ready candidates, and this node cannot know whether one at another node is unready.
        """
        lease = self._leases.states.get(peek.key)
        if lease is None or not lease.queue:
            return ()
        first = islice(lease.queue.named(peek.identity) if peek.identity else lease.queue.eligible(), CHECKED_MAX)
        found: Iterable[Candidate] = (who for who in first if who.is_waiting)
        if (within_ms := peek.heard_within_ms) is not None:
            found = (who for who in found if self._has_spoken(peek.key, who, within_ms))
        return tuple(who.info for who in islice(found, WAITING_MAX))

    def search(
        self, key: str, is_enough: Callable[[Reading], bool], on_end: Callable[[Reading], None], identity: str = ""
    ) -> None:
        """Read from all members until their present candidates are enough, or for ``SEARCH_MAX_MS``.

        Args:
            on_end: Gets the last reading.
            identity: Search only for candidates with this name.
        """
        ports = self._driver.ports
        began_ms = ports.now_ms()

        def read() -> None:
            within_ms = ports.now_ms() - began_ms
            self._reads.read(key, on_read, is_complete=True, identity=identity, heard_within_ms=within_ms)

        def on_read(reading: Reading) -> None:
            took_ms = ports.now_ms() - began_ms
            if took_ms >= SEARCH_MAX_MS or is_enough(reading):
                on_end(reading)
            else:
                ports.call_later(min(max(PAUSE_FIRST_MS, took_ms), SEARCH_MAX_MS - took_ms), read)

        read()

    def check_successor(self, key: str, successor: str, on_end: Callable[[str], None]) -> None:
        """Pass on the successor of a release, or an empty name if it waits here and does not answer (S5)."""
        ports = self._driver.ports
        began_ms = ports.now_ms()

        def check() -> None:
            lease, took_ms = self._leases.states.get(key), ports.now_ms() - began_ms
            who = next(lease.queue.named(successor), None) if lease is not None and successor else None
            if who is None or self._has_spoken(key, who, SILENT_MS + took_ms):
                on_end(successor)
            elif took_ms >= PROBE_TIMEOUT_MS:
                on_end("")
            else:
                ports.call_later(min(max(1, took_ms), PROBE_TIMEOUT_MS - took_ms), check)

        check()

    def _has_spoken(self, key: str, who: Candidate, within_ms: int) -> bool:
        """Return whether a candidate has sent a message within this time. If not, ask it for one."""
        session = self._leases.sessions.get(who.session)
        if session is None or session.is_closed:
            return False
        silent_ms = self._driver.ports.now_ms() - session.heard_ms
        if not (session.can_be_asked or session.level):
            return silent_ms < GONE_MS
        if silent_ms > within_ms:
            self._leases.ask(key, session)
        return silent_ms <= within_ms
