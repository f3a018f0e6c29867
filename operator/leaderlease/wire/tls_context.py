"""A TLS context whose certificates can be replaced atomically from any thread.

A certificate cannot be removed from an ``SSLContext``. If the new certificate has a different key type, the context may
keep presenting the old certificate. Each renewal therefore creates a new context, which handles all subsequent
connections.
"""

import ssl
from typing import Any, Final

from leaderlease.wire.pems import Pems

NAMES_MAX: Final = 64
"""Maximum number of SNI server names that a context records."""


class RenewableContext(ssl.SSLContext):
    """A long-lived TLS context that delegates new connections to its most recently renewed context.

    Attributes:
        pems: The file contents that it was created with.
        renewed: The context of the latest renewal, if any.
        asked: The server names that clients have requested, oldest first.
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
