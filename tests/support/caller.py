"""The test's end of a real connection. It queues received messages in order and never replies automatically."""

import asyncio
from typing import Any

from leaderlease.node.connections.connection import Connection
from leaderlease.wire.codec import Codec
from leaderlease.wire.session import Hello, Refused

WAIT_S = 20.0
"""The timeout for an expected message. A test that reaches it has failed."""


class Caller:
    """A connection handler that queues received messages for the test to read (see ``node/connections/connection.py``).

    Attributes:
        connection: The test's end of the connection.
    """

    def __init__(self, codec: Codec[Any, Any]) -> None:
        loop = asyncio.get_running_loop()
        self.connection = Connection(loop, codec, self)
        self._heard: asyncio.Queue[Any] = asyncio.Queue()

    async def next(self) -> Any:
        """Return the next message, or a string with the reason if the connection has closed."""
        async with asyncio.timeout(WAIT_S):
            return await self._heard.get()

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Queue the handshake message."""
        self._heard.put_nowait(hello)

    def on_message(self, connection: Connection, message: Any) -> None:
        """Queue the message."""
        self._heard.put_nowait(message)

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Queue the reason why the connection was closed."""
        self._heard.put_nowait(reason)


async def call(server: asyncio.Server, codec: Codec[Any, Any]) -> Caller:
    """Connect to a listening server."""
    caller = Caller(codec)
    host, port = server.sockets[0].getsockname()[:2]
    await asyncio.get_running_loop().create_connection(lambda: caller.connection, host, port)
    return caller
