"""TCP relays on loopback in front of a quorum's client ports, so that a test can cut off one client."""

import asyncio
import contextlib
import threading
from collections.abc import Sequence
from functools import partial
from typing import Self

from leaderlease.wire.codec import CLIENT, NODE
from leaderlease.wire.session.members import Endpoints

CHUNK_BYTES = 64 << 10


class Relay:
    """Forwards plaintext connections to the nodes. It hides their endpoints, so that clients cannot bypass it.

    Attributes:
        endpoints: Where the client connects.
        delay_s: How long the nodes' answers are held back.
    """

    def __init__(self, targets: Sequence[str]) -> None:
        self.endpoints: list[str] = []
        self.delay_s = 0.0
        self._targets = targets
        self._is_cut = False
        self._writers: set[asyncio.StreamWriter] = set()
        self._listening = threading.Event()
        self._stop = asyncio.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), name="relay", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        self._listening.wait()
        return self

    def __exit__(self, *unused: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def cut(self) -> None:
        """Close all connections, and keep closing new ones until :meth:`mend` is called."""
        self._is_cut = True
        self._loop.call_soon_threadsafe(self._close_all)

    def mend(self) -> None:
        """Forward new connections again."""
        self._is_cut = False

    def _close_all(self) -> None:
        for writer in self._writers:
            writer.transport.abort()

    async def _serve(self) -> None:
        self._loop = asyncio.get_running_loop()
        servers = [await asyncio.start_server(partial(self._forward, one), "127.0.0.1", 0) for one in self._targets]
        self.endpoints = [f"127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers]
        self._listening.set()
        await self._stop.wait()
        self._is_cut = True
        for server in servers:
            server.close()
        self._close_all()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    async def _forward(self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, _, port = target.rpartition(":")
        ends = {writer}
        with contextlib.suppress(OSError):
            answers, requests = await asyncio.open_connection(host, int(port))
            ends.add(requests)
            self._writers |= ends
            if not self._is_cut:
                await asyncio.gather(self._copy(reader, requests), self._copy_answers(answers, writer))
        self._writers -= ends
        for end in ends:
            end.transport.abort()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                writer.write(chunk)
                await writer.drain()
        writer.close()

    async def _copy_answers(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        decoder = CLIENT.decoder()
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                if messages := [one for one in decoder.feed(chunk) if not isinstance(one, Endpoints)]:
                    await asyncio.sleep(self.delay_s)
                    writer.write(NODE.encode_many(messages))
                    await writer.drain()
        writer.close()
