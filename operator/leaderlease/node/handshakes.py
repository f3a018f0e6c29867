"""Accepts TLS clients a few at a time. When a node fails, hundreds arrive at once, and each costs milliseconds.

Rule 1: at most ``PER_TURN`` handshakes begin in one turn of the event loop. Renewals are served between the turns.
Rule 2: clients queue in the order in which their first bytes arrive. One that sends nothing delays nobody.
Rule 3: a client that has given up gets no handshake. Otherwise a node that is behind would never catch up.
"""

import asyncio
import contextlib
import select
import socket
import ssl
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from leaderlease.node.descriptors import CONNECTIONS_MAX

PER_TURN: Final = 4
ACCEPTS_PER_TURN: Final = 64
WAITING_MAX: Final = CONNECTIONS_MAX
"""Connections before their handshake. Further ones are closed."""
ACCEPT_PAUSE_S: Final = 0.1
"""The pause when no descriptor is left. Clients wait in the listen queue meanwhile."""
_GONE: Final = select.POLLHUP | select.POLLERR | getattr(select, "POLLRDHUP", 0)


class Handshakes:
    """Serves listening sockets until ``close``, and then closes them.

    Args:
        accept: Makes the protocol of one connection.
        limit_s: The timeout of a client's first bytes, of its handshake, and of its shutdown.
    """

    def __init__(
        self,
        listening: Iterable[socket.socket],
        tls: ssl.SSLContext,
        accept: Callable[[], asyncio.Protocol],
        limit_s: float,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._listening = list(listening)
        self._tls = tls
        self._accept = accept
        self._limit_s = limit_s
        self._silent: dict[socket.socket, asyncio.TimerHandle] = {}
        self._queue: deque[socket.socket] = deque()
        self._is_planned = False
        self._under_way: set[asyncio.Task[None]] = set()
        for listener in self._listening:
            listener.setblocking(False)
            self._watch(listener)

    def close(self) -> None:
        """Accept no more connections, and close those whose handshake has not begun."""
        for timer in self._silent.values():
            timer.cancel()
        for one in (*self._listening, *self._silent):
            self._loop.remove_reader(one.fileno())
        for one in (*self._listening, *self._silent, *self._queue):
            one.close()
        self._listening, self._silent, self._queue = [], {}, deque()

    def _watch(self, listener: socket.socket) -> None:
        if listener in self._listening:
            self._loop.add_reader(listener.fileno(), self._take, listener)

    def _take(self, listener: socket.socket) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                client, _ = listener.accept()
            except (BlockingIOError, ConnectionError):
                return
            except OSError:
                self._loop.remove_reader(listener.fileno())
                self._loop.call_later(ACCEPT_PAUSE_S, self._watch, listener)
                return
            if len(self._silent) + len(self._queue) >= WAITING_MAX:
                client.close()
                continue
            self._silent[client] = self._loop.call_later(self._limit_s, self._enqueue, client)
            self._loop.add_reader(client.fileno(), self._enqueue, client)

    def _enqueue(self, client: socket.socket) -> None:
        """Queue a client that has sent something, or whose time is over (rule 2)."""
        self._silent.pop(client).cancel()
        self._loop.remove_reader(client.fileno())
        self._queue.append(client)
        self._plan()

    def _plan(self) -> None:
        if self._queue and not self._is_planned:
            self._is_planned = True
            self._loop.call_soon(self._begin_some)

    def _begin_some(self) -> None:
        self._is_planned = False
        for _ in range(min(PER_TURN, len(self._queue))):
            client = self._queue.popleft()
            if not _waits_for_answer(client):
                client.close()
                continue
            task = self._loop.create_task(self._shake_hands(client))
            self._under_way.add(task)
            task.add_done_callback(self._under_way.discard)
        self._plan()

    async def _shake_hands(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError):  # The client learns the reason from TLS.
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self._loop.connect_accepted_socket(
                self._accept, client,
                ssl=self._tls, ssl_handshake_timeout=self._limit_s, ssl_shutdown_timeout=self._limit_s,
            )  # fmt: skip


def _waits_for_answer(client: socket.socket) -> bool:
    """Return whether a client has sent something, and has not closed its connection since (rule 3)."""
    poll = select.poll()
    poll.register(client, select.POLLIN | _GONE)
    return any(not events & _GONE for _, events in poll.poll(0))
