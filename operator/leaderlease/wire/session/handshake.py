"""The messages that open and close a connection, and the levels of the protocol."""

from functools import partial

import msgspec

from leaderlease.errors import HIDDEN
from leaderlease.wire.session.base import SessionMessage
from leaderlease.wire.standing import CarriedPart, Inquiry, Standing

PROTOCOL_MIN = PROTOCOL_MAX = 1
"""Versions of the session and peer protocols that this code speaks."""
LEVEL = 4
"""The level of the protocol that this code speaks. Every change of a message raises it; see ``docs/protocol.md``."""
LOCKS_LEVEL = 3
"""The level from which a side knows ``ConfirmLocksRequest`` and ``Waits``."""
RESUME_LEVEL = 4
"""The level from which a node knows ``ResumeRequest``."""
STEP_DOWN_TERM_LEVEL = 4
"""The level from which a node compares ``StepDownRequest.term``."""


class Hello(SessionMessage, frozen=True, tag="hello"):
    """First message of every connection, in both directions (R8).

    Attributes:
        role: ``peer`` or ``client``.
        cluster: uuid of the cluster; empty for a client that accepts any, and for a blank node.
        member: The sender's uuid; empty for clients.
        boot_nonce: Drawn at every start, to distinguish a copied disk from a reconnect (H24).
        earlier: Boot nonces of earlier starts, the latest first: a restored disk has different ones.
        epoch: The sender's epoch; 0 for a blank node.
        address: Address at which members reach the sender.
        initial: Names of the initial members in the sender's settings; empty if there are none.
        initial_cluster: uuid of the cluster that the sender would start.
        origin: uuid of the first cluster with these leases.
        era: How often that cluster was replaced by a new one, which clients follow.
        level: The sender's ``LEVEL``; 0 from releases before 0.2.0. Send it nothing that a higher level introduced.
        standing: What a node says about itself: to every peer, and to a client that sends an inquiry.
        inquiry: What the side that has connected wants.
        carried: The answer to ``Inquiry.carried_from``.
    """

    role: str
    version_min: int
    version_max: int
    cluster: str = ""
    member: str = ""
    incarnation: int = 0
    boot_nonce: str = ""
    epoch: int = 0
    name: str = ""
    address: str = ""
    software: str = ""
    token: str = ""
    configuration: bytes = b""
    earlier: tuple[str, ...] = ()
    initial: tuple[str, ...] = ()
    initial_cluster: str = ""
    origin: str = ""
    era: int = 0
    level: int = 0
    standing: Standing | None = None
    inquiry: Inquiry | None = None
    carried: CarriedPart | None = None

    def __repr__(self) -> str:
        fields = msgspec.structs.asdict(self) | {"token": HIDDEN if self.token else ""}
        return f"Hello({', '.join(f'{name}={value!r}' for name, value in fields.items())})"


own_hello = partial(Hello, version_min=PROTOCOL_MIN, version_max=PROTOCOL_MAX, level=LEVEL)
"""Builds a ``Hello`` with the protocol versions and the level of this code."""


class Refused(SessionMessage, frozen=True, tag="refused"):
    """The connection is refused; ``text`` is the reason in one sentence. A node may add its standing."""

    code: str
    text: str
    standing: Standing | None = None


class GoAway(SessionMessage, frozen=True, tag="GA"):
    """Asks the client to reconnect to another node, with the same nonces."""

    reason: str
