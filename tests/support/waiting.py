"""Helpers that poll until a condition is true. Their timeouts expire only if the test has already failed."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from leaderlease import Client
from leaderlease.wire.session import LeaseInfo

PATIENCE_S = 60.0
"""The timeout for steps that take a second or two on an idle machine. It is not a performance limit."""
POLL_S = 0.02


def until[T](what: str, look: Callable[[], T], timeout_s: float = PATIENCE_S, poll_s: float = POLL_S) -> T:
    """Poll ``look``, and return its first truthy result.

    Raises:
        AssertionError: The timeout expired. The message contains ``what`` and the last result.
    """
    deadline = time.monotonic() + timeout_s
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s: {what}; last seen: {found!r}"
        time.sleep(poll_s)
    return found


async def until_async[T](look: Callable[[], T], timeout_s: float = PATIENCE_S) -> T:
    """Like ``until``, but without blocking the event loop. The traceback shows which condition timed out."""
    deadline = time.monotonic() + timeout_s
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s; last seen: {found!r}"
        await asyncio.sleep(POLL_S)
    return found


async def until_answer[T](
    ask: Callable[[], Awaitable[T]], is_wanted: Callable[[T], bool], timeout_s: float = PATIENCE_S
) -> T:
    """Repeat a request until ``is_wanted`` accepts the reply, and return that reply.

    The timeout also applies to a request that hangs.
    """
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
    """Wait until the client's node lists ``identity`` as a candidate, and return the state of the lease."""
    info = await until_answer(lambda: client.get(name), lambda info: info is not None and identity in info.candidates)
    assert info is not None
    return info
