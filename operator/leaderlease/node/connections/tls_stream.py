"""Passes a client's bytes between its TCP transport and OpenSSL, with no buffer of its own.

The TLS transports of uvloop and asyncio allocate 256 KiB for each connection, and have no setting for it. Few of those
pages are touched at first, but more become resident as clients come and go, and nearly all with transparent huge pages.

- The application's protocol learns of a connection only after its handshake. A handshake that fails or takes too long
  closes the connection. The client first gets OpenSSL's alert, which says why.
- OpenSSL gets at most ``SLICE_BYTES`` at a time, because its memory buffers never shrink.
- An orderly close waits for the other side's, within the time limit. Closing a socket with unread data would reset the
  connection, and the client could miss the last message, such as the reason for a refusal.
"""

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

SLICE_BYTES: Final = 16 << 10
"""The most that one TLS record carries."""

OnFailed = Callable[[Any, Exception], None]


class TlsStream(asyncio.Protocol):
    """The protocol of an accepted TCP connection, and the transport of the application's protocol ``app``.

    As a transport, it has only the methods that ``Connection`` uses.

    Args:
        limit_s: Timeout that applies separately to the handshake and to the shutdown.
        on_settled: Called once, when the handshake has succeeded or the connection has ended without it.
        on_failed: Called with the remote address and the error if OpenSSL ends the handshake.
    """

    _tcp: asyncio.Transport
    _timer: asyncio.TimerHandle | None

    def __init__(
        self,
        context: ssl.SSLContext,
        app: asyncio.Protocol,
        limit_s: float,
        on_settled: Callable[[], None] = lambda: None,
        on_failed: OnFailed = lambda peer, error: None,
    ) -> None:
        self._on_failed = on_failed
        self._on_settled = on_settled
        self._app = app
        self._limit_s = limit_s
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._error: Exception | None = None
        self._certificate: object = None
        self._timer = None
        self._is_made = self._is_closing = False

    # --- as the protocol of the TCP connection ---------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the time limit of the handshake."""
        # A cast: uvloop's transports do not inherit from asyncio's.
        self._tcp = cast(asyncio.Transport, transport)
        self._start_timer()

    def data_received(self, data: bytes) -> None:
        """Continue the handshake, and pass what can be decrypted to the application in one call."""
        if self._error is not None:
            return
        plain: list[bytes] = []
        has_ended = False
        error = None
        try:
            for start in range(0, len(data), SLICE_BYTES):
                self._incoming.write(data[start : start + SLICE_BYTES])
                if has_ended := self._decrypt(plain):
                    break
        except ssl.SSLError as failure:
            error = failure
        if plain and not self._is_closing:
            self._app.data_received(b"".join(plain))
        if error is not None:
            self._fail(error)
        elif has_ended:
            self.eof_received()
        elif self._outgoing.pending:
            self._send()

    def _decrypt(self, plain: list[bytes]) -> bool:
        """Append the content of all complete records to ``plain``. Return whether the other side has ended."""
        try:
            if not self._is_made:
                self._tls.do_handshake()
                self._stop_timer()
                # OpenSSL refuses to tell it after an error, or in the middle of a change of keys.
                self._certificate = self._tls.getpeercert()
                self._is_made = True
                self._on_settled()
                self._app.connection_made(cast(asyncio.Transport, self))
            while self._incoming.pending or self._tls.pending():
                if not (record := self._tls.read(SLICE_BYTES)):
                    return True
                plain.append(record)
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLZeroReturnError:
            return True
        return False

    def eof_received(self) -> None:
        """Close this side too, after the data that is still buffered."""
        self.close()
        self._tcp.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the application, if it knows of the connection."""
        self._is_closing = True
        self._stop_timer()
        if self._is_made:
            self._app.connection_lost(self._error or exc)
        else:
            self._on_settled()

    def pause_writing(self) -> None:
        """Tell the application that the other side reads too slowly."""
        if self._is_made:
            self._app.pause_writing()

    def resume_writing(self) -> None:
        """Tell the application that the other side has caught up."""
        if self._is_made:
            self._app.resume_writing()

    # --- as the transport of the application -----------------------------------------------------------------

    def write(self, data: bytes) -> None:
        """Encrypt and send ``data``. Do nothing if the connection is closing."""
        if self.is_closing():
            return
        records = []
        try:
            for start in range(0, len(data), SLICE_BYTES):
                self._tls.write(data[start : start + SLICE_BYTES])
                records.append(self._outgoing.read())
        except ssl.SSLError as error:
            self._fail(error)
        else:
            self._tcp.write(b"".join(records))

    def get_write_buffer_size(self) -> int:
        """Return the number of bytes that the kernel has not taken yet."""
        return self._tcp.get_write_buffer_size()

    def get_extra_info(self, name: str) -> Any:
        """Return the verified ``peercert``, or what the TCP transport knows by that name."""
        return self._certificate if name == "peercert" else self._tcp.get_extra_info(name)

    def pause_reading(self) -> None:
        """Stop reading from the socket."""
        self._tcp.pause_reading()

    def resume_reading(self) -> None:
        """Read from the socket again."""
        self._tcp.resume_reading()

    def is_closing(self) -> bool:
        """Return whether the connection is closing or closed."""
        return self._is_closing or self._tcp.is_closing()

    def close(self) -> None:
        """Send what is buffered, and close the connection when the other side has done so."""
        if self.is_closing():
            return
        self._is_closing = True
        with contextlib.suppress(ssl.SSLError):  # Usually, the other side's answer is still missing.
            self._tls.unwrap()
        self._start_timer()
        self._tcp.resume_reading()
        self._send()

    def abort(self) -> None:
        """Close the connection at once, and discard what is buffered."""
        self._is_closing = True
        self._tcp.abort()

    def _send(self) -> None:
        if not self._tcp.is_closing():
            self._tcp.write(self._outgoing.read())

    def _fail(self, error: Exception) -> None:
        # A traceback would keep this object, and OpenSSL's memory, until the garbage collector finds it.
        self._error = error.with_traceback(None)
        if not self._is_made:
            self._on_failed(self._tcp.get_extra_info("peername"), error)
        if self._is_made or not self._outgoing.pending:
            self.abort()
        else:
            # The client is about to send its hello. If that met a closed socket, it might never read the alert.
            self._is_closing = True
            self._send()

    def _start_timer(self) -> None:
        self._stop_timer()
        self._timer = asyncio.get_running_loop().call_later(self._limit_s, self.abort)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
