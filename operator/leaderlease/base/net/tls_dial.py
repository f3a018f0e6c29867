"""Builds the TLS arguments for outgoing connections. Clients, members and bootstrapping nodes all use them.

A DNS name is always compared with the certificate. So is an IP address, unless the context trusts only the CA that was
named for the nodes: pods change their addresses. Any other context may trust CAs that give everybody a certificate.
"""

import contextlib
import functools
import ipaddress
import socket
import ssl
import weakref
from typing import Any, Final, TypedDict

from leaderlease.base.net.tls_context import RenewableContext, set_setting

STAND_INS_MAX: Final = 8
"""Size of the cache of ``_WithoutName`` contexts, which avoids creating one per connection."""
_WRONG_NAME: Final = (62, 64)
"""OpenSSL's codes for a certificate that lacks the host name or the address."""


class DialOptions(TypedDict, total=False):
    """Keyword arguments for ``loop.create_connection``."""

    ssl: ssl.SSLContext
    server_hostname: str


def dial_options(context: ssl.SSLContext | None, host: str) -> DialOptions:
    """Return the TLS arguments for connecting to ``host``, or an empty dictionary if ``context`` is None."""
    if context is None:
        return {}
    if not (address := _address_in(host)) or checks_addresses(context):
        return {"ssl": context, "server_hostname": address or host}
    assert isinstance(context, RenewableContext)
    return {"ssl": _stand_in(context.renewed or context), "server_hostname": ""}


def checks_addresses(context: ssl.SSLContext) -> bool:
    """Return whether an IP address must be in the certificate, which it must unless this package built the context."""
    return not isinstance(context, RenewableContext)


class Alerting:
    """Stands for a TLS context in one call of ``create_connection``, and tells a node why its certificate is refused.

    OpenSSL writes an alert, but asyncio and uvloop close the socket without sending it. The node could then not tell a
    client with a wrong clock or CA from a port scanner. A wrong name is not reported: a client that works also tries
    announced addresses, which the certificate need not have.
    """

    def __init__(self, context: ssl.SSLContext, connected: socket.socket) -> None:
        self._context = context
        self._socket = connected

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **options: Any) -> ssl.SSLObject:
        """Create the TLS connection. Called by the event loop."""
        connection = self._context.wrap_bio(incoming, outgoing, **options)
        # A cycle would keep OpenSSL's memory until the garbage collector finds it.
        vars(connection)["do_handshake"] = functools.partial(self._shake_hands, weakref.ref(connection), outgoing)
        return connection

    def _shake_hands(self, reference: weakref.ref[ssl.SSLObject], outgoing: ssl.MemoryBIO) -> None:
        connection = reference()
        assert connection is not None
        try:
            type(connection).do_handshake(connection)
        except ssl.SSLCertVerificationError as error:
            if getattr(error, "verify_code", 0) not in _WRONG_NAME:
                with contextlib.suppress(OSError):
                    self._socket.send(outgoing.read())
            raise


@functools.lru_cache(maxsize=STAND_INS_MAX)
def _stand_in(original: ssl.SSLContext) -> ssl.SSLContext:
    return _WithoutName.around(original)


def _address_in(host: str) -> str:
    """Return an IP address without its brackets and zone, or an empty string for a name."""
    try:
        return str(ipaddress.ip_address(host.strip("[]").partition("%")[0]))
    except ValueError:
        return ""


class _WithoutName(ssl.SSLContext):
    """A TLS context that uses another context's certificates and settings, but skips host name verification.

    Recent Python releases require a host name when ``check_hostname`` is enabled. The original context also connects
    to names and cannot be copied, and temporarily disabling its check would affect other threads.
    """

    _original: ssl.SSLContext

    @classmethod
    def around(cls, original: ssl.SSLContext) -> ssl.SSLContext:
        """Return a wrapper context that delegates to ``original`` and has no trusted CAs of its own."""
        context = cls(ssl.PROTOCOL_TLS_CLIENT)
        context._original = original
        return context

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Create a TLS connection without host name verification. Called by the event loop."""
        try:
            return self._original.wrap_bio(*arguments, **options)
        except ValueError:
            self.check_hostname = False
        # OpenSSL copies these into a connection when it creates it. It takes the rest from the context that the
        # connection has at the handshake: trusted CAs, certificate and key.
        for setting in ("verify_mode", "verify_flags", "options", "minimum_version", "maximum_version"):
            set_setting(self, setting, getattr(self._original, setting))
        connection = super().wrap_bio(*arguments, **options)
        connection.context = self._original
        return connection
