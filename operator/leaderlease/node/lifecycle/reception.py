"""Answers peers and clients while the node does not serve them: one hello for each connection (F1, F3, F7)."""

from collections.abc import Callable
from typing import Any

from leaderlease.node.connection import Connection
from leaderlease.wire.reasons import DISKS_LOST
from leaderlease.wire.session import Hello, Refused, own_hello
from leaderlease.wire.standing import Inquiry, Standing


class _OneAnswer:
    """The owner of connections that end after the hellos."""

    def on_message(self, connection: Connection, message: Any) -> None:
        """Nothing else is expected."""

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Nothing to do."""


class PeerReception(_OneAnswer):
    """Hears each peer that calls, and answers with what ``greet`` returns for its hello."""

    def __init__(self, greet: Callable[[Hello], Hello]) -> None:
        self._greet = greet

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Answer, and close."""
        if isinstance(hello, Hello) and hello.role == "client":
            connection.refuse("refused", "this port is for members of the quorum; clients use the client port")
        elif isinstance(hello, Hello):
            connection.push(self._greet(hello))
        connection.close("answered")


class ClientReception(_OneAnswer):
    """Tells clients why the node cannot serve them. An administrator also gets its standing, and may bring a permit.

    Args:
        is_open: Every client is an administrator. Otherwise only one with a certificate is: tokens cannot be verified.
    """

    def __init__(
        self, standing: Callable[[], Standing], on_inquiry: Callable[[Inquiry], None], *, is_open: bool
    ) -> None:
        self._standing = standing
        self._on_inquiry = on_inquiry
        self._is_open = is_open

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Answer, and close."""
        standing = self._standing()
        inquiry = hello.inquiry if isinstance(hello, Hello) else None
        if inquiry is None or not (self._is_open or connection.has_certificate):
            connection.refuse("disks_lost" if standing.reason.startswith(DISKS_LOST) else "waiting", standing.reason)
            return
        self._on_inquiry(inquiry)
        connection.push(own_hello("node", name=standing.name, standing=standing))
        connection.close("answered")
