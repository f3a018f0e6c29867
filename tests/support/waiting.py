"""The one way to wait: for a condition, with a bound that only ends a test which has failed already."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from leaderlease import Client
from leaderlease.wire.session import LeaseInfo

T = TypeVar("T")
PATIENCE_S = 60.0
"""For what takes a second or two on a quiet machine; nothing is measured by it."""
POLL_S = 0.02


def until(what: str, look: Callable[[], T], timeout_s: float = PATIENCE_S, poll_s: float = POLL_S) -> T:
    """Look until there is something true, and return it.

    Raises:
        AssertionError: Nothing was in time; the text has ``what``, and what was seen last.
    """
    deadline = time.monotonic() + timeout_s
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s: {what}; last seen: {found!r}"
        time.sleep(poll_s)
    return found


async def until_async(look: Callable[[], T], timeout_s: float = PATIENCE_S) -> T:
    """Look likewise while the event loop runs; the failing line tells what for."""
    deadline = time.monotonic() + timeout_s
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s; last seen: {found!r}"
        await asyncio.sleep(POLL_S)
    return found


async def until_answer(
    ask: Callable[[], Awaitable[T]], is_wanted: Callable[[T], bool], timeout_s: float = PATIENCE_S
) -> T:
    """Repeat a request until its answer is the wanted one, and return that. The timeout also ends one that hangs."""
    answer = None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                if is_wanted(answer := await ask()):
                    return answer
                await asyncio.sleep(POLL_S)
    except TimeoutError as error:
        error.add_note(f"last answer: {answer!r}")
        raise


async def until_candidate(client: Client, name: str, identity: str) -> LeaseInfo:
    """Return the state of a lease as soon as the client's node lists this candidate."""
    info = await until_answer(lambda: client.get(name), lambda info: info is not None and identity in info.candidates)
    assert info is not None
    return info
