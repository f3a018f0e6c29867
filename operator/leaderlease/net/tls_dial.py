"""Builds the TLS arguments for outgoing connections. Host name verification applies to DNS names, not IP addresses.

Pods change their addresses. Clients, members and bootstrapping nodes all use these arguments.
"""

import functools
import ipaddress
import ssl
from typing import Any, Final, TypedDict

from leaderlease.net.tls_context import RenewableContext, set_setting

STAND_INS_MAX: Final = 8
"""Size of the cache of ``_WithoutName`` contexts, which avoids creating one per connection."""


class DialOptions(TypedDict, total=False):
    """Keyword arguments for ``loop.create_connection``."""

    ssl: ssl.SSLContext
    server_hostname: str


def dial_options(context: ssl.SSLContext | None, host: str) -> DialOptions:
    """Return the TLS arguments for connecting to ``host``, or an empty dictionary if ``context`` is None."""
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
    """A TLS context that uses another context's certificates and settings, but skips host name verification.

    Recent Python releases require a host name when ``check_hostname`` is enabled. The original context may belong to
    the application and cannot be copied, and temporarily disabling its check would affect other threads.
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
