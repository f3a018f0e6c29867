"""Shares the answers of ``why`` between tabs, and limits the work that they cause.

- A request waits only briefly. If the new answer takes longer, the tab gets the previous one and asks again.
- An answer is current only if it is recent, and the lease has not changed since the question was asked.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

import msgspec

from leaderlease.base.http.messages import HttpError
from leaderlease.base.http.server import BUG
from leaderlease.cli.ui.probe import age_s
from leaderlease.diagnosis.explanation import Explanation
from leaderlease.errors import LeaderLeaseError

AT_ONCE_MAX: Final = 2
"""Maximum number of leases that are being explained. Each explanation opens sessions of its own."""
LEASES_MAX: Final = 32
"""Maximum number of leases whose answer is kept or awaited."""
WAIT_S: Final = 0.5
REUSE_MIN_S: Final = 3.0
REUSE_MAX_S: Final = 10.0
REUSE_FACTOR: Final = 10
"""While a lease does not change, its answer is reused this many times as long as it took. It may ask an API server."""
PAUSE_MIN_S: Final = 0.5
"""How long an answer is reused in any case."""
CURRENT_S: Final = 20.0
TIMEOUT_S: Final = 60.0

log = logging.getLogger("leaderlease.ui")


class Answer(msgspec.Struct, frozen=True):
    """The last explanation of a lease, or else the error. Both are empty until the first attempt has ended."""

    explanation: Explanation | None = None
    error: str = ""
    is_current: bool = False
    at_ms: int = 0


@dataclass(slots=True)
class _Entry:
    answer: Answer
    version: object = None
    answered_s: float = 0.0
    took_s: float = 0.0
    task: asyncio.Task[None] | None = None


class Answers:
    """Explains leases on demand.

    Args:
        version_of: Returns a value that changes whenever an explanation of the named lease becomes out of date.
    """

    def __init__(self, explain: Callable[[str], Awaitable[Explanation]], version_of: Callable[[str], object]) -> None:
        self._explain = explain
        self._version_of = version_of
        self._entries: dict[str, _Entry] = {}
        """The entry that was used last comes last."""
        self._turns = asyncio.Semaphore(AT_ONCE_MAX)

    async def about(self, name: str) -> Answer:
        """Return the last answer about a lease, and renew it if that is due.

        Raises:
            HttpError: Too many other leases are waiting for their answer.
        """
        entry = self._entries.pop(name) if name in self._entries else self._new_entry()
        self._entries[name] = entry
        is_due = age_s(entry.answered_s) > max(REUSE_MIN_S, min(REUSE_MAX_S, REUSE_FACTOR * entry.took_s))
        if entry.task is None and (is_due or entry.version != self._version_of(name)):
            entry.task = asyncio.create_task(self._renew(name, entry))
        if entry.task is not None:
            await asyncio.wait([entry.task], timeout=WAIT_S)
        is_current = entry.version == self._version_of(name) and age_s(entry.answered_s) < CURRENT_S
        return msgspec.structs.replace(entry.answer, is_current=is_current, at_ms=round(entry.answered_s * 1_000))

    async def close(self) -> None:
        """Cancel the explanations that have not ended."""
        tasks = [entry.task for entry in self._entries.values() if entry.task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _new_entry(self) -> _Entry:
        if len(self._entries) >= LEASES_MAX:
            unused = next((name for name, entry in self._entries.items() if entry.task is None), None)
            if unused is None:
                raise HttpError(503, f"{LEASES_MAX} other leases are waiting for their explanation")
            del self._entries[unused]
        return _Entry(Answer())

    async def _renew(self, name: str, entry: _Entry) -> None:
        await asyncio.sleep(PAUSE_MIN_S - age_s(entry.answered_s))
        async with self._turns:
            version = self._version_of(name)
            began_s = time.monotonic()
            entry.answer = await self._ask(name)
        entry.took_s = time.monotonic() - began_s
        entry.version = version
        entry.answered_s = time.time()
        entry.task = None

    async def _ask(self, name: str) -> Answer:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return Answer(await self._explain(name))
        except TimeoutError:
            return Answer(error=f"no answer within {TIMEOUT_S:g} s")
        except LeaderLeaseError as error:
            return Answer(error=str(error))
        except Exception:
            # Otherwise the page would wait for this lease without end.
            log.exception("could not explain %s", name)
            return Answer(error=BUG)
