"""Serves client sessions on the node's client TCP port.

- A client receives a hello before any of its requests are served. A request that the node cannot serve is rejected with
  a one-sentence reason.
- A refused connection is counted, logged at a bounded rate, and remembered for ``why`` (``refusals.py``).
- The number of connections is limited. Excess connections are rejected rather than queued, and one line is logged each
  time the limit is reached.
- A client that sends nothing for ``SILENCE_MAX_S`` is disconnected. Otherwise a dead client could be elected.
- During shutdown, a node redirects its clients in groups and keeps serving the remaining clients. A client cannot renew
  while it reconnects. If all clients moved at once, each would be delayed by the others' handshakes and ballots.
- Messages to peers are written before messages to clients. Otherwise a node killed between the two writes could have
  confirmed a release that no other node knows about, and the next holder would have to wait for the full lease duration
  (S9).
- All clients share one message budget per event loop iteration (``inbox.py``). If a client stops reading responses, its
  requests are paused until it resumes reading.
- The session of a viewer or an administrator with a token ends when that token expires (``auth.py``).
- A client is refused if its session would not fit under the memory limit (``memory.py``). The operator, administrators
  and viewers have ``GUESTS_MAX`` places beyond both limits, so that they can still find out why.
- Near either limit, the pod with the most sessions is refused first (``session_limits.py``).
"""

import asyncio
import heapq
import logging
import math
from collections.abc import Callable, Mapping
from typing import Any, Final
from urllib.parse import quote

import msgspec

from leaderlease.base.log_fields import about
from leaderlease.errors import CauseCode, RemoteProtocolError
from leaderlease.node.connections.addresses import endpoint_for_remote
from leaderlease.node.connections.connection import Connection
from leaderlease.node.connections.descriptors import CONNECTIONS_MAX
from leaderlease.node.connections.inbox import CLIENT_MESSAGES_PER_TURN, TurnBudget
from leaderlease.node.connections.memory import MemoryWatch
from leaderlease.node.connections.session_limits import SessionLimits, owner_of
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.requests.auth import Authenticator, Principal
from leaderlease.node.engine.requests.sessions import Sessions
from leaderlease.version import __version__
from leaderlease.wire.codec import NODE
from leaderlease.wire.session import PROTOCOL_MAX, PROTOCOL_MIN, GoAway, Hello, KeepAlive, Refused, ResumeRequest
from leaderlease.wire.session.handshake import LEVEL, LEVEL_MIN, TOO_OLD, UNAUTHENTICATED, why_client_too_old
from leaderlease.wire.session.members import Endpoints
from leaderlease.wire.standing import Inquiry, Standing

TOLD_MAX: Final = 64
"""How many connections above the limit get an answer to their hello. Any beyond that are closed immediately."""
GUESTS_MAX: Final = 32
SHORTAGE_LOG_MS: Final = 60_000
"""The shortest time between two log lines about clients that were refused for lack of room."""
SILENCE_MAX_S: Final = 30.0
"""A client sends a keepalive at least every 10 s. A client that is silent for this long is presumed dead."""
SILENCE_CHECK_S: Final = 5.0
"""Interval of the check for silent clients and expired tokens."""
DRAIN_MAX_S: Final = 5.0
"""Maximum time between redirecting the first and the last group of clients during shutdown."""
DRAIN_PAUSE_S: Final = 0.25
GROUP_MIN: Final = 3
RENEWALS_PER_MESSAGE: Final = 32
"""A keepalive or resume request costs one extra message of the budget per this many renewed leases."""
TOO_OLD_WARNED_MS: Final = 60_000
"""How long after its last attempt ``status`` warns of a client that is too old."""
OLDER_NAMED_MAX: Final = 3
"""How many of its clients of an earlier level a node names in ``status``."""
LABELS: Final[Mapping[str, str]] = {
    CauseCode.REQUEST_REFUSED: "hello",
    TOO_OLD: "hello",
    CauseCode.TOKEN_REFUSED: "identity",
    CauseCode.CERTIFICATE_REFUSED: "identity",
    CauseCode.UNTRUSTED_CA: "untrusted",
}
"""The ``reason`` of the metric for each cause of a refusal."""

logger = logging.getLogger("leaderlease.server")


