"""Limits how many client TLS handshakes start at a time.

When a node fails, hundreds of its clients reconnect at once, and each handshake takes milliseconds of CPU time.

- At most ``GROUP_MAX`` handshakes start together. The next group starts ``KEY_EXCHANGE_TURNS`` event loop iterations
  later, so that renewals are served in between.
- Clients are queued in the order in which their first bytes arrive, so an idle connection does not delay other clients.
- A client that has disconnected is skipped. Otherwise a node with a backlog would never catch up.
- A CPU-starved node starts one handshake at a time. Otherwise handshakes would delay renewals, which would cause even
  more holders to reconnect.
- Once the oldest client has waited for ``BEHIND_S``, the newest client is served first. Otherwise every client in turn
  would time out during its handshake. Pauses between handshakes would delay a holder that has no connection in reserve.
- An unfinished handshake needs as much memory as a session. While no more fit, clients wait, and only a few may.
  Otherwise the retries of the clients that were refused for lack of memory would use up the rest.
"""

import asyncio
import select
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from leaderlease.node.connections.descriptors import CONNECTIONS_MAX
from leaderlease.node.connections.tls_stream import OnFailed, TlsStream

GROUP_MAX: Final = 4
KEY_EXCHANGE_TURNS: Final = 4
"""Number of event loop iterations from the start of a handshake until its expensive key exchange is complete."""
STARVED_S: Final = 0.02
"""A node that waits this long for a CPU during one group of handshakes counts as short of CPU time."""
BEHIND_S: Final = 0.25
"""The queueing delay above which the newest client goes first. A client without a lease gives up after 1 s."""
ACCEPTS_PER_TURN: Final = 64
CLOSES_MAX: Final = 64
"""Maximum number of abandoned connections closed in one search for a client that is still waiting."""
WAITING_MAX: Final = CONNECTIONS_MAX
"""Maximum number of connections waiting for a handshake. Further ones are closed."""
WAITING_WHEN_FULL_MAX: Final = 512
"""The same while memory is short. Each socket needs a few KiB in the kernel."""
FULL_PAUSE_S: Final = 0.01
"""How often the queue checks whether another handshake fits."""
ACCEPT_PAUSE_S: Final = 0.1
"""Delay before accepting again after running out of file descriptors. Clients wait in the listen queue meanwhile."""
_GONE: Final = select.POLLHUP | select.POLLERR | getattr(select, "POLLRDHUP", 0)


