"""Connection handlers for a node that is not serving yet. Each sends one response and disconnects (F1, F3, F7)."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from leaderlease.errors import CauseCode
from leaderlease.node.connections.connection import Connection
from leaderlease.wire.session import Hello, Refused, own_hello
from leaderlease.wire.session.handshake import DISKS_LOST, why_client_too_old, why_node_too_old
from leaderlease.wire.standing import WAITING, Inquiry, Standing


class _OneAnswer:
    """Base class for connection handlers that close the connection after the hello exchange."""

    def on_message(self, connection: Connection, message: Any) -> None:
        """Ignore any message after the hello."""

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Do nothing, because no per-connection state needs to be cleaned up."""


class PeerReception(_OneAnswer):
    """Answers the hello of each connecting peer with the result of ``greet``."""

    def __init__(self, greet: Callable[[Hello], Hello]) -> None:
        self._greet = greet

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Respond to a peer's hello, or reject a client that used the peer port, and close the connection."""
        if isinstance(hello, Hello) and hello.role == "client":
            connection.refuse("refused", "this port is reserved for quorum members; clients must use the client port")
        elif isinstance(hello, Hello):
            # A node that is too old is heard all the same: that it votes must prevent a second quorum (F3, F4).
            answer = self._greet(hello)
            if text := why_node_too_old(hello):
                connection.refuse("refused", text, answer.standing)
            else:
                connection.push(answer)
        connection.close("answered")


class ClientReception(_OneAnswer):
    """Reports to connecting clients why the node cannot serve them yet.

    An administrator can also query the node's state and authorize the node to bootstrap.

    Args:
        is_open: Whether every client is an administrator. If false, administrators need a client certificate, because
            tokens cannot be verified yet.
        time_left: Returns a suffix for the reason, which only an administrator gets.
    """

    def __init__(
        self,
        standing: Callable[[], Standing],
        on_inquiry: Callable[[Inquiry], None],
        *,
        is_open: bool,
        time_left: Callable[[], str] = str,
    ) -> None:
        self._standing = standing
        self._on_inquiry = on_inquiry
        self._is_open = is_open
        self._time_left = time_left

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Send the node's state in response to an administrator's inquiry, or reject the client. Then disconnect."""
        if isinstance(hello, Hello) and (text := why_client_too_old(hello)):
            connection.refuse("refused", text)
            return
        standing = self._standing()
        inquiry = hello.inquiry if isinstance(hello, Hello) else None
        if inquiry is None or not (self._is_open or connection.has_certificate):
            code = DISKS_LOST if standing.cause == CauseCode.DISKS_LOST else WAITING
            connection.refuse(code, standing.reason, cause=standing.cause)
            return
        self._on_inquiry(inquiry)
        standing = replace(standing, reason=standing.reason + self._time_left())
        connection.push(own_hello("node", name=standing.name, standing=standing))
        connection.close("answered")
