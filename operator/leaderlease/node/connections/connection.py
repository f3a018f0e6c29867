"""A TCP connection that decodes incoming frames and batches outgoing messages into one write per loop iteration.

- Each side must send a hello first, within a time limit. No other message is processed before it.
- A protocol violation closes this connection and is counted. Other connections are unaffected.
- The data buffered for a slow reader is limited. If it exceeds the limit, the connection is closed.
- Before each write, the connection checks that this node may still send: after a pause, another process may have taken
  over as this member.
- While the connection is congested, only urgent messages are written to the socket, so that little bulk data is ever
  queued ahead of a renewal.
"""

import asyncio
import contextlib
import logging
import socket
import sys
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol, cast

from leaderlease.base.log_fields import about
from leaderlease.base.net.reasons import reason_of
from leaderlease.base.parsing.hosts import is_loopback
from leaderlease.errors import CauseCode, LocalProtocolError, RemoteProtocolError
from leaderlease.node.asyncio_ports import LateTimer
from leaderlease.node.connections.inbox import END, MEMBER_MESSAGES_PER_TURN, Inbox, TurnBudget
from leaderlease.wire.codec import Codec
from leaderlease.wire.session import Hello, Refused
from leaderlease.wire.standing import Standing

ENDED: Final = "closed by the other side"
HELLO_TIMEOUT_S: Final = 5.0
"""How long to wait for the remote side's hello message before closing the connection."""
FRAME_MAX_S: Final = 10.0
"""How long the parts of one frame count as signs of life. A frame with a damaged length swallows all later messages."""
WRITE_BUFFER_BYTES_MAX: Final = 16 << 20
"""Maximum number of bytes buffered for a slow reader."""
UNSENT_BYTES_MAX: Final = 128 << 10
"""Maximum number of unsent bytes in the kernel's socket buffer, where urgent messages cannot be moved ahead."""
UNSENT_BYTES_OPTION: Final = getattr(socket, "TCP_NOTSENT_LOWAT", 25 if sys.platform == "linux" else None)
"""The TCP_NOTSENT_LOWAT socket option. Python builds for an old C library, such as conda's, lack this constant."""
MESSAGES_PER_WRITE: Final = 256

logger = logging.getLogger("leaderlease.connection")


class Owner(Protocol):
    """The callbacks through which a ``Connection`` delivers its messages and events."""

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Handle the remote side's hello message.

        An implementation must either accept the connection by setting its ``member`` or ``session``, or reject it by
        calling ``refuse``.
        """

    def on_message(self, connection: Connection, message: Any) -> None:
        """Handle a message received after the handshake.

        Raises:
            RemoteProtocolError: The message is invalid, and the connection must be closed.
        """

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Handle a closed connection. Called once, and only if the connection had been established."""


