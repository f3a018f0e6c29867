"""Manages connections between members. Each member sends requests and receives responses on connections it opened.

- The identity in a peer's hello is accepted if the cluster, configuration and restart history all match. A member whose
  disk was restored or cloned is rejected permanently (R8, H24). A delayed hello from an earlier run is not evidence of
  such a disk. Once a clone is detected, all connections with that member are closed, because either process may be the
  original. Existing connections are also closed when a restarted member connects, because a clone of a running node
  initially looks like a restart.
- A connection that receives no message for ``SILENCE_MAX_S`` is considered dead, regardless of its TCP state.
- An unreachable member is redialled at least every ``BACKOFF_MAX_S``, even while earlier attempts hang (F3).
- Learners and former members can also connect, in order to copy registers or to discover the current members.
- When a member connects, this node immediately dials back to the connection's source address, because DNS may be out of
  date.
- Addresses are only hints. A member is dialled at all its known addresses, and is identified solely by its hello (F11).
  A stored address is never rewritten: that would need the majority that wrong addresses take away.
"""

import asyncio
import contextlib
import logging
import random
import shlex
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from leaderlease.base.log_fields import about
from leaderlease.base.net.reasons import CLOSED, REFUSED
from leaderlease.node.asyncio_ports import read_first
from leaderlease.node.connections.addresses import ROUND_MAX_S, addresses_to_dial, endpoint_for_remote, pause_s
from leaderlease.node.connections.connection import ENDED, Connection
from leaderlease.node.connections.dialer import Dialer
from leaderlease.node.connections.peer_directory import EXCLUDED, LEARNER, PeerDirectory
from leaderlease.node.engine.requests.refusals import RefusedClients
from leaderlease.paxos.membership import MEMBERS_MAX, Configuration, Member
from leaderlease.paxos.messages import FollowRequest, Moved, Ping, Renew, Renewed
from leaderlease.wire.codec import PEER
from leaderlease.wire.session import Hello, Refused
from leaderlease.wire.session.handshake import LEVEL_MIN
from leaderlease.wire.session.members import Endpoints, MemberEndpoint
from leaderlease.wire.standing import Inquiry

PING_PERIOD_S: Final = 0.5
SILENCE_MAX_S: Final = 2.0
"""A peer that answers no ping for this long counts as disconnected, and this node connects again."""
HEAD_START_S: Final = 0.05
"""Delay between connection attempts to successive addresses of the same member."""
HELLO_PATIENCE_S: Final = 0.4
"""How long to wait for a response to a hello before sending another hello to the same IP address and port."""
STARTING_S: Final = 10.0
"""For this long, a member that has never answered and is not listening is assumed to be starting."""
BOOTSTRAPPING: Final = "it does not vote at present"
"""The reason shown for a member that is starting, or has stopped voting."""
SUPERSEDED: Final = "it has restarted and is connected again"
"""The reason given for closing the connections of a member's earlier incarnation."""
INBOUND_MAX: Final = 64
"""Maximum number of inbound connections from other members."""

logger = logging.getLogger("leaderlease.peers")


