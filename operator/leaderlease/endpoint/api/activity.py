"""What the program has asked of the endpoint, for the log, the metrics and ``why``."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from typing import Final, NamedTuple
from urllib.parse import quote

from leaderlease.base.log_fields import LogEvent, about
from leaderlease.conventions.endpoint import NOT_LEADER, ORDINARY, Code
from leaderlease.endpoint.messages import STATUS, Refusal

OTHER_LEASES_MAX: Final = 8
LOGGED_PATHS_MAX: Final = 64
"""For how many paths the write gate's first refusal is logged."""
PATH_CHARS_MAX: Final = 400
NODE_LEASES: Final = "kube-node-lease/"
"""These Leases are the heartbeats of kubelets, and hold no election."""
WARNING_REPEAT_S: Final = 60.0
"""The shortest time between two equal warnings, if only ordinary refusals lie between them."""
FROM_THE_NODES: Final = frozenset({Code.HELD_ELSEWHERE, Code.NODE_REFUSED})
"""The refusals of a write that has passed all checks of the endpoint."""

log = logging.getLogger("leaderlease.endpoint.api")


class TimedRefusal(NamedTuple):
    """A refusal and its time."""

    refusal: Refusal
    at_s: float


class RefusedWrite(NamedTuple):
    """A request that the write gate has refused, as ``METHOD PATH``, and its time."""

    request: str
    at_s: float


class Activity:
    """Counts and logs requests.

    Args:
        clock: Returns a monotonic time in seconds.

    Attributes:
        requests: The number of requests for the served Lease.
        requested_s: The time of the latest one.
        refused: The latest refusal, unless a write was accepted after it.
        lasting: The latest refusal that the nodes know nothing of, until the program gets past it.
        lasting_changed: Set whenever ``lasting`` or ``refused_write`` is changed or repeated.
        other_leases: The other Leases that the program has named most recently.
        answers: The number of answers, by HTTP status and the code of the refusal, which is empty for 200.
        refused_write: The latest refusal of the write gate. Those are no part of the attributes above.
        refused_writes: Their number.
    """

    def __init__(self, lease: str, clock: Callable[[], float]) -> None:
        self.requests = 0
        self.requested_s: float | None = None
        self.refused: TimedRefusal | None = None
        self.lasting: Refusal | None = None
        self.lasting_changed = asyncio.Event()
        self.other_leases: list[str] = []
        self.answers: Counter[tuple[int, str]] = Counter()
        self.refused_write: RefusedWrite | None = None
        self.refused_writes = 0
        self._logged_paths: set[str] = set()
        self._lease = lease
        self._clock = clock
        self._warned: TimedRefusal | None = None

    def age_ms(self, at_s: float) -> int:
        """Return how long ago a recorded time was."""
        return round((self._clock() - at_s) * 1000)

    def note_request(self) -> None:
        """Record the arrival of a request for the served Lease."""
        if not self.requests:
            self._log(logging.INFO, "received the first request for its Lease", event=LogEvent.FIRST_REQUEST)
            if self.lasting is not None and self.lasting.code is Code.UNKNOWN_PATH:
                self._set_lasting(None)
        self.requests += 1
        self.requested_s = self._clock()

    def note_other_lease(self, name: str) -> None:
        """Record a request for another Lease, and warn while the program may be electing there instead."""
        if name in self.other_leases or name.startswith(NODE_LEASES):
            return
        if not self.requests and len(self.other_leases) < OTHER_LEASES_MAX:
            self._log(logging.WARNING, f"the program asked for another Lease: {name}", event=LogEvent.OTHER_LEASE)
        self.other_leases = [*self.other_leases, name][-OTHER_LEASES_MAX:]

    def note_success(self, *, is_write: bool) -> None:
        """Record an answer with status 200."""
        self.answers[200, ""] += 1
        if not is_write:
            return
        if self._warned is not None:
            self._log(logging.INFO, "accepted a write", event=LogEvent.WRITE_ACCEPTED)
        self.refused = self._warned = None
        self._set_lasting(None)

    def note_refusal(self, refusal: Refusal) -> None:
        """Record a refusal, and log it unless it repeats the previous one."""
        self.answers[STATUS[refusal.code], refusal.code.value] += 1
        # A program that has found its Lease may also try to post Events.
        is_harmless = refusal.code in ORDINARY or (refusal.code is Code.UNKNOWN_PATH and self.requests)
        if refusal.code in FROM_THE_NODES:
            self._set_lasting(None)
        elif not is_harmless and refusal.code is not Code.NO_MAJORITY:
            self._set_lasting(refusal)
        previous, self.refused = self.refused, TimedRefusal(refusal, self._clock())
        if previous is not None and previous.refusal == refusal:
            return
        level = logging.DEBUG
        if refusal.code not in ORDINARY and not self._has_just_warned(self.refused):
            level, self._warned = logging.WARNING, self.refused
        text = f"refused a request ({refusal.code}): {refusal.message}"
        extra = about(
            self._lease,
            event=LogEvent.REQUEST_REFUSED,
            refusal=refusal.code,
            cause=refusal.cause,
            field=refusal.field,
            least_duration_s=str(refusal.least_duration_s or ""),
        )
        log.log(level, "%s: %s", self._lease, text, extra=extra)

    def note_refused_write(self, method: str, path: str) -> None:
        """Record a refusal of the write gate, and log the first one for each path."""
        path = quote(path, safe="/:@")[:PATH_CHARS_MAX]
        request = f"{method} {path}"[:PATH_CHARS_MAX]
        self.refused_write = RefusedWrite(request, self._clock())
        self.refused_writes += 1
        self.lasting_changed.set()
        if path in self._logged_paths or len(self._logged_paths) == LOGGED_PATHS_MAX:
            return
        self._logged_paths.add(path)
        self._log(logging.WARNING, f"refused a write ({NOT_LEADER}): {request}", event=LogEvent.WRITE_REFUSED)
        if len(self._logged_paths) == LOGGED_PATHS_MAX:
            log.warning("the write gate has refused %d paths, and only counts further ones", LOGGED_PATHS_MAX)

    def _log(self, level: int, text: str, *, event: LogEvent) -> None:
        log.log(level, "%s: %s", self._lease, text, extra=about(self._lease, event=event))

    def _set_lasting(self, refusal: Refusal | None) -> None:
        if refusal is not None or self.lasting is not None:
            self.lasting = refusal
            self.lasting_changed.set()

    def _has_just_warned(self, refused: TimedRefusal) -> bool:
        # A client that names another Lease alternates between a GET and a POST for as long as it runs.
        warned = self._warned
        return (
            warned is not None and warned.refusal == refused.refusal and refused.at_s - warned.at_s < WARNING_REPEAT_S
        )
