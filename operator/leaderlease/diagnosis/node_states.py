"""The words for the state of a node, which ``status``, ``quorum members`` and the web page share.

They are for people. Programs read the states of ``wire/standing.py``, in which a healthy node is ``voting``.
"""

from collections.abc import Collection
from typing import Final

from leaderlease.wire.standing import VOTING

REACHABLE: Final = "reachable"
UNREACHABLE: Final = "unreachable"


def serving(*, is_disk_stalled: bool) -> str:
    """Return the word for a member that has answered with its status."""
    return "disk stalled" if is_disk_stalled else REACHABLE


def not_serving(state: str) -> str:
    """Return the word for a node that has told its state, but has refused to give its status or was too slow."""
    return "not serving" if state == VOTING else state


def silent(seen_by: Collection[str]) -> str:
    """Return the word for a node that was not asked or has not answered, given the members that reach it."""
    if not seen_by:
        return UNREACHABLE
    first, *others = seen_by
    return f"seen by {len(seen_by)} nodes" if others else f"seen by {first}"