class Connection(asyncio.Protocol):
    """Sends and receives messages for one client session or peer. Contains no lease logic.

    Args:
        on_made: Called when the connection is established. If the TLS handshake fails, neither ``on_made`` nor
            ``on_closed`` is called.
        owns_disk: Called before each write. If it returns False, the connection is dropped and nothing is written.
        before_write: Called before each write, so that other connections can write first.

    Attributes:
        host: The remote IP address. Empty until the connection is established.
        member: The peer's UUID, set once its hello message has been accepted.
        context: Arbitrary data that the owner attaches to this connection.
        inbox: Received messages that are waiting to be processed.
        is_congested: Whether data is being written faster than the remote side reads it.
        pauses_when_congested: Whether received messages wait while ``is_congested`` is true.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        codec: Codec[Any, Any],
        owner: Owner,
        on_made: Callable[[Connection], object] | None = None,
        owns_disk: Callable[[], bool] = lambda: True,
        before_write: Callable[[], None] = lambda: None,
    ) -> None:
        self._before_write = before_write
        self._owns_disk = owns_disk
        self._on_made = on_made
        self._loop = loop
        self._codec = codec
        self._decoder = codec.decoder()
        self._owner = owner
        self._out: list[Any] = []
        self._urgent: list[Any] = []
        self._unwritten: deque[bytes] = deque()
        self._unwritten_bytes = self._undecoded_bytes = 0
        self.is_congested = False
        self.pauses_when_congested = False
        self.inbox = Inbox(
            TurnBudget(lambda: loop.time() * 1e6, MEMBER_MESSAGES_PER_TURN), loop, self._handle, self._read
        )
        self._is_flush_planned = False
        self._transport: asyncio.Transport | None = None
        self._hello_timer: LateTimer | None = None
        self._reason = ENDED
        self.remote = ""
        self.host = ""
        self.has_hello = False
        self.member = ""
        self.context: Any = None
        self._last_heard_s = self._frame_began_s = loop.time()

    @property
    def silent_s(self) -> float:
        """Seconds since data was last received, not counting that of an overdue frame."""
        return self._loop.time() - min(self._last_heard_s, self._frame_began_s + FRAME_MAX_S)

    # --- asyncio ---------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set up the transport and start the handshake timeout."""
        # A cast: uvloop's transports do not inherit from asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        # Dialling a distant node takes round trips, which are no silence.
        self._last_heard_s = self._frame_began_s = self._loop.time()
        if self._on_made is not None:
            self._on_made(self)
        peer = transport.get_extra_info("peername")
        self.remote = f"{peer[0]}:{peer[1]}" if isinstance(peer, tuple) else str(peer)
        self.host = str(peer[0]) if isinstance(peer, tuple) else ""
        if (sock := transport.get_extra_info("socket")) is not None and UNSENT_BYTES_OPTION is not None:
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, UNSENT_BYTES_OPTION, UNSENT_BYTES_MAX)
        why = f"no hello message within {HELLO_TIMEOUT_S:g} s"
        self._hello_timer = LateTimer(self._loop, HELLO_TIMEOUT_S, lambda: self.drop(why))
        if self._out:
            self._flush()

    def data_received(self, data: bytes) -> None:
        """Decode and dispatch received messages. Close the connection if a frame is malformed."""
        self._last_heard_s = self._loop.time()
        self._undecoded_bytes += len(data)
        try:
            messages = self._decoder.feed(data)
        except RemoteProtocolError as error:
            self.refuse(error.code, str(error))
            return
        size_bytes = self._undecoded_bytes - self._decoder.pending_bytes
        self._undecoded_bytes -= size_bytes
        if self._undecoded_bytes <= len(data):
            self._frame_began_s = self._last_heard_s
        if messages and not self.has_hello:
            self._handle(messages.pop(0))
        if messages and self.is_open:
            self.inbox.put(messages, size_bytes)

    def _handle(self, message: Any) -> None:
        if message is END:
            self._owner.on_closed(self, self._reason)
            return
        try:
            if self.has_hello:
                self._owner.on_message(self, message)
            elif isinstance(message, Hello | Refused):
                self.has_hello = True
                self._stop_hello_timer()
                self._owner.on_hello(self, message)
            else:
                raise RemoteProtocolError(f"received {type(message).__name__} before the hello message")
        except RemoteProtocolError as error:
            self.refuse(error.code, str(error))
        except Exception as error:
            # In a later turn, the event loop would only log this.
            self.drop(reason_of(error))
            raise

    def _stop_hello_timer(self) -> None:
        if self._hello_timer is not None:
            self._hello_timer.cancel()
            self._hello_timer = None

    def _read(self, is_reading: bool) -> None:
        if self._transport is not None and self.is_open:
            self._last_heard_s = self._frame_began_s = self._loop.time()
            (self._transport.resume_reading if is_reading else self._transport.pause_reading)()

    def connection_lost(self, exc: Exception | None) -> None:
        """Discard unsent messages and call the owner's ``on_closed`` callback exactly once."""
        self._transport = None
        self._out.clear()
        self._urgent.clear()
        self._unwritten.clear()
        self._stop_hello_timer()
        if exc is not None:
            self._reason = reason_of(exc)
        self.inbox.end()

    def pause_writing(self) -> None:
        """Start buffering non-urgent outgoing messages, because the connection is congested."""
        self.is_congested = True
        if self.pauses_when_congested:
            self.inbox.hold(True)

    def resume_writing(self) -> None:
        """Write the messages that were buffered while the connection was congested."""
        self.is_congested = False
        if not self._is_flush_planned:
            self._plan_flush()
        if self.pauses_when_congested:
            self.inbox.hold(False)

    # --- sending ---------------------------------------------------------------------------------------------

    def push(self, message: Any) -> None:
        """Queue a message to be sent in the next batched write."""
        self._out.append(message)
        if not self._is_flush_planned:
            self._plan_flush()

    def push_urgent(self, message: Any) -> None:
        """Queue a high-priority message, such as a renewal, ahead of the messages queued by ``push``."""
        self._urgent.append(message)
        if not self._is_flush_planned:
            self._plan_flush()

    def write_now(self) -> None:
        """Write the queued messages immediately instead of waiting for the scheduled flush."""
        if self._is_flush_planned:
            self._flush()

    def _plan_flush(self) -> None:
        if self._transport is not None:
            self._is_flush_planned = True
            self._loop.call_soon(self._flush)

    def _flush(self, *, is_last: bool = False) -> None:
        self._is_flush_planned = False
        transport = self._transport
        if transport is None or not (self._out or self._urgent or self._unwritten):
            return
        self._before_write()
        if not self._owns_disk():
            self.drop("this node is shutting down")
            return
        out, self._out = self._out, []
        urgent, self._urgent = self._urgent, []
        if self.is_congested or self._unwritten or len(out) > MESSAGES_PER_WRITE:
            self._write_in_parts(transport, urgent, out, is_last=is_last)
        else:
            transport.write(self._encoded(urgent + out))
        if self._unwritten_bytes + transport.get_write_buffer_size() > WRITE_BUFFER_BYTES_MAX:
            self.drop(f"{WRITE_BUFFER_BYTES_MAX >> 20} MiB were not read")

    def _write_in_parts(
        self, transport: asyncio.Transport, urgent: list[Any], out: list[Any], *, is_last: bool
    ) -> None:
        """Write the urgent messages, and as many of the others as the connection takes before it is congested."""
        if urgent:
            transport.write(self._encoded(urgent))
        for start in range(0, len(out), MESSAGES_PER_WRITE):
            self._unwritten.append(self._encoded(out[start : start + MESSAGES_PER_WRITE]))
            self._unwritten_bytes += len(self._unwritten[-1])
        while self._unwritten and (is_last or not self.is_congested) and not transport.is_closing():
            self._unwritten_bytes -= len(self._unwritten[0])
            transport.write(self._unwritten.popleft())

    def _encoded(self, messages: list[Any]) -> bytes:
        """Encode messages as frames, logging and skipping any message that exceeds the frame size limit."""
        try:
            return self._codec.encode_many(messages)
        except LocalProtocolError as error:
            if len(messages) > 1:
                return b"".join(self._encoded([message]) for message in messages)
            logger.warning("a message for %s was not sent: %s", self.remote, error, extra=about(peer=self.remote))
            return b""

    @property
    def has_certificate(self) -> bool:
        """Whether the remote side presented a verified TLS certificate."""
        return self._transport is not None and bool(self._transport.get_extra_info("peercert"))

    @property
    def is_local(self) -> bool:
        """Return whether the remote end of the connection is on this machine."""
        own = self._transport.get_extra_info("sockname") if self._transport is not None else None
        return is_loopback(self.remote) or (isinstance(own, tuple) and own[0] == self.host)

    # --- ending ----------------------------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Return whether messages can still be sent."""
        return self._transport is not None and not self._transport.is_closing()

    def refuse(self, code: str, text: str, standing: Standing | None = None, *, cause: str = "") -> None:
        """Send a ``Refused`` message with the given error code and text, then close the connection."""
        if self.is_open:
            self._out.append(Refused(code, text, standing, cause or CauseCode.REQUEST_REFUSED))
            self._flush()
        self.close(text)

    def close(self, reason: str) -> None:
        """Write the queued messages, then close the connection."""
        self._reason = reason
        self.inbox.clear()
        if self._transport is not None:
            self._flush(is_last=True)
            if not self._transport.is_closing():  # After a second close, asyncio's TLS transport fails on every use.
                self._transport.close()

    def drop(self, reason: str) -> None:
        """Abort the connection. If it is already closing, the reason recorded earlier is preserved."""
        self.inbox.clear()
        if self._transport is not None:
            if not self._transport.is_closing():
                self._reason = reason
            self._transport.abort()
