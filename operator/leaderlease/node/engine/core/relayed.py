"""Text that a node passes from one client to another. Older clients and nodes have not checked it.

It must neither start a line in a log, nor make a message too large for its frame.
"""

from typing import Final

from leaderlease.parsing.names import IDENTITY_CHARS_MAX
from leaderlease.parsing.values import plain_line
from leaderlease.paxos.lease import Holder

SENTENCE_CHARS_MAX: Final = 4_096
"""Length of the text of a refusal, which may quote its request."""


def plain_name(name: str) -> str:
    """Return the name of a client or candidate without control characters, and at most as long as an identity."""
    return plain_line(name[: 2 * IDENTITY_CHARS_MAX])[:IDENTITY_CHARS_MAX]


def plain_holder(holder: Holder) -> Holder:
    """Return a holder whose name and pod people can read in a terminal."""
    if holder.name.isprintable() and holder.pod_uid.isprintable():
        return holder
    return Holder(plain_name(holder.name), plain_name(holder.pod_uid), holder.nonce)
