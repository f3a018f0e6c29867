"""The words for the state of a node, which ``status`` and the web page share.

They are for people. Programs read the states of ``wire/standing.py``, in which a healthy node is ``voting``.
"""

from typing import Final

from leaderlease.wire.standing import VOTING

UNREACHABLE: Final = "unreachable"
SEEN_BY_PEERS: Final = "seen by peers"
"""A node that was not asked or has not answered, but that other members reach."""


def serving(*, is_disk_stalled: bool) -> str:
    """Return the word for a member that has answered with its status."""
    return "disk stalled" if is_disk_stalled else "reachable"


def not_serving(state: str) -> str:
    """Return the word for a node that has given no status. One that says that it votes has refused, or was too slow."""
    return "not serving" if state == VOTING else state
