"""The write gate: refuses the requests that need the lease, and cuts those whose term has ended (L27)."""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

import h11

from leaderlease.endpoint.election.writes import Verdict, decide, path_of
from leaderlease.endpoint.http.channel import Channel

REVIEW_S: Final = 0.05
"""How often the term is checked while requests are in progress. It can end by the clock alone."""

log = logging.getLogger("leaderlease.endpoint")


class NotLeader(Exception):
    """The request needs the lease, and the gate is closed. Nothing was sent."""


class Gate:
    """Binds each request that needs the lease to the term in which it has arrived.

    Args:
        exempt: The paths after ``except``.
        open_term: Returns the term in which the program may write now, or 0.
        on_refusal: Gets the method and the path of each refused request.
    """

    def __init__(
        self, exempt: tuple[str, ...], *, open_term: Callable[[], int], on_refusal: Callable[[str, str], None]
    ) -> None:
        self._exempt = exempt
        self._open_term = open_term
        self._on_refusal = on_refusal
        self._guarded: dict[Channel, int] = {}
        self._next_review: asyncio.TimerHandle | None = None

    def admit(self, head: h11.Request, target: str) -> int:
        """Return the term that a request is bound to, or 0 if it is exempt.

        Raises:
            NotLeader: The request must not be sent.
        """
        method, term = head.method.decode(), self._open_term()
        is_upgrade = b"upgrade" in [name.lower() for name, _ in head.headers.raw_items()]
        verdict = decide(method, target, is_upgrade=is_upgrade, exempt=self._exempt, term=term)
        if verdict is Verdict.REFUSED:
            self._on_refusal(method, path_of(target))
            raise NotLeader
        return term if verdict is Verdict.IN_TERM else 0

    def guard(self, channel: Channel, term: int) -> None:
        """Until ``forget``, cut a connection to the API server as soon as ``term`` is not open."""
        channel.discard_on_close()
        # After a pause of this process, a send can run before the timer.
        channel.before_send = partial(self._check, channel)
        self._guarded[channel] = term
        self._plan_review()

    def forget(self, channel: Channel) -> None:
        """Stop guarding a connection, because its request has ended."""
        channel.before_send = None
        self._guarded.pop(channel, None)

    def review(self) -> None:
        """Cut the requests whose term is not open. The API server then cancels what it has not stored yet."""
        if self._guarded:
            self._cut_all_but(self._open_term())

    def _check(self, channel: Channel) -> None:
        if (term := self._open_term()) != self._guarded.get(channel):
            self._cut_all_but(term)

    def _cut_all_but(self, open_now: int) -> None:
        ended = [channel for channel, bound in self._guarded.items() if bound != open_now]
        for channel in ended:
            del self._guarded[channel]
            channel.cut()
        if ended:
            log.warning("the write gate has closed; requests that were cut, with an unknown outcome: %d", len(ended))

    def _plan_review(self) -> None:
        if self._next_review is None and self._guarded:
            self._next_review = asyncio.get_running_loop().call_later(REVIEW_S, self._review_by_timer)

    def _review_by_timer(self) -> None:
        self._next_review = None
        self.review()
        self._plan_review()