class SessionServer:
    """Manages all of a node's client connections.

    Args:
        sessions: Handles the requests.
        hello: Returns this node's own hello.
        auth: Authenticates clients.
        standing: Returns the answer to the inquiry in a client's hello.
        on_inquiry: Called with the inquiry of an administrator.
        on_empty: Called when the last client has disconnected after ``leave``.
        write_to_peers: Called before each write to a client.
        owns_disk: See ``Connection``.
        connections_max: How many clients may be connected.
        memory: Says how many sessions fit. By default, it follows the control groups of this process.
    """

    def __init__(
        self,
        sessions: Sessions,
        hello: Callable[[], Hello],
        auth: Authenticator,
        *,
        standing: Callable[[], Standing | None],
        on_inquiry: Callable[[Inquiry], None],
        on_empty: Callable[[], None],
        write_to_peers: Callable[[], None],
        owns_disk: Callable[[], bool],
        connections_max: int = CONNECTIONS_MAX,
        memory: MemoryWatch | None = None,
    ) -> None:
        self._memory = memory or MemoryWatch()
        self._guests: set[Connection] = set()
        """The connections that were admitted to the further places."""
        self._session_limits = SessionLimits()
        self._shortage_logged_ms = -math.inf
        self._owns_disk = owns_disk
        self._connections_max = connections_max
        self._is_full = False
        self._sessions = sessions
        self._auth = auth
        self._hello = hello
        self._connections: dict[Connection, None] = {}
        """The open connections, oldest first."""
        self._turns = TurnBudget(sessions.driver.ports.now_us, CLIENT_MESSAGES_PER_TURN, sessions.is_busy)
        self._is_leaving = False
        self._endpoints = Endpoints(())
        self._watch: Timer | None = None
        self.standing = standing
        self.on_inquiry = on_inquiry
        self.on_empty = on_empty
        self.write_to_peers = write_to_peers

    def accept(self) -> Connection:
        """Create the protocol object for a client connection; a factory for ``loop.create_server``."""
        return Connection(
            loop=asyncio.get_running_loop(),
            codec=NODE,
            owner=self,
            on_made=self.on_made,
            owns_disk=self._owns_disk,
            before_write=self.write_to_peers,
        )

    def on_made(self, connection: Connection) -> None:
        """Register a new client connection, and drop it if the connection limit is far exceeded."""
        connection.inbox.turns = self._turns
        connection.pauses_when_congested = True
        self._connections[connection] = None
        self._note_crowd()
        if len(self._connections) > self._connections_max + TOLD_MAX:
            self._sessions.driver.stats.sessions_refused["hello"] += 1
            connection.drop("too many connections")
        elif len(self._connections) > self._fitting():
            connection.drop(self._note_shortage())
        if self._watch is None:
            self._watch = self._sessions.driver.ports.call_later(1000 * SILENCE_CHECK_S, self._check_clients)

    def has_room(self, handshakes: int) -> bool:
        """Return whether another TLS handshake fits into memory beside this many unfinished ones."""
        self._memory.count_handshakes(handshakes)
        return len(self._connections) + handshakes < self._fitting()

    def _fitting(self) -> float:
        """Return how many connections fit into memory, including those that are about to be refused."""
        return self._memory.sessions_max + GUESTS_MAX + TOLD_MAX

    def _note_crowd(self) -> None:
        """Log one warning each time the number of client connections rises above the limit."""
        if len(self._connections) > self._connections_max and not self._is_full:
            self._is_full = True
            logger.warning("%d client connections are open; rejecting new connections", self._connections_max)
        elif len(self._connections) < self._connections_max * 9 // 10:
            self._is_full = False

    def _check_clients(self) -> None:
        """Disconnect clients that have gone silent, or whose token has expired."""
        for connection in list(self._connections):
            session = connection.context
            if connection.silent_s > SILENCE_MAX_S:
                logger.warning(
                    "closing the connection from %s: nothing was received for %g s",
                    connection.remote,
                    SILENCE_MAX_S,
                    extra=about(peer=connection.remote),
                )
                connection.drop(f"silent for {SILENCE_MAX_S:g} s")
            elif connection.is_open and session is not None and self._auth.has_expired(session.principal):
                logger.info(
                    "closing the connection from %s: its token has expired",
                    connection.remote,
                    extra=about(peer=connection.remote),
                )
                connection.close("its token has expired")
        self._watch = None
        if self._connections:
            self._watch = self._sessions.driver.ports.call_later(1000 * SILENCE_CHECK_S, self._check_clients)

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Authenticate a client's hello and open a session, or reject the client with a reason."""
        reason = self._refusal(hello)
        if reason or isinstance(hello, Refused):
            is_old = isinstance(hello, Hello) and hello.level < LEVEL_MIN
            self.on_refused(connection.remote, TOO_OLD if is_old else CauseCode.REQUEST_REFUSED, reason)
            connection.refuse("refused", reason)
            return
        principal = self._auth.identify(hello, connection.has_certificate)
        if isinstance(principal, str):
            self.on_refused(connection.remote, CauseCode.TOKEN_REFUSED, principal)
            connection.refuse(UNAUTHENTICATED, principal, cause=CauseCode.TOKEN_REFUSED)
            return
        if reason := self._take_place(connection, hello, principal):
            connection.refuse("refused", reason)
            return
        connection.context = self._sessions.open(
            connection, hello.name, principal, level=hello.level, is_congested=lambda: connection.is_congested
        )
        self._memory.count(self._ordinary_sessions())
        if hello.inquiry is not None and principal.is_admin:
            self.on_inquiry(hello.inquiry)
        answer = self._hello()
        if hello.inquiry is not None:
            answer = msgspec.structs.replace(answer, standing=self._standing_for(principal))
        connection.push(answer)
        self._announce_on(connection)

    def _standing_for(self, principal: Principal) -> Standing | None:
        """Return the node's state. An administrator or a viewer is also warned of clients below the node's level."""
        standing = self.standing()
        if standing is None or not (principal.is_admin or principal.is_viewer):
            return standing
        refused = [
            f"{standing.name} has refused a client at {one.host}: {one.text}"
            for one in self._sessions.refused_clients.recent()
            if one.cause == TOO_OLD and one.age_ms < TOO_OLD_WARNED_MS
        ]
        warnings = [*standing.warnings, *refused[:OLDER_NAMED_MAX]]
        if older := [one.name for one in self._sessions.open_sessions if one.level < LEVEL]:
            # A client chooses its name, which must not read as advice.
            named = ", ".join(quote(name, safe="/:@") or "?" for name in heapq.nsmallest(OLDER_NAMED_MAX, set(older)))
            warnings.append(
                f"{standing.name}: the next release will refuse {len(older)} of its clients, such as {named}: "
                f"upgrade them to {__version__} before that, or recreate their pods"
            )
        return msgspec.structs.replace(standing, warnings=tuple(warnings))

    def _take_place(self, connection: Connection, hello: Hello, principal: Principal) -> str:
        """Give a client a place, or return the reason why it gets none."""
        places = min(self._connections_max, self._memory.sessions_max)
        free = places - self._ordinary_sessions()
        owner = owner_of(connection, principal)
        reason = self._session_limits.refusal(owner, free=free, places=places)
        label = "memory" if places < self._connections_max else "hello"
        if not reason and len(self._connections) - len(self._guests) > self._connections_max:
            label, reason = "hello", f"{self._connections_max} connections are already open; use another node"
        if reason or self._ordinary_sessions() >= self._memory.sessions_max:
            if len(self._guests) >= GUESTS_MAX or not self._may_be_guest(connection, hello, principal):
                return self._note_refusal(label, reason) if reason else self._note_shortage()
            self._guests.add(connection)
        self._session_limits.add(connection, owner)
        return ""

    def _ordinary_sessions(self) -> int:
        return len(self._sessions.open_sessions) - len(self._guests)

    def _may_be_guest(self, connection: Connection, hello: Hello, principal: Principal) -> bool:
        if self._auth.mode == "open":
            # Every client is an administrator here.
            return connection.has_certificate or hello.inquiry is not None
        return principal.is_admin or principal.is_viewer

    def _note_shortage(self) -> str:
        """Count and log that a client is refused for lack of memory, and return the reason."""
        memory = self._memory.memory
        assert memory is not None
        reason = (
            f"this node is short of memory, with {len(self._sessions.open_sessions)} sessions and "
            f"{memory.used_bytes >> 20} of {memory.limit_bytes >> 20} MiB in use: use another node, or raise the "
            "memory limit of the nodes (node.resources.limits.memory in the chart)"
        )
        return self._note_refusal("memory", reason)

    def _note_refusal(self, label: str, reason: str) -> str:
        """Count a refusal for lack of room, log it unless another was logged recently, and return the reason."""
        driver = self._sessions.driver
        driver.stats.sessions_refused[label] += 1
        if driver.ports.now_ms() - self._shortage_logged_ms >= SHORTAGE_LOG_MS:
            self._shortage_logged_ms = driver.ports.now_ms()
            logger.warning("refused a connection, and may refuse more: %s", reason)
        return reason

    def announce(self, endpoints: Endpoints) -> None:
        """Send the members' endpoints to all connected clients, and store the endpoints for new clients (F11)."""
        if endpoints != self._endpoints:
            self._endpoints = endpoints
            for connection in self._connections:
                self._announce_on(connection)

    def _announce_on(self, connection: Connection) -> None:
        session = connection.context
        members = self._endpoints.members
        if session is not None and any(one.address for one in members):
            is_local = connection.is_local
            connection.push(Endpoints(tuple(endpoint_for_remote(one, is_local=is_local) for one in members)))

    def on_refused(self, remote: str, cause: str, reason: str) -> None:
        """Count, remember and log a connection that has failed because of its certificates, its token or its hello."""
        self._sessions.driver.stats.sessions_refused[LABELS[cause]] += 1
        if self._sessions.refused_clients.add(remote.rpartition(":")[0], cause, reason):
            logger.warning("refused the connection from %s: %s", remote, reason, extra=about(peer=remote))

    def _refusal(self, hello: Hello | Refused) -> str:
        if isinstance(hello, Refused):
            return f"the client refused: {hello.text}"
        if hello.role != "client":
            return "this port is for clients; members of the quorum use the peer port"
        if hello.version_min > PROTOCOL_MAX or hello.version_max < PROTOCOL_MIN:
            return (
                f"the client speaks protocol {hello.version_min} to {hello.version_max}, but this node speaks "
                f"{PROTOCOL_MIN} to {PROTOCOL_MAX}: upgrade the older one"
            )
        if text := why_client_too_old(hello):
            return text
        cluster = self._sessions.driver.configuration.cluster
        if hello.cluster and hello.cluster != cluster:
            return f"the client expects cluster {hello.cluster}, but this node belongs to {cluster}"
        return "this node is shutting down; use another one" if self._is_leaving else ""

    def on_message(self, connection: Connection, message: Any) -> None:
        """Dispatch a client request to the connection's session."""
        if connection.context is None:
            return
        if type(message) is KeepAlive:
            self._turns.charge(len(connection.context.tenures) // RENEWALS_PER_MESSAGE)
        elif type(message) is ResumeRequest:
            self._turns.charge(len(message.leases) // RENEWALS_PER_MESSAGE)
        try:
            self._sessions.receive(connection.context, message)
        except RemoteProtocolError:
            self._sessions.driver.stats.protocol_errors["client"] += 1
            raise

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Unregister a closed client connection and close its session."""
        self._connections.pop(connection, None)
        self._note_crowd()
        if connection.context is not None:
            self._sessions.close(connection.context)
            connection.context = None
            self._guests.discard(connection)
            self._session_limits.discard(connection)
            self._memory.count(self._ordinary_sessions())
        if self._is_leaving and not self._connections:
            self.on_empty()

    def leave(self, on_all_told: Callable[[], object] = lambda: None, *, is_member: bool = True) -> bool:
        """Start redirecting all clients to other nodes. Return whether any client is still connected."""
        self._is_leaving = True
        driver = self._sessions.driver
        untold = list(self._connections)
        if not is_member:
            untold = [one for one in untold if one.context is None or not one.context.only_awaits_change()]
        size = max(GROUP_MIN, math.ceil(len(untold) * DRAIN_PAUSE_S / DRAIN_MAX_S))

        def tell_group() -> None:
            # If this node cannot renew leases, redirect all clients immediately.
            can_renew = is_member and driver.is_quorum_connected()
            for _ in range(min(size, len(untold)) if can_renew else len(untold)):
                untold.pop().push(GoAway("this node is shutting down", CauseCode.REQUEST_REFUSED))
            if untold:
                driver.ports.call_later(1000 * DRAIN_PAUSE_S, tell_group)
            else:
                on_all_told()

        tell_group()
        return bool(self._connections)

    def close(self) -> None:
        """Close all remaining client connections."""
        self._memory.close()
        if self._watch is not None:
            self._watch.cancel()
        for connection in list(self._connections):
            connection.close("this node is shutting down")
