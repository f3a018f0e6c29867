"""Callbacks from the driver to the other node components. The ``wiring`` module installs them."""

from collections.abc import Callable
from typing import Any

from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, CandidateInfo, Peek


class Hooks:
    """The callbacks through which the Paxos driver calls other node components. Each defaults to a no-op."""

    def __init__(self) -> None:
        self.waiting: Callable[[Peek], tuple[CandidateInfo, ...]] = lambda peek: ()
        """Returns the candidates waiting at this node, to be included in a Peek reply."""
        self.serves: Callable[[str], bool] = lambda key: False
        """Returns whether this node serves the lease holder, to be included in a Peek reply."""
        self.is_awaited: Callable[[str], bool] = lambda key: False
        """Returns whether a candidate waits for the lease at this node."""
        self.is_declared: Callable[[str], bool] = lambda key: False
        """Returns whether this node has a declaration of the lease."""
        self.on_awaited_elsewhere: Callable[[str], None] = lambda key: None
        """Called when another member reports a waiting candidate for a register, or starts a ballot for it."""
        self.on_next_declined: Callable[[str], object] = lambda key: None
        """Called when a member answers an Accept of this node without the promise of the next ballot (S15)."""
        self.on_unready: Callable[[tuple[str, ...]], None] = lambda pods: None
        """Called with the unready pods when another member forwards a readiness report."""
        self.on_accepted: list[Callable[[Record], None]] = []
        """Called with each accepted record once it is durable on the local disk."""
        self.on_accept_rejected: list[Callable[[Accept], None]] = []
        """Called with each Accept that was rejected because of a higher promise."""
        self.on_learned: list[Callable[[str, Ballot, Value], None]] = []
        """Called with (key, ballot, value) that other members have accepted, but the local acceptor has not."""
        self.on_restarted: list[Callable[[str], None]] = []
        """Called with each lease whose timer has started again without a write."""
        self.on_pinged: Callable[[str], None] = lambda member: None
        """Called with each node whose ping has arrived."""
        self.on_ping_answered: Callable[[str], None] = lambda member: None
        """Called with each node that has answered a ping."""
        self.needs: Callable[[str], bool] = lambda key: False
        """Returns whether a vacant lease is in use, so that its register must stay in memory."""
        self.on_loaded: Callable[[str], None] = lambda key: None
        """Called with each lease that was read from disk."""
        self.on_adopted: Callable[[Record], None] = lambda record: None
        """Called with each vacant lease that was taken over from a member before the epoch opens (V4)."""
        self.on_unloaded: list[Callable[[str], None]] = []
        """Called with each lease that is now only on disk."""
        self.on_discarded: list[Callable[[str], None]] = []
        """Called with each lease that was deleted because another member does not have it (V4, V5)."""
        self.on_peer_change: list[Callable[[str, bool], None]] = []
        self.on_behind: Callable[[str], None] = lambda member: None
        """Called with each node that sends a request for an epoch that has ended."""
        self.postpone: Callable[[str, Any], bool] = lambda origin, message: False
        """Defers a message until this member enters the next epoch, if needed. Returns True if it was deferred."""
        self.on_sealed: Callable[[], None] = lambda: None
        """Called once this member has durably recorded that it no longer votes in the current epoch."""
        self.on_open: Callable[[list[Record], list[str]], None] = lambda changed, removed: None
        """Called when this node enters a new epoch, with the records changed and the keys removed by the transition."""
