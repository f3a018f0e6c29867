"""Opens a TCP connection to the first of several endpoints that answers.

After a rolling restart, DNS caches can hold the old addresses of all nodes, and such an address answers nothing. One
timeout for each would outlast a lease. So the attempts overlap, and all of them start within one timeout.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence

from leaderlease.client.routes import Route
from leaderlease.wire.names import Names
from leaderlease.wire.reasons import reason_of


async def first_to_answer(
    routes: Sequence[Route], names: Names, limit_s: float, on_failure: Callable[[Route, str], None]
) -> tuple[Route, socket.socket] | None:
    """Return a route and its connected socket, or None if all have failed. Earlier routes have a head start.

    Args:
        limit_s: The timeout of each attempt.
        on_failure: Called with each route that has failed, and the reason. One that is only slower has not failed.
    """
    waiting, head_start_s = list(routes), limit_s / len(routes)
    attempts: dict[asyncio.Task[socket.socket | str], Route] = {}
    try:
        while waiting or attempts:
            if waiting:
                route = waiting.pop(0)
                attempts[asyncio.create_task(_attempt(route, names, limit_s))] = route
            await asyncio.wait(attempts, timeout=head_start_s, return_when=asyncio.FIRST_COMPLETED)
            for task in [task for task in attempts if task.done()]:
                route, result = attempts.pop(task), task.result()
                if not isinstance(result, str):
                    return route, result
                on_failure(route, result)
        return None
    finally:
        for task in attempts:
            task.cancel()
            task.add_done_callback(_close_unused)


def timed_out(limit_s: float) -> str:
    """Return the reason for an attempt that took too long."""
    return f"could not connect within {limit_s * 1000:.0f} ms"


async def _attempt(route: Route, names: Names, limit_s: float) -> socket.socket | str:
    """Return a connected socket, or the reason why there is none. The addresses of one name overlap, too."""
    try:
        return await names.connect(*route.endpoint, limit_s)
    except TimeoutError:
        return timed_out(limit_s)
    except (OSError, UnicodeError) as error:
        return reason_of(error)


def _close_unused(task: "asyncio.Task[socket.socket | str]") -> None:
    if not task.cancelled() and not isinstance(result := task.result(), str):
        result.close()
