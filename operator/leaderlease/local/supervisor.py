"""Restarts the nodes of a local quorum after a delay, which doubles if a node keeps exiting."""

import asyncio
import signal
import time
from collections.abc import Callable
from typing import Final

from leaderlease.backoff import grown
from leaderlease.local.quorum import LocalNode, LocalQuorum

POLL_S: Final = 0.1
"""How often to check whether the node processes are still running."""
PAUSE_FIRST_S: Final = 0.5
PAUSE_MAX_S: Final = 10.0
"""The initial and maximum delay before a node is restarted."""
STABLE_S: Final = 10.0
"""The restart backoff is reset once a node has run for this long."""


class Supervisor:
    """Monitors the nodes of a local quorum and restarts any node that exits.

    Args:
        say: Called with a message for each exit and restart.
    """

    def __init__(self, quorum: LocalQuorum, say: Callable[[str], None]) -> None:
        self._quorum = quorum
        self._say = say

    async def run(self) -> None:
        """Monitor the node processes and restart any that exit, until the task is cancelled."""
        # Not a TaskGroup: an exception must reach the command directly, not inside an ExceptionGroup.
        await asyncio.gather(*map(self._keep_running, self._quorum.nodes))

    async def _keep_running(self, node: LocalNode) -> None:
        pause_s = PAUSE_FIRST_S
        began_s = time.monotonic()
        while True:
            while node.is_running:  # noqa: ASYNC110 (a process sets no event)
                await asyncio.sleep(POLL_S)
            if time.monotonic() - began_s >= STABLE_S:
                pause_s = PAUSE_FIRST_S
            self._say(f"{node.name} {how_it_ended(node)}; restarting in {pause_s:g} s")
            await asyncio.sleep(pause_s)
            pause_s = grown(pause_s, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S)
            began_s = time.monotonic()
            self._quorum.start_node(node)
            assert node.process is not None
            self._say(f"{node.name} was restarted as process {node.process.pid}")


def how_it_ended(node: LocalNode) -> str:
    """Describe how the node's most recent process exited."""
    code = node.process.returncode if node.process is not None else None
    if code is None:
        return "runs"
    if code < 0:
        return f"was ended by {signal.Signals(-code).name}"
    return f"ended with exit code {code}" + (f" ({node.read_last_error()})" if code else "")
