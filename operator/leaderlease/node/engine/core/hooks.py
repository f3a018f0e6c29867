"""The callbacks through which the driver reaches the other parts of a node. ``wiring`` sets them."""

from collections.abc import Callable
from typing import Any

from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, CandidateInfo, Peek


class Hooks:
    """Each callback does nothing until it is set."""

    def __init__(self) -> None:
        self.waiting: Callable[[Peek], tuple[CandidateInfo, ...]] = lambda peek: ()
        """Returns the candidates that wait here, for the answer to a peek."""
        self.serves: Callable[[str], bool] = lambda key: False
        """Returns whether this node serves the holder of a lease, for the answer to a peek."""
        self.on_unready: Callable[[tuple[str, ...]], None] = lambda pods: None
        """Called with the pods that are not ready, when another member forwards a report."""
        self.on_accepted: list[Callable[[Record], None]] = []
        """Called with each value that is accepted on this disk."""
        self.on_accept_rejected: list[Callable[[Accept], None]] = []
        """Called with each Accept that a promise forbade."""
        self.on_learned: list[Callable[[str, Ballot, Value], None]] = []
        """Called with (key, ballot, value) from a quorum read, when the local acceptor had to reject the Accept."""
        self.on_peer_change: list[Callable[[str, bool], None]] = []
        self.on_behind: Callable[[str], None] = lambda member: None
        """Called with each node that asks in an epoch that has ended."""
        self.postpone: Callable[[str, Any], bool] = lambda origin, message: False
        """Returns whether it keeps a message until this member has opened the next epoch."""
        self.on_sealed: Callable[[], None] = lambda: None
        """Called once this member has durably sealed its epoch."""
        self.on_open: Callable[[list[Record], list[str]], None] = lambda changed, removed: None
        """Called when this node answers in a later epoch, with the registers that the copy has changed and removed."""
