"""Sanitizes text that a node relays between clients, which may come unchecked from a client or an old disk.

Unsanitized text could inject lines into a log or make a message exceed the frame size limit.
"""

from typing import Final

from leaderlease.base.parsing.names import IDENTITY_CHARS_MAX
from leaderlease.base.parsing.values import plain_line
from leaderlease.paxos.lease import Holder

SENTENCE_CHARS_MAX: Final = 4_096
"""Maximum length of a rejection message, which may quote the request."""


def plain_name(name: str) -> str:
    """Remove control characters from a client or candidate name, and truncate it to ``IDENTITY_CHARS_MAX``."""
    return plain_line(name[: 2 * IDENTITY_CHARS_MAX])[:IDENTITY_CHARS_MAX]


def plain_holder(holder: Holder) -> Holder:
    """Return the holder with its name and pod uid made safe to print in a terminal."""
    if holder.name.isprintable() and holder.pod_uid.isprintable():
        return holder
    return Holder(plain_name(holder.name), plain_name(holder.pod_uid), holder.nonce)
