"""A TLS context whose certificates can be replaced in one step, from any thread.

A context cannot forget a certificate: after one with another type of key was loaded into it, it may still present the
first. So renewed files get a new context, which starts all further connections.
"""

import ssl
from typing import Any, Final

from leaderlease.wire.pems import Pems

NAMES_MAX: Final = 64
"""Server names that a context remembers."""


class RenewableContext(ssl.SSLContext):
    """The context that listeners and clients keep.

    Attributes:
        pems: What it was created with.
        renewed: The context of the latest renewal, if any.
        asked: The names under which clients have dialled this server, the latest last.
    """

    def __init__(self, protocol: int, pems: Pems) -> None:
        self.pems = pems
        self.is_server = protocol == ssl.PROTOCOL_TLS_SERVER
        self.renewed: ssl.SSLContext | None = None
        self.asked: tuple[str, ...] = ()

    def note_name(self, connection: object, name: str | None, context: object) -> None:
        """Remember the name in a client's hello. This is the ``sni_callback``."""
        if name and name not in self.asked:
            self.asked = (*self.asked, name)[-NAMES_MAX:]

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Start a connection. Event loops call this."""
        return ssl.SSLContext.wrap_bio(self.renewed or self, *arguments, **options)
