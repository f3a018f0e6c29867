"""Checks each renewal reply against the members' lease timers at the time of the reply.

- The set of leases that a reply confirms is derived only from the ``ordinal`` and ``mark`` fields of the messages, as
  ``wire/session/`` specifies. No client or node state is used.
- A reply extends the lease by one duration, measured from when the keepalive was sent. A majority must reject other
  candidates for that long. A member counts toward this majority if its timer is running. It also counts if it is down
  and has the lease on disk, because it waits a full duration after a restart (R5).
"""

from dataclasses import dataclass
from hashlib import blake2b
from typing import TYPE_CHECKING

from leaderlease.paxos.register import LEASE
from leaderlease.wire import session as wire
from simulation.sim.disk import Rows

if TYPE_CHECKING:
    from simulation.sim.world import World

MARK_BYTES = 8


def _mark(nonce: str) -> int:
    return int.from_bytes(blake2b(nonce.encode(), digest_size=MARK_BYTES).digest())


@dataclass
class _Span:
    """The period in which a node renews a lease for one connection, as a range of ``ordinal`` values."""

    name: str
    nonce: str
    duration_ms: int | None
    first: int
    end: float = float("inf")


class Vouching:
    """Checks the renewal replies on one client connection."""

    def __init__(self, world: World, client: str) -> None:
        self._world = world
        self._client = client
        self._sent_ms: dict[int, float] = {}
        self._spans: list[_Span] = []
        self._resumes: dict[int, tuple[float, wire.ResumeRequest]] = {}

    def sent(self, message: wire.KeepAlive | wire.ResumeRequest) -> None:
        """Record when a renewal was sent."""
        if isinstance(message, wire.KeepAlive):
            self._sent_ms[message.seq] = self._world.engine.now
        else:
            self._resumes[message.request] = (self._world.engine.now, message)

    def heard(self, message: object) -> None:
        """Track the grants and losses that the node reports, and check the renewals that it confirms."""
        match message:
            case wire.Granted():
                if not any(span.nonce == message.nonce and span.end == float("inf") for span in self._spans):
                    self._spans.append(_Span(message.name, message.nonce, message.duration_ms, message.ordinal))
            case wire.Lost():
                for span in self._spans:
                    if span.nonce == message.nonce and span.end == float("inf"):
                        span.end = message.ordinal
            case wire.KeptAlive() if message.ordinal and message.seq in self._sent_ms:
                self._judge(message)
            case wire.Resumed() if message.request in self._resumes:
                sent_ms, request = self._resumes.pop(message.request)
                # The request has no duration. None means the duration of the stored value.
                self._check(
                    [_Span(name=name, nonce=nonce, duration_ms=None, first=0) for name, nonce, _ in request.leases],
                    message.failed,
                    sent_ms,
                )

    def _judge(self, message: wire.KeptAlive) -> None:
        counts = self._world.counts
        carried = [span for span in self._spans if span.first <= message.ordinal < span.end]
        self._spans = [span for span in self._spans if span.end > message.ordinal]
        mark = 0
        for span in carried:
            mark ^= _mark(span.nonce)
        if mark != message.mark:
            counts["an answer vouched for other leases than its client knew"] += 1
            return
        sent_ms = self._sent_ms[message.seq]
        # Ignore later replies to older keepalives, because this reply supersedes them.
        self._sent_ms = {seq: at_ms for seq, at_ms in self._sent_ms.items() if seq >= message.seq}
        self._check(carried, message.failed, sent_ms)

    def _check(self, carried: list[_Span], failed: tuple[str, ...], sent_ms: float) -> None:
        counts, referee = self._world.counts, self._world.referee
        for span in carried:
            # A lease that its holder has released no longer needs a guard.
            if span.name in failed or not referee.is_believed(span.name, span.nonce):
                continue
            counts["a lease that an answer vouched for was guarded"] += 1
            guards = [disk.member for disk in self._world.roster.disks() if self._guards(disk, span, sent_ms)]
            if not self._world.roster.deciding().quorum().is_met(guards):
                referee.violated(
                    f"honesty: {self._client} is told that {span.name} of {span.nonce[:8]} was renewed after "
                    f"{sent_ms:.3f}, but only {guards} guard it for that long (S1)"
                )

    def _guards(self, disk: Rows, span: _Span, sent_ms: float) -> bool:
        """Return whether a member denies this lease to other candidates for one duration after ``sent_ms``."""
        key, now = LEASE + span.name, self._world.engine.now
        node = next((node for node in self._world.nodes.values() if node.disk is disk), None)
        if (
            node is None
            or node.process.is_dead
            or (disk.configuration and disk.configuration.epoch > node.driver.epoch)
        ):
            # A lost disk grants nothing. A restart, or an epoch opening that is already durable, starts a full timer.
            record = disk.records.get(key)
            value = record.value if record is not None and not record.expired else None
            return value is not None and value.nonce == span.nonce
        register = node.driver.acceptor.registers.get(key)
        if register is None or register.value is None or register.value.nonce != span.nonce:
            return False
        clock = node.process.clock
        until_ms = (
            clock.raw_ms(now) - (now - sent_ms) * clock.rates[0] + (span.duration_ms or register.value.duration_ms or 0)
        )
        return register.expires_ms >= until_ms - 0.001
