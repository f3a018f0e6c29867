"""Resolves the host names of nodes in daemon threads, which do not delay process exit.

An event loop calls the system resolver in a thread pool, and the process waits for that pool when it exits. With
unresponsive name servers, this takes up to half a minute. Here, a lookup that outlasts one connection attempt is also
reused by the next.
"""

import asyncio
import contextlib
import socket
import threading
from typing import Any, Final, NamedTuple

KEPT_S: Final = 30.0
"""How long an answer that came too late for its attempt may be used."""

Addresses = list[tuple[Any, Any, int, str, Any]]
"""Addresses in the form of ``socket.getaddrinfo``."""


class _Answer(NamedTuple):
    found: Addresses
    error: OSError | UnicodeError | None
    at_s: float


class Names:
    """The lookups of one session or node: at most one under way for each host and port."""

    def __init__(self) -> None:
        self._asked: dict[tuple[str, int], asyncio.Future[_Answer]] = {}

    async def addresses(self, host: str, port: int) -> Addresses:
        """Return the addresses of an endpoint.

        Raises:
            OSError: The name is not known, or no name server answers.
            UnicodeError: It is not a valid name.
        """
        with contextlib.suppress(socket.gaierror):  # It is a name, not an address.
            return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        loop = asyncio.get_running_loop()
        asked = self._asked.get((host, port))
        if (
            asked is None
            or asked.get_loop() is not loop
            or (asked.done() and asked.result().at_s < loop.time() - KEPT_S)
        ):
            asked = self._asked[host, port] = loop.create_future()
            work = threading.Thread(target=_ask, args=(host, port, loop, asked), name=f"resolve {host}", daemon=True)
            work.start()
        answer = await asyncio.shield(asked)
        self._asked.pop((host, port), None)
        if answer.error is not None:
            raise answer.error
        return answer.found


def _ask(host: str, port: int, loop: asyncio.AbstractEventLoop, asked: "asyncio.Future[_Answer]") -> None:
    found: Addresses = []
    failed: OSError | UnicodeError | None = None
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        failed = error
    with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile
        loop.call_soon_threadsafe(lambda: asked.set_result(_Answer(found, failed, loop.time())))
