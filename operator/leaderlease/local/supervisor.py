"""Restarts the nodes of a local quorum after a delay, which doubles if a node keeps exiting."""

import asyncio
import signal
import time
from collections.abc import Callable
from typing import Final

from leaderlease.base.backoff import grown
from leaderlease.local.quorum import LocalNode, LocalQuorum

POLL_S: Final = 0.1
"""How often to check whether the node processes are still running."""
PAUSE_FIRST_S: Final = 0.5
PAUSE_MAX_S: Final = 10.0
"""The initial and maximum delay before a node is restarted."""
STABLE_S: Final = 10.0
"""The restart backoff is reset once a node has run for this long."""


async def supervise(quorum: LocalQuorum, say: Callable[[str], None]) -> None:
    """Restart each node that exits, until cancelled. ``say`` is called with a message for each exit and restart."""
    # Not a TaskGroup: an exception must reach the command directly, not inside an ExceptionGroup.
    await asyncio.gather(*(_keep_running(quorum, node, say) for node in quorum.nodes))


async def _keep_running(quorum: LocalQuorum, node: LocalNode, say: Callable[[str], None]) -> None:
    pause_s = PAUSE_FIRST_S
    began_s = time.monotonic()
    while True:
        while node.is_running:  # noqa: ASYNC110 (a process sets no event)
            await asyncio.sleep(POLL_S)
        if time.monotonic() - began_s >= STABLE_S:
            pause_s = PAUSE_FIRST_S
        say(f"{node.name} {how_it_ended(node)}; restarting in {pause_s:g} s")
        await asyncio.sleep(pause_s)
        pause_s = grown(pause_s, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S)
        began_s = time.monotonic()
        quorum.start_node(node)
        assert node.process is not None
        say(f"{node.name} was restarted as process {node.process.pid}")


def how_it_ended(node: LocalNode) -> str:
    """Describe how the node's most recent process exited."""
    code = node.process.returncode if node.process is not None else None
    if code is None:
        return "runs"
    if code < 0:
        return f"was ended by {signal.Signals(-code).name}"
    return f"ended with exit code {code}" + (f" ({node.read_last_error()})" if code else "")