class Handshakes:
    """Accepts connections on listening sockets and paces their TLS handshakes. ``close`` closes the sockets.

    Args:
        accept: Factory that creates the protocol object for a connection.
        limit_s: Timeout that applies separately to a client's first bytes, its handshake and its TLS shutdown.
        has_room: Returns whether another handshake fits into memory, given the number of unfinished ones.
        on_failed: See ``TlsStream``.
    """

    def __init__(
        self,
        listening: Iterable[socket.socket],
        tls: ssl.SSLContext,
        accept: Callable[[], asyncio.Protocol],
        limit_s: float,
        has_room: Callable[[int], bool],
        on_failed: OnFailed = lambda peer, error: None,
    ) -> None:
        self._on_failed = on_failed
        self._has_room = has_room
        self._unfinished: set[socket.socket] = set()
        self._loop = asyncio.get_running_loop()
        self._listening = list(listening)
        self._tls = tls
        self._accept = accept
        self._limit_s = limit_s
        self._silent: dict[socket.socket, asyncio.TimerHandle] = {}
        self._queue: deque[tuple[socket.socket, float]] = deque()
        """Each client with the time at which it was queued."""
        self._serving: asyncio.Task[None] | None = None
        self._at_once = GROUP_MAX
        self._under_way: set[asyncio.Task[None]] = set()
        for listener in self._listening:
            listener.setblocking(False)
            self._watch(listener)

    def close(self) -> None:
        """Stop accepting connections, and close any connections that are still waiting for a handshake."""
        if self._serving is not None:
            self._serving.cancel()
        for timer in self._silent.values():
            timer.cancel()
        for one in (*self._listening, *self._silent):
            self._loop.remove_reader(one.fileno())
        for one in (*self._listening, *self._silent, *(client for client, _ in self._queue)):
            one.close()
        self._listening = []
        self._silent = {}
        self._queue = deque()

    def _watch(self, listener: socket.socket) -> None:
        if listener in self._listening:
            self._loop.add_reader(listener.fileno(), self._accept_clients, listener)

    def _accept_clients(self, listener: socket.socket) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                client, _ = listener.accept()
            except BlockingIOError, ConnectionError:
                return
            except OSError:
                self._loop.remove_reader(listener.fileno())
                self._loop.call_later(ACCEPT_PAUSE_S, self._watch, listener)
                return
            if len(self._silent) + len(self._queue) >= (WAITING_WHEN_FULL_MAX if self._is_full() else WAITING_MAX):
                client.close()
                continue
            self._silent[client] = self._loop.call_later(self._limit_s, self._enqueue, client)
            self._loop.add_reader(client.fileno(), self._enqueue, client)

    def _enqueue(self, client: socket.socket) -> None:
        """Queue a client that has sent its first bytes or has timed out."""
        self._silent.pop(client).cancel()
        self._loop.remove_reader(client.fileno())
        self._queue.append((client, self._loop.time()))
        if self._serving is None or self._serving.done():
            self._serving = self._loop.create_task(self._serve_queue())

    async def _serve_queue(self) -> None:
        while self._queue:
            if self._is_full():
                await asyncio.sleep(FULL_PAUSE_S)
                continue
            before_s = _off_processor_s()
            self._begin_some()
            # The loop never sleeps during these iterations, so any time off the CPU means that it was starved.
            for _ in range(KEY_EXCHANGE_TURNS):
                await asyncio.sleep(0)
            is_starved = _off_processor_s() - before_s >= STARVED_S
            self._at_once = 1 if is_starved else min(GROUP_MAX, self._at_once + 1)

    def _is_full(self) -> bool:
        """Return whether no further handshake may begin. A few always may, so that clients learn why."""
        return len(self._unfinished) >= GROUP_MAX and not self._has_room(len(self._unfinished))

    def _begin_some(self) -> None:
        for _ in range(self._at_once):
            if self._is_full() or (client := self._next()) is None:
                return
            self._unfinished.add(client)
            task = self._loop.create_task(self._shake_hands(client))
            self._under_way.add(task)
            task.add_done_callback(self._under_way.discard)

    def _next(self) -> socket.socket | None:
        """Dequeue the next client to serve, closing abandoned connections along the way."""
        for _ in range(min(CLOSES_MAX, len(self._queue))):
            oldest, since_s = self._queue[0]
            is_behind = self._loop.time() - since_s > BEHIND_S and _waits_for_answer(oldest)
            client, _ = self._queue.pop() if is_behind else self._queue.popleft()
            if _waits_for_answer(client):
                return client
            client.close()
        return None

    async def _shake_hands(self, client: socket.socket) -> None:
        on_settled = partial(self._unfinished.discard, client)
        try:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self._loop.connect_accepted_socket(
                lambda: TlsStream(self._tls, self._accept(), self._limit_s, on_settled, self._on_failed), client
            )
        except OSError:  # The client has left.
            on_settled()


def _off_processor_s() -> float:
    """Return monotonic time minus this thread's CPU time, for measuring how long the thread was not running."""
    return time.monotonic() - time.thread_time()


def _waits_for_answer(client: socket.socket) -> bool:
    """Return whether a client has sent data and is still connected."""
    poll = select.poll()
    poll.register(client, select.POLLIN | _GONE)
    return any(not events & _GONE for _, events in poll.poll(0))
