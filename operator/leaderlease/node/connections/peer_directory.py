"""Validates a peer's hello message to decide whether to accept the connection (R8, H24; see ``peers``).

A hello names the node's latest starts, and only a contradiction among them excludes it. By its start counter alone, a
late message of an earlier start would look like a restored disk.
"""

import logging
from collections.abc import Callable
from typing import Final

import msgspec

from leaderlease.base.log_fields import about
from leaderlease.node.storage.base import Boot, Storage
from leaderlease.paxos.membership import Configuration, encode_configuration, read_encoded
from leaderlease.wire.session import LEVEL, PROTOCOL_MAX, PROTOCOL_MIN, Hello
from leaderlease.wire.session.handshake import why_node_too_old

QUARANTINED: Final = 1 << 62
"""The incarnation recorded for a member whose disk was restored or copied. It is higher than any real one."""
LEARNER: Final = "learner"
"""Role of a node that has no vote yet."""
EXCLUDED: Final = "excluded"
"""The error code for rejecting a member whose disk was restored or copied."""

logger = logging.getLogger("leaderlease.peers")


class PeerDirectory:
    """Tracks the quorum's members, along with each member's last known restart counter and protocol level.

    Args:
        configuration: The quorum's configuration.
        storage: Persists the peers' restart counters.
        hello: Returns this node's own hello message.
    """

    def __init__(self, configuration: Configuration, storage: Storage, hello: Callable[[], Hello]) -> None:
        self.configuration = configuration
        self.hello = hello
        self._storage = storage
        self._boots = storage.peers()
        self._levels: dict[str, int] = {}

    def refusal(self, hello: Hello, expected: str = "") -> str:
        """Return a one-sentence reason for rejecting a peer, or an empty string if the peer is accepted.

        Args:
            hello: The peer's hello message.
            expected: UUID of the member that this node dialled, or an empty string for an inbound connection.
        """
        own = self.hello()
        configuration = self.configuration
        if hello.role not in ("peer", LEARNER):
            return "this port is reserved for quorum members; clients must use the client port"
        if hello.version_min > PROTOCOL_MAX or hello.version_max < PROTOCOL_MIN:
            return (
                f"{hello.name or hello.member} speaks protocol {hello.version_min} to {hello.version_max}, but "
                f"{own.name} speaks {PROTOCOL_MIN} to {PROTOCOL_MAX}: upgrade the older one"
            )
        if text := why_node_too_old(hello):
            return text
        if hello.cluster != configuration.cluster:
            return (
                f"{hello.name} belongs to cluster {hello.cluster or 'none yet'}, but {own.name} belongs to "
                f"{configuration.cluster}"
            )
        if configuration.member(hello.member) is None and not self._is_of_another_epoch(hello):
            return f"{hello.name} ({hello.member}) is not a member in epoch {configuration.epoch}"
        if hello.member == own.member:
            return (
                f"{hello.name} at {hello.address} has the same member UUID as {own.name}: one of them has a cloned disk"
            )
        known = own.configuration or encode_configuration(configuration)
        if hello.epoch == configuration.epoch and hello.configuration not in (b"", known):
            return (
                f"{hello.name} and {own.name} have different members in epoch {hello.epoch}: the two belong to "
                "different quorums"
            )
        if expected and hello.member != expected:
            return f"{hello.name} has member UUID {hello.member}, but {expected} was expected"
        return self._history_refusal(hello)

    def _is_of_another_epoch(self, hello: Hello) -> bool:
        """Return whether an unrecognized peer is a learner, or a member in an earlier or later epoch."""
        if hello.role == LEARNER:
            return True
        if hello.epoch in (0, self.configuration.epoch) or not hello.configuration:
            return False
        try:
            return read_encoded(hello.configuration).member(hello.member) is not None
        except msgspec.MsgspecError:
            return False

    def _history_refusal(self, hello: Hello) -> str:
        if self.is_quarantined(hello.member):
            return f"{hello.name} is excluded: its disk was rolled back or copied earlier, so it can never vote again"
        known = self._boots.get(hello.member)
        boot = boot_of(hello)
        if known is None:
            return ""
        if boot.conflicts_with(known):
            self._remember(hello.member, Boot(QUARANTINED, ""))
            if boot.incarnation == known.incarnation:
                return (
                    f"{hello.name} has started twice as incarnation {boot.incarnation}: its disk was copied or rolled "
                    "back; stop it, because it can never vote again"
                )
            return (
                f"{hello.name} started as incarnation {boot.incarnation}, but has no record of its incarnation "
                f"{known.incarnation}: its disk was rolled back and has lost promises, so it can never vote again"
            )
        if boot.incarnation < known.incarnation:
            return (
                f"incarnation {boot.incarnation} of {hello.name} has ended: the node has restarted as incarnation "
                f"{known.incarnation}"
            )
        return ""

    def is_quarantined(self, member: str) -> bool:
        """Return whether the member is permanently excluded because its disk was rolled back or cloned."""
        known = self._boots.get(member)
        return known is not None and known.incarnation == QUARANTINED

    def remember(self, hello: Hello) -> bool:
        """Persist a peer's restart counter and cache its protocol level.

        Return whether the peer is new or has restarted since its previous hello.
        """
        if hello.level not in (LEVEL, self._levels.get(hello.member)):
            logger.info(
                "%s has protocol level %d, and this node %d",
                hello.name,
                hello.level,
                LEVEL,
                extra=about(peer=hello.name),
            )
        self._levels[hello.member] = hello.level
        is_new = self._boots.get(hello.member) != boot_of(hello)
        if is_new:
            self._remember(hello.member, boot_of(hello))
        return is_new

    def _remember(self, member: str, boot: Boot) -> None:
        self._boots[member] = boot
        self._storage.remember_peer(member, boot, lambda: None)


def boot_of(hello: Hello) -> Boot:
    """Return the sender's restart counter, boot nonce and restart history from a hello message."""
    return Boot(hello.incarnation, hello.boot_nonce, hello.earlier)
