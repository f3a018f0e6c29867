"""Restricts a client to the process and event loop that opened it, because its leases are renewed only there."""

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import Final

from leaderlease.errors import ConnectionFailed

HINT: Final = "create a client here"


def elsewhere(process: int) -> str:
    """Return an error message if the current process ID is not ``process``, otherwise an empty string."""
    here = os.getpid()
    return (
        ""
        if here == process
        else f"this client was created in process {process} and cannot be used in process {here}: {HINT}"
    )


class ClientOwner:
    """The process and event loop in which a client was opened."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._loop = asyncio.get_running_loop()

    def call_soon(self, call: Callable[[], None]) -> None:
        """Run a function in the client's event loop, unless that is closed. Any thread may call this."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(call)

    def check(self) -> None:
        """Check that the caller runs in the process and event loop that opened the client.

        Raises:
            ConnectionFailed: The caller is in another process, as after a fork, or in another event loop.
        """
        if text := elsewhere(self.process):
            raise ConnectionFailed(text)
        if asyncio.get_running_loop() is not self._loop:
            raise ConnectionFailed(
                f"this client belongs to another event loop; {HINT}, or share a leaderlease.blocking client"
            )
