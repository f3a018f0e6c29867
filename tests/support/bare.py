"""A node's client port and peer connections, without the process that owns them."""

from collections.abc import Callable
from typing import Any

from leaderlease.node.connections.dialer import Dialer
from leaderlease.node.connections.peer_directory import PeerDirectory
from leaderlease.node.connections.peers import Peers
from leaderlease.node.connections.server import SessionServer
from leaderlease.node.engine.requests.auth import Authenticator
from leaderlease.node.engine.requests.sessions import Sessions
from leaderlease.wire.session import Hello


def bare_server(sessions: Sessions, hello: Callable[[], Hello], auth: Authenticator, **given: Any) -> SessionServer:
    """Return a ``SessionServer`` whose callbacks do nothing, except for the given ones."""
    ignored = dict.fromkeys(("standing", "on_inquiry", "on_empty", "write_to_peers"), lambda *_: None)
    return SessionServer(sessions, hello, auth, owns_disk=lambda: True, **ignored | given)


def bare_peers(directory: PeerDirectory, member: str, make: Callable[..., Peers] = Peers, **given: Any) -> Peers:
    """Return ``Peers`` without TLS whose callbacks do nothing, except for the given ones."""
    callbacks = ("on_message", "on_change", "on_refused", "on_learner", "on_heard", "on_endpoints")
    defaults = {"greet": lambda _: directory.hello(), "dialer": Dialer(None), "owns_disk": lambda: True}
    return make(directory, member, **dict.fromkeys(callbacks, lambda *_: None) | defaults | given)
