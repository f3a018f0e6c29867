"""The numbered messages of one session: their clock readings, and which keepalives still wait for an answer."""

from collections import Counter, deque
from functools import lru_cache, reduce
from itertools import islice
from typing import Final, NamedTuple

from leaderlease.client.core.clock import Instant, Readings, elapsed_ms
from leaderlease.wire.session import KeepAlive
from leaderlease.wire.spec import RETRY_PERIOD

IDLE_PERIOD_MS: Final = 10_000
"""Longest keepalive period. Keepalives let an idle session detect that its node has failed."""
RENEWALS_PER_DURATION: Final = 3
RENEWALS_PER_DEADLINE: Final = 3
"""Keepalives within a declared deadline: one may be lost, and another answered late."""
ANSWER_MIN_MS: Final = 100
ANSWER_MAX_MS: Final = 5_000
"""Bounds of the keepalive timeout, which is a third of the duration. After it, the client leaves the node."""
DROPPED_MAX: Final = 4_096
"""Maximum number of dropped leases in one keepalive. If there are more, another keepalive follows immediately."""
PACES_KEPT: Final = 64
"""Size of the pace cache. The leases of one process have few distinct durations."""


class Pace(NamedTuple):
    """How often a session renews, and how long it waits for each answer before it goes to another node."""

    period_ms: float
    answer_ms: float


IDLE: Final = Pace(IDLE_PERIOD_MS, ANSWER_MAX_MS)


@lru_cache(maxsize=PACES_KEPT)
def pace_of(duration_ms: int | None, renew_deadline_ms: int = 0, retry_period_ms: int = 0) -> Pace:
    """Return the pace that one lease needs.

    Args:
        duration_ms: None for a permanent lock.
        renew_deadline_ms: As declared; 0 if not set. It limits the wait for a hung node to two thirds of the time
            between a renewal and this deadline.
        retry_period_ms: As declared; 0 if not set. The period never exceeds a third of the duration or of the deadline.
    """
    if duration_ms is None:
        return IDLE
    third_ms = duration_ms / RENEWALS_PER_DURATION
    period_ms = min(third_ms, IDLE_PERIOD_MS)
    if renew_deadline_ms:
        period_ms = min(period_ms, renew_deadline_ms / RENEWALS_PER_DEADLINE)
    if retry_period_ms:
        period_ms = min(period_ms, max(retry_period_ms, RETRY_PERIOD.least_ms))
    answer_ms = third_ms
    if renew_deadline_ms:
        answer_ms = min(answer_ms, (renew_deadline_ms - period_ms) * 2 / 3)
    return Pace(period_ms, min(max(answer_ms, ANSWER_MIN_MS), ANSWER_MAX_MS))


@lru_cache(maxsize=PACES_KEPT)
def _faster_pace(one: Pace, other: Pace) -> Pace:
    return Pace(min(one.period_ms, other.period_ms), min(one.answer_ms, other.answer_ms))


class Paces:
    """The paces of many leases; the cost of a change does not grow with their number."""

    def __init__(self) -> None:
        self._paces: dict[object, Pace] = {}
        self._counts: Counter[Pace] = Counter()
        self._quickest: Pace | None = IDLE

    def set(self, who: object, pace: Pace | None) -> None:
        """Record the pace that ``who`` needs; None needs no keepalives."""
        before = self._paces.get(who)
        if pace == before:
            return
        if before is not None:
            del self._paces[who]
            self._counts[before] -= 1
            if not self._counts[before]:
                del self._counts[before]
                self._quickest = None
        if pace is not None:
            self._paces[who] = pace
            self._counts[pace] += 1
            if self._quickest is not None:
                self._quickest = _faster_pace(self._quickest, pace)

    @property
    def quickest(self) -> Pace:
        """The shortest period and the shortest timeout among all leases."""
        if self._quickest is None:
            self._quickest = reduce(_faster_pace, self._counts, IDLE)
        return self._quickest


class KeepAlives:
    """Numbers messages across all connections. Tracks readings and unanswered keepalives of the current one."""

    def __init__(self) -> None:
        self._seq = 0
        self._readings = Readings()
        self._sent: Instant | None = None
        self._unanswered: deque[tuple[int, Instant]] = deque()
        self._dropped: dict[str, None] = {}

    def reset(self) -> None:
        """Discard the state of the connection. Answers on the next connection cannot refer to its messages."""
        self._readings = Readings()
        self._sent = None
        self._unanswered.clear()
        self._dropped.clear()

    @property
    def last(self) -> int:
        """The number of the last message."""
        return self._seq

    def drop(self, nonce: str) -> None:
        """Schedule an immediate keepalive that tells the node to stop renewing this nonce."""
        self._dropped[nonce] = None
        self._sent = None

    def renew_from(self, basis: Instant) -> None:
        """Make the next keepalive due one period after ``basis`` at the latest."""
        if self._sent is not None:
            self._sent = min(self._sent, basis)

    def number(self, now: Instant) -> int:
        """Return the next message's number; ``now`` was read before its send."""
        self._seq += 1
        self._readings.note(self._seq, now)
        return self._seq

    def basis(self, seq: int) -> Instant | None:
        """Return a reading from before message ``seq`` was sent (R6); None when there is none to count from."""
        return self._readings.get(seq) if seq <= self._seq else None

    def message(self, now: Instant, wants_list: bool = False) -> KeepAlive:
        """Return the next keepalive; ``wants_list`` asks which leases it renews."""
        seq = self.number(now)
        dropped = tuple(islice(self._dropped, DROPPED_MAX))
        for nonce in dropped:
            del self._dropped[nonce]
        self._sent = None if self._dropped else now
        self._unanswered.append((seq, now))
        return KeepAlive(seq, dropped, wants_list)

    def answered(self, seq: int) -> None:
        """Record an answer to keepalive ``seq``; earlier ones count as answered too."""
        while self._unanswered and self._unanswered[0][0] <= seq:
            self._unanswered.popleft()

    def due_ms(self, pace: Pace, now: Instant) -> float:
        """Return the milliseconds until the next keepalive is due."""
        return 0.0 if self._sent is None else pace.period_ms - elapsed_ms(self._sent, now)

    @property
    def waiting_since(self) -> Instant | None:
        """When the oldest unanswered keepalive was sent."""
        return self._unanswered[0][1] if self._unanswered else None
