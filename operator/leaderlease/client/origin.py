"""The process and event loop that entered a client. Only they renew its leases, so only they may use them."""

import asyncio
import os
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


class Origin:
    """The process and the event loop that entered a client."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._loop = asyncio.get_running_loop()

    def check(self) -> None:
        """Check that the caller runs in the process and event loop that entered the client.

        Raises:
            ConnectionFailed: The caller is in another process, as after a fork, or in another event loop.
        """
        if text := elsewhere(self.process):
            raise ConnectionFailed(text)
        if asyncio.get_running_loop() is not self._loop:
            raise ConnectionFailed(
                f"this client belongs to another event loop: {HINT}, or share a leaderlease.blocking client"
            )