class PeerLink:
    """This member's outgoing connection to one peer.

    Attributes:
        connection: The latest connection on which the peer has responded.
        address: The address at which the peer last responded. Initially the address in the configuration.
        announced: The address in the peer's latest hello.
        endpoint: The endpoint at which the peer serves clients.
    """

    def __init__(self, peers: Peers, member: Member) -> None:
        self._peers = peers
        self.member = member
        self.connection: Connection | None = None
        self.address = member.address
        self.announced = ""
        self.endpoint = MemberEndpoint(member.uuid)
        self.is_up = False
        self._noted: dict[str, tuple[str, int]] = {}
        """The last logged reason and its level, by address."""
        self._created_s = time.monotonic()
        self._has_answered = False
        self._failures = 0
        self._calls = 0
        self._greeted: dict[Connection, asyncio.Event] = {}
        """Open connections on which this node has sent its hello, each with an event that is set when it closes."""
        self._changed = asyncio.Event()
        self._seen_host = ""

    async def run(self) -> None:
        """Keep the peer connected until cancelled, trying all its addresses on each attempt."""
        async with asyncio.TaskGroup() as calls:
            while True:
                began_s = asyncio.get_running_loop().time()
                self._peers.keep_names()
                for place, (address, host) in enumerate(self._routes()):
                    self._calls += 1
                    calls.create_task(self._call(address, host, place * HEAD_START_S))
                await self._until_next_round(began_s)
                self._failures += 1

    async def _until_next_round(self, began_s: float) -> None:
        chance = random.random()
        while self.is_up or not self._seen_host:
            self._changed.clear()
            due_s = began_s + (ROUND_MAX_S if self._calls else pause_s(self._failures, chance))
            try:
                async with asyncio.timeout_at(None if self.is_up else due_s):
                    await self._changed.wait()
            except TimeoutError:
                if not self.is_up:
                    return

    def addresses(self) -> list[str]:
        """Return the addresses at which to dial the peer.

        Addresses of nodes that are already connected are omitted, because dialling such a node again would make it drop
        its current connection.
        """
        peers = self._peers
        return addresses_to_dial(
            announced=self.announced,
            configured=peers.configured_address(self.member),
            stored=self.member.address,
            last_used=self.address,
            taken={peers.directory.hello().address, *(one.address for one in peers.links.values() if one.is_up)},
        )

    def _routes(self) -> list[tuple[str, str]]:
        """Return the (address, IP override) pairs to dial next. An empty override means normal name resolution."""
        routes = [(address, "") for address in self.addresses()]
        host, self._seen_host = self._seen_host, ""
        return [(self.announced or self.address, host), *routes] if host else routes

    def hurry(self, host: str) -> None:
        """Dial the peer at ``host`` immediately, because the peer has just connected from that address."""
        self._seen_host = host
        self._changed.set()

    async def _call(self, address: str, host: str, delay_s: float) -> None:
        """Dial one address after ``delay_s``, and service the connection until it closes."""
        connection = Connection(asyncio.get_running_loop(), PEER, self, owns_disk=self._peers.owns_disk)
        connection.context = address
        try:
            await asyncio.sleep(delay_s)
            if self.is_up:
                return
            if reason := await self._peers.dialer.dial(connection, address, host):
                self._note(address, reason)
            elif connection.is_open and not self._is_redundant(connection):
                await self._run_connection(connection)
        finally:
            connection.drop("this node is shutting down")
            self._calls -= 1
            self._changed.set()

    def _is_redundant(self, connection: Connection) -> bool:
        """Return whether a new connection duplicates an existing connection, for example through an address alias."""
        busy = [one.connection for one in self._peers.links.values() if one.is_up]
        busy += [one for one in self._greeted if one.silent_s < HELLO_PATIENCE_S]
        return self.is_up or any(one is not None and one.remote == connection.remote for one in busy)

    async def _run_connection(self, connection: Connection) -> None:
        loop = asyncio.get_running_loop()
        closed = self._greeted[connection] = asyncio.Event()
        connection.push(replace(self._peers.directory.hello(), inquiry=Inquiry(expects=self.member.uuid)))
        while connection.is_open:
            due_s = loop.time() + PING_PERIOD_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(due_s):
                    await closed.wait()
                    return
            # A delay of this node must not count as silence of its peers.
            await read_first(due_s)
            self._ping(connection)
            self._peers.keep_names()

    def _ping(self, connection: Connection) -> None:
        if connection.silent_s > SILENCE_MAX_S:
            connection.drop(f"silent for {SILENCE_MAX_S:g} s")
        elif self.is_up and connection is self.connection:
            connection.push_urgent(Ping(0, self._peers.now_us()))

    def _note(self, address: str, reason: str) -> None:
        # A member that starts a moment later than this one is not worth a warning.
        is_early = not self._has_answered and time.monotonic() < self._created_s + STARTING_S
        is_starting = reason == BOOTSTRAPPING or (is_early and reason in (REFUSED, CLOSED, ENDED))
        level = logging.INFO if is_starting else logging.WARNING
        if self.is_up or self._peers.is_stopping or self._noted.get(address) == (reason, level):
            return
        logger.log(level, "%s at %s: %s", self.member.name, address, reason, extra=about(peer=self.member.name))
        self._noted[address] = (reason, level)

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Validate the peer's hello, and mark the link as up if the peer is accepted."""
        self._peers.on_heard(hello)
        if isinstance(hello, Refused):
            self._peers.on_refused(self.member, hello)
            connection.close(hello.text)
            return
        if self._peers.is_own(hello):
            connection.close("this address leads to this node itself")
            return
        is_blank = hello.role == "peer" and not hello.cluster and hello.member == self.member.uuid
        reason = BOOTSTRAPPING if is_blank else self._peers.directory.refusal(hello, expected=self.member.uuid)
        if reason:
            connection.close(reason)
            if self._peers.directory.is_quarantined(hello.member):
                self._peers.end(hello.member, reason)
            return
        if self._peers.directory.remember(hello):
            self._peers.end(hello.member, SUPERSEDED)
        if connection is not self.connection:
            # Two attempts have reached the member, which keeps the later connection.
            self.end("dialled again")
        self.connection = connection
        self.address = connection.context or self.address
        self.announced = hello.address
        connection.member = hello.member
        self._failures = 0
        self._seen_host = ""
        self._noted.clear()
        self.is_up = self._has_answered = True
        self._peers.on_change(hello.member, True)
        if hello.role == LEARNER:
            self._peers.on_learner(self.member)

    def on_message(self, connection: Connection, message: Any) -> None:
        """Handle a ``Refused`` or ``Endpoints`` message from the peer, and pass any other message to the driver."""
        if type(message) is Refused:
            self._peers.on_refused(self.member, message)
            connection.close(message.text)
        elif connection.member and type(message) is Endpoints:
            own = next((one for one in message.members if one.member == connection.member), self.endpoint)
            self.endpoint = endpoint_for_remote(own, is_local=connection.is_local)
            self._peers.tell_clients()
        elif connection.member:
            self._peers.on_message_from(connection.member, message)

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Mark the link as down if its active connection has closed, so that ``run`` reconnects."""
        if connection is self.connection:
            self.connection = None
            self._mark_down()
        if (closed := self._greeted.pop(connection, None)) is not None:
            closed.set()
            self._note(connection.context, reason)

    def end(self, reason: str) -> None:
        """Close the outgoing connection to this member, if any, and ignore its remaining messages."""
        if self.is_up and self.connection is not None:
            self.connection.member = ""
            self.connection.drop(reason)
            self._mark_down()

    def _mark_down(self) -> None:
        if self.is_up:
            self.is_up = False
            self._changed.set()
            self._peers.on_change(self.member.uuid, False)


class Peers:
    """Manages all connections to and from other members.

    Args:
        directory: The known members.
        member: This member's UUID.
        on_message: Called with the sender's UUID and the message.
        on_change: Called with a member's UUID and whether that member is now reachable.
        on_refused: Called with a member and its ``Refused`` message when that member rejects this node.
        on_learner: Called with each node that is waiting to become a member.
        on_heard: Called with the first message of every connection, before the peer is accepted or rejected.
        greet: Returns the answer for a node that does not vote.
        now_us: The clock used to measure round-trip times.
        dialer: Opens the outgoing connections.
        owns_disk: See ``Connection``.
        configured: The addresses in ``--peers``, by name.
        on_endpoints: Called with all members' client endpoints whenever the endpoints may have changed.
    """

    def __init__(
        self,
        directory: PeerDirectory,
        member: str,
        *,
        on_message: Callable[[str, Any], None],
        on_change: Callable[[str, bool], None],
        on_refused: Callable[[Member, Refused], None],
        on_learner: Callable[[Member], None],
        on_heard: Callable[[Hello | Refused], None],
        greet: Callable[[Hello], Hello],
        now_us: Callable[[], int],
        dialer: Dialer,
        owns_disk: Callable[[], bool],
        configured: Mapping[str, str] | None = None,
        on_endpoints: Callable[[Endpoints], None],
    ) -> None:
        self._configured = configured or {}
        self._on_endpoints = on_endpoints
        self._endpoint = MemberEndpoint(member)
        self._members = directory.configuration.members
        """The members of the latest chosen configuration."""
        self.owns_disk = owns_disk
        self.directory = directory
        self.on_message_from = on_message
        self.on_change = on_change
        self.on_refused = on_refused
        self.on_learner = on_learner
        self.now_us = now_us
        self.dialer = dialer
        self.member = member
        # A learner may have the name and the address of the member that it will replace.
        own = directory.hello()
        others = [one for one in directory.configuration.members if one.uuid != member]
        self.links = {one.uuid: self.make_link(one) for one in others if one != Member(one.uuid, own.name, own.address)}
        self._inbound: dict[str, Connection] = {}
        self._accepted: set[Connection] = set()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.is_stopping = False
        self.on_heard = on_heard
        self._greet = greet
        self._refused = RefusedClients(lambda: now_us() // 1_000)

    def start(self) -> None:
        """Start connecting to all other members."""
        for uuid, link in self.links.items():
            if uuid not in self._tasks:
                self.begin(link)

    def begin(self, link: PeerLink) -> None:
        """Start the background task that keeps a peer link connected."""
        self._tasks[link.member.uuid] = asyncio.create_task(link.run())

    def keep_names(self) -> None:
        """Keep DNS results cached for all known peer addresses, including addresses that are not currently in use."""
        links = () if self.is_stopping else self.links.values()
        self.dialer.keep(
            address
            for link in links
            for address in (link.announced, self.configured_address(link.member), link.member.address)
        )

    def give_up(self, link: PeerLink) -> None:
        """Cancel the background task that keeps a peer link connected."""
        if (task := self._tasks.pop(link.member.uuid, None)) is not None:
            task.cancel()

    def connect(self, member: Member) -> None:
        """Start a link to a node, replacing the existing link if the node's name or address has changed."""
        link = self.links.get(member.uuid)
        if member.uuid == self.member or self.is_stopping or (link is not None and link.member == member):
            return
        if link is not None:
            self.give_up(link)
        self.links[member.uuid] = self.make_link(member)
        self.begin(self.links[member.uuid])

    def make_link(self, member: Member) -> PeerLink:
        """Create a ``PeerLink`` for a member without connecting yet."""
        return PeerLink(self, member)

    def follow(self, configuration: Configuration) -> None:
        """Update the peer links to match a new configuration.

        Links are maintained to the new members, to the previous members from which registers are copied, and to
        learners. All other links are closed.
        """
        # The address of a replaced member now belongs to its replacement.
        taken = {member.address for member in configuration.members}
        wanted = [*configuration.members, *(one for one in configuration.before if one.address not in taken)]
        learners = {uuid for uuid, connection in self._inbound.items() if connection.context == LEARNER}
        for uuid in sorted(self.links.keys() - {member.uuid for member in wanted} - learners):
            link = self.links.pop(uuid)
            self.give_up(link)
            link.end("it is not a member any more")
        for member in wanted:
            self.connect(member)
        self._members = configuration.members
        self.tell_clients()

    def configured_address(self, member: Member) -> str:
        """Return a node's address from ``--peers``.

        Return an empty string if the node is not listed, or if its name now belongs to another member.
        """
        is_owner = all(one.name != member.name or one.uuid == member.uuid for one in self._members)
        return self._configured.get(member.name, "") if is_owner else ""

    def address_of(self, member: Member) -> str:
        """Return the address at which a node last responded, falling back to its address in the configuration."""
        link = self.links.get(member.uuid)
        own = self.directory.hello().address if member.uuid == self.member else member.address
        return link.address if link is not None else own

    def announce(self, endpoint: MemberEndpoint) -> None:
        """Advertise this node's client endpoint to peers and clients, if the endpoint has changed."""
        if endpoint != self._endpoint:
            self._endpoint = endpoint
            for connection in self._inbound.values():
                self._announce_on(connection)
            self.tell_clients()

    def _announce_on(self, connection: Connection) -> None:
        if self._endpoint.address:
            connection.push(Endpoints((self._endpoint,)))

    def tell_clients(self) -> None:
        """Publish the endpoints of the current members to the clients."""
        known = {uuid: link.endpoint for uuid, link in self.links.items()} | {self.member: self._endpoint}
        self._on_endpoints(Endpoints(tuple(known.get(one.uuid, MemberEndpoint(one.uuid)) for one in self._members)))

    async def stop(self) -> None:
        """Stop dialling, and close all peer connections."""
        self.is_stopping = True
        self.keep_names()
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
        for connection in list(self._accepted):
            connection.close("this node is shutting down")

    def is_joined(self) -> bool:
        """Return whether this node has both an inbound and an outbound connection with every other member."""
        members = {member.uuid for member in self.directory.configuration.members}
        return all(link.is_up and uuid in self._inbound for uuid, link in self.links.items() if uuid in members)

    def is_asked(self) -> bool:
        """Return whether any peer has an inbound connection to this node."""
        return bool(self._inbound)

    def namesakes(self) -> tuple[str, ...]:
        """Return a warning for each learner that has the name of another running member.

        A cloned host ends like this: the clone looks like a restart, and the original sets its data aside. Only the
        inbound connections show both, because the two may announce the same address.
        """
        configuration = self.directory.configuration
        hosts = {uuid: one.host for uuid, one in self._inbound.items() if one.silent_s < SILENCE_MAX_S}
        admitted = {one.uuid for one in (*configuration.members, *configuration.before)}
        return tuple(
            f"two nodes run as {member.name}: the member on {hosts[member.uuid]}, and a learner on {hosts[uuid]}. "
            "Unless you are moving this member, its host or disk was cloned, and either may be the original. To keep "
            f"the learner, run `leaderlease quorum replace {shlex.quote(member.name)}`. "
            "To keep the member, stop the learner"
            for member in configuration.members
            for uuid, link in self.links.items()
            if link.member.name == member.name and uuid not in admitted and {uuid, member.uuid} <= hosts.keys()
        )

    def accept(self) -> Connection:
        """Create the protocol object for an inbound connection; a factory for ``loop.create_server``."""
        return Connection(
            loop=asyncio.get_running_loop(),
            codec=PEER,
            owner=self,
            on_made=self._accepted.add,
            owns_disk=self.owns_disk,
        )

    def send(self, member: str, message: Any) -> None:
        """Send a request to a peer, or drop it if the peer is unreachable."""
        link = self.links.get(member)
        if link is not None and link.is_up and link.connection is not None:
            if type(message) is Renew:
                link.connection.push_urgent(message)
            else:
                link.connection.push(message)

    def write_now(self) -> None:
        """Immediately flush the queued requests on all outgoing peer connections."""
        for link in self.links.values():
            if link.connection is not None:
                link.connection.write_now()

    def reply(self, member: str, message: Any) -> None:
        """Send a response to a peer over the connection that the peer opened."""
        connection = self._inbound.get(member)
        if connection is not None:
            if type(message) is Renewed:
                connection.push_urgent(message)
            else:
                connection.push(message)

    def end(self, member: str, reason: str) -> None:
        """Close all connections with a member immediately, and ignore any further messages on those connections.

        Messages that have already been handled remain valid.
        """
        if (link := self.links.get(member)) is not None:
            link.end(reason)
        self._inbound.pop(member, None)
        for connection in [one for one in self._accepted if one.member == member]:
            connection.member = ""
            connection.drop(reason)

    # --- inbound ---------------------------------------------------------------------------------------------

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Validate a connecting peer's hello, and respond with this node's hello or a refusal."""
        self.on_heard(hello)
        if isinstance(hello, Refused):
            connection.close(hello.text)
            return
        if hello.role == "peer" and hello.epoch == 0 and not hello.configuration and hello.level >= LEVEL_MIN:
            # A node that is starting asks whether a quorum exists, and whether its own disk may vote.
            connection.push(self._greet(hello))
            connection.close("answered")
            return
        if self._is_misdialled(hello):
            connection.push(self.directory.hello())
            connection.close("answered")
            return
        reason = self.directory.refusal(hello)
        if len(self._accepted) > INBOUND_MAX:
            reason = reason or f"{INBOUND_MAX} connections are already open"
        if reason:
            if self._refused.add(connection.host, "", reason):
                logger.warning(
                    "refused the connection from %s: %s", connection.remote, reason, extra=about(peer=connection.remote)
                )
            code = EXCLUDED if self.directory.is_quarantined(hello.member) else "refused"
            connection.refuse(code, reason, self.directory.hello().standing)
            if self.directory.is_quarantined(hello.member):
                self.end(hello.member, reason)
            return
        if self.directory.remember(hello):
            self.end(hello.member, SUPERSEDED)
        before = self._inbound.get(hello.member)
        if before is not None:
            before.close("dialled again")
        connection.member = hello.member
        self._inbound[hello.member] = connection
        connection.push(self.directory.hello())
        self._announce_on(connection)
        if hello.role == LEARNER:
            connection.context = LEARNER
            learner = Member(hello.member, hello.name, hello.address)
            self.connect(learner)
            self.on_learner(learner)
        if (link := self.links.get(hello.member)) is not None:
            link.announced = hello.address
            if not link.is_up:
                link.hurry(connection.host)

    def _is_misdialled(self, hello: Hello) -> bool:
        """Return whether a node in this quorum reached this node while trying to dial a different member.

        A misdialled connection must not replace the sender's existing connection.
        """
        if hello.inquiry is None or hello.inquiry.expects in ("", self.member):
            return False
        return self.is_own(hello) or not self.directory.refusal(hello)

    def is_own(self, hello: Hello) -> bool:
        """Return whether a hello came from this process, which happens when the node dials its own address."""
        return hello.member == self.member and hello.boot_nonce == self.directory.hello().boot_nonce

    def on_message(self, connection: Connection, message: Any) -> None:
        """Pass a message received on an inbound peer connection to the driver."""
        kind = type(message)
        if kind is Refused:
            # The peer cannot decode our answer, and reports that before it closes.
            connection.close(message.text)
        elif kind is Moved and connection.context == LEARNER:
            # A node without a vote cannot know the members before it has asked them.
            return
        elif connection.member:
            if kind is FollowRequest:
                # Learners do not know each other, and must be connected before they decide together.
                for learner in message.learners[:MEMBERS_MAX]:
                    if learner.uuid not in self.links:
                        self.connect(learner)
            self.on_message_from(connection.member, message)

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Handle a closed inbound connection."""
        self._accepted.discard(connection)
        if connection.member and self._inbound.get(connection.member) is connection:
            del self._inbound[connection.member]
