"""The TLS arguments of an outgoing connection: a DNS name is compared with the certificate, an IP address is not.

This is policy 2 of ``tls``. Clients, members and nodes at their first start all connect through it.
"""

import functools
import ipaddress
import ssl
from typing import Any, Final, TypedDict

from leaderlease.wire.tls_context import RenewableContext

STAND_INS_MAX: Final = 8
"""Contexts whose stand-in is kept, so that not every connection creates one."""


class DialOptions(TypedDict, total=False):
    """Keyword arguments for ``loop.create_connection``."""

    ssl: ssl.SSLContext
    server_hostname: str


def dial_options(context: ssl.SSLContext | None, host: str) -> DialOptions:
    """Return the arguments that secure a connection to ``host``; none without a context."""
    if context is None:
        return {}
    if not _is_address(host):
        return {"ssl": context, "server_hostname": host}
    if isinstance(context, RenewableContext):
        context = context.renewed or context
    return {"ssl": _stand_in(context), "server_hostname": ""}


@functools.lru_cache(maxsize=STAND_INS_MAX)
def _stand_in(original: ssl.SSLContext) -> ssl.SSLContext:
    return _WithoutName.around(original)


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        return False
    return True


class _WithoutName(ssl.SSLContext):
    """Starts connections with the certificates and checks of another context, but compares no name.

    Recent Python releases refuse to do that with a context that has ``check_hostname``. The other context can belong
    to an application, so it cannot be copied, and turning the check off for a moment would affect other threads.
    """

    _original: ssl.SSLContext

    @classmethod
    def around(cls, original: ssl.SSLContext) -> ssl.SSLContext:
        """Return a context that stands in for ``original``. It trusts no CA of its own."""
        context = cls(ssl.PROTOCOL_TLS_CLIENT)
        context._original = original
        return context

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Start a connection. Event loops call this."""
        try:
            return self._original.wrap_bio(*arguments, **options)
        except ValueError:
            self.check_hostname = False
        # OpenSSL copies these into a connection when it creates it. It takes the rest from the context that the
        # connection has at the handshake: trusted CAs, certificate and key.
        for setting in ("verify_mode", "verify_flags", "options", "minimum_version", "maximum_version"):
            setattr(self, setting, getattr(self._original, setting))
        connection = super().wrap_bio(*arguments, **options)
        connection.context = self._original
        return connection
