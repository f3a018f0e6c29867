"""A TLS context whose certificates can be replaced atomically from any thread.

A certificate cannot be removed from an ``SSLContext``. If the new certificate has a different key type, the context may
keep presenting the old certificate. Each renewal therefore creates a new context, which handles all subsequent
connections.
"""

import ssl
from typing import Any, Final

from leaderlease.base.net.pems import Pems

NAMES_MAX: Final = 64
"""Maximum number of SNI server names that a context records."""


def set_setting(context: ssl.SSLContext, name: str, value: int) -> None:
    """Set a property such as ``minimum_version``, also if gevent has patched ``ssl`` after the class was defined.

    The setters of ``ssl`` look up their own class by name, and then call themselves. So use that of its base in C.
    """
    getattr(ssl.SSLContext.__mro__[-2], name).__set__(context, value)


class RenewableContext(ssl.SSLContext):
    """A long-lived TLS context that uses the most recently loaded certificates for new connections.

    Attributes:
        pems: The certificates that new connections use.
        renewed: The context created by the latest certificate reload, or None if there has been no reload.
        asked: The server names that clients have requested through SNI, oldest first.
    """

    def __init__(self, protocol: int, pems: Pems) -> None:
        self.pems = pems
        self.is_server = protocol == ssl.PROTOCOL_TLS_SERVER
        self.renewed: ssl.SSLContext | None = None
        self.asked: tuple[str, ...] = ()

    def note_name(self, connection: object, name: str | None, context: object) -> None:
        """Record the server name that a client requested. Used as the context's ``sni_callback``."""
        if name and name not in self.asked:
            self.asked = (*self.asked, name)[-NAMES_MAX:]

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Create a TLS connection using the most recently loaded certificates. Called by the event loop."""
        return ssl.SSLContext.wrap_bio(self.renewed or self, *arguments, **options)
