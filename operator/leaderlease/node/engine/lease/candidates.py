"""An immutable, ordered queue of the candidates for a lease.

- Candidates moved by ``led_by`` come first. The others are sorted by rank, and ties preserve their order.
- No operation scans the queue to find a candidate. An operation's cost depends on the number of candidates that it
  changes (S10).
- A ReplicaSet's age is that of its oldest candidate. The age is not recomputed while more than ``REPLICAS_MAX`` of its
  candidates are queued, because each new arrival could otherwise reorder all of them.

With a tuple, 10,000 cancels take seconds. ``sortedcontainers`` is mutable, so each pure step would have to copy it.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from leaderlease.node.engine.lease.ordered import Item, Runs, changed, find, starting_at
from leaderlease.node.engine.lease.preference import BY_AGE, Rank, rank_of, replica_set
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import CandidateInfo

REPLICAS_MAX: Final = 32
FIRST_MAX: Final = 16
"""Maximum number of candidates per step that are returned from the front of the queue to their ranked position."""

_FIRST: Final = (False, 0, 0)
_ALL, _REQUEST, _NONCE, _NAME, _ELIGIBLE, _SILENT, _NON_WAITING, _REPLICA = range(8)
"""IDs of the queue's indexes, which share one sorted collection of (index, value, place, entry) tuples."""


class QueuedCandidate(Struct, frozen=True, gc=False):
    """A pending request to acquire a lease.

    Attributes:
        session: The ID of the requesting session.
        is_waiting: Whether the request stays queued until it is granted. If false, the request is non-blocking.
        held_term: The term that the client already holds through another node, or 0 to request a new term.
        info: The self-reported attributes used to rank the candidate if the lease has a preference.
        renew_deadline_ms: The declared renew deadline, which is sent with the grant along with ``retry_period_ms``.
        is_silent: Whether the client was unresponsive when its turn came. The candidate keeps its place, but is skipped
            until the client sends a message.
        says_unready: Whether the client has asked to be ranked as unready, regardless of the operator's reports.
        is_barred: Whether the request is for a permanent lock while such locks are blocked after a recovery. If so, no
            new term is granted (F8).
        first_grant_epoch: See ``Session``.
        is_late: Whether a non-blocking request has arrived during a read or ballot, whose result is too old to deny it.
    """

    session: int
    request: int
    holder: Holder
    is_waiting: bool
    duration_ms: int | None
    lock_delay_ms: int = 0
    held_term: int = 0
    info: CandidateInfo = CandidateInfo("")
    renew_deadline_ms: int = 0
    retry_period_ms: int = 0
    is_silent: bool = False
    says_unready: bool = False
    is_barred: bool = False
    first_grant_epoch: int = 0
    is_late: bool = False

    @property
    def nonce(self) -> str:
        """The holder's nonce. Candidates and holders are compared only by nonce (H19)."""
        return self.holder.nonce

    @property
    def wants_new_lock(self) -> bool:
        """Whether the request can win a new term of a permanent lock."""
        return self.duration_ms is None and not self.held_term

    def continues_other_than(self, term: int) -> bool:
        """Return whether the request continues a term that a release of ``term`` must leave alone (S20)."""
        return term != 0 and self.held_term not in (0, term)


def request_key(candidate: QueuedCandidate) -> tuple[int, int]:
    """Return the key that identifies the candidate's request at this node."""
    return candidate.session, candidate.request


class _Entry(Struct, frozen=True, eq=False, gc=False):
    """A queued candidate and its sort keys. Among candidates of equal rank, the lower ``ticket`` comes first."""

    candidate: QueuedCandidate
    ticket: int
    is_first: bool = False
    age_ms: int = 0


class Candidates:
    """An immutable queue of the candidates that are waiting for a lease at this node.

    Two queues are equal if they contain the same candidates in the same order.

    Attributes:
        size: The number of candidates. Stored as an attribute to avoid a ``len`` call on every state machine step.
        next: The first candidate that is responsive and is not blocked from receiving a new term.
        has_non_waiting: Whether any candidate made a non-blocking request.
    """

    __slots__ = ("_items", "_preference", "_tickets", "has_non_waiting", "next", "size")

    def __init__(self, items: Runs = (), size: int = 0, tickets: int = 0, preference: str = "") -> None:
        self._items = items
        self.size = size
        self._tickets = tickets
        self._preference = preference
        self.next: QueuedCandidate | None = self._candidate(_ELIGIBLE, 0) if size else None
        self.has_non_waiting = size > 0 and self._candidate(_NON_WAITING, 0) is not None

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator[QueuedCandidate]:
        return (entry.candidate for entry in self._entries(_ALL, 0))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Candidates) and tuple(self) == tuple(other)

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        return f"Candidates{tuple(self)}"

    # --- reading ---------------------------------------------------------------------------------------------

    def get(self, session: int, request: int) -> QueuedCandidate | None:
        """Return the candidate with the given session and request IDs, or None if it is not queued."""
        return self._candidate(_REQUEST, (session, request))

    def eligible(self) -> Iterator[QueuedCandidate]:
        """Yield the candidates that are responsive and not blocked from receiving a new term, in queue order."""
        return (entry.candidate for entry in self._entries(_ELIGIBLE, 0))

    def non_waiting(self) -> Iterator[QueuedCandidate]:
        """Yield the candidates with non-blocking requests, in queue order."""
        return (entry.candidate for entry in self._entries(_NON_WAITING, 0))

    def with_nonce(self, nonce: str) -> Iterator[QueuedCandidate]:
        """Yield the candidates that have the given nonce, in queue order."""
        return (entry.candidate for entry in self._entries(_NONCE, nonce))

    def named(self, name: str) -> Iterator[QueuedCandidate]:
        """Yield the candidates that have the given name, in queue order."""
        return (entry.candidate for entry in self._entries(_NAME, name))

    def silent(self, session: int) -> Iterator[QueuedCandidate]:
        """Yield a session's candidates that are being skipped because the session was unresponsive."""
        return (entry.candidate for entry in self._entries(_SILENT, session))

    def of_session(self, session: int) -> Iterator[QueuedCandidate]:
        """Yield the candidates that belong to ``session``."""
        for index, value, _, entry in starting_at(self._items, (_REQUEST, (session,))):
            if index != _REQUEST or value[0] != session:
                return
            yield entry.candidate

    def has_other_than(self, nonce: str) -> bool:
        """Return whether any queued candidate has a nonce other than ``nonce``."""
        after = find(self._items, (_NONCE, nonce + "\0"))
        first = find(self._items, (_NONCE,))
        return first is not None and (first[1] != nonce or (after is not None and after[0] == _NONCE))

    def _head(self) -> _Entry:
        """Return the first entry in the queue, which must not be empty.

        This relies on the ``_ALL`` index sorting before all other indexes.
        """
        entry: _Entry = self._items[0][0][3]
        return entry

    def _entries(self, index: int, value: Any) -> Iterator[_Entry]:
        for item in starting_at(self._items, (index, value)):
            if item[0] != index or item[1] != value:
                return
            yield item[3]

    def _entry(self, index: int, value: Any) -> _Entry | None:
        item = find(self._items, (index, value))
        return item[3] if item is not None and item[0] == index and item[1] == value else None

    def _candidate(self, index: int, value: Any) -> QueuedCandidate | None:
        entry = self._entry(index, value)
        return entry.candidate if entry is not None else None

    def _pair_with_entries(self, candidates: Iterable[QueuedCandidate]) -> list[tuple[_Entry, QueuedCandidate]]:
        """Pair each candidate with its queue entry, omitting candidates that are not queued."""
        requests = {(candidate.session, candidate.request): candidate for candidate in candidates}
        return [(entry, candidate) for key, candidate in requests.items() if (entry := self._entry(_REQUEST, key))]

    # --- changing --------------------------------------------------------------------------------------------

    def joined(self, candidate: QueuedCandidate) -> Candidates:
        """Return a new queue with ``candidate`` inserted after all candidates of better or equal rank."""
        group = self._replica_set(candidate)
        if group is None:
            return self._replace_entries((), (_Entry(candidate, self._tickets + 1),))
        sibling = self._entry(_REPLICA, group)
        entry = _Entry(candidate, self._tickets + 1, age_ms=sibling.age_ms if sibling is not None else 0)
        return self._replace_entries((), (entry,))._with_updated_ages((candidate,))

    def led_by(self, candidate: QueuedCandidate) -> Candidates:
        """Return a new queue with ``candidate`` at the front, adding it if it is not yet queued."""
        entry = self._entry(_REQUEST, (candidate.session, candidate.request))
        if entry is None:
            return self.joined(candidate).led_by(candidate)
        return self._replace_entries((entry,), (replace(entry, ticket=-self._tickets - 1, is_first=True),))

    def without(self, leaving: Iterable[QueuedCandidate]) -> Candidates:
        """Return a new queue without the candidates in ``leaving``."""
        found = self._pair_with_entries(leaving)
        if len(found) == self.size:
            return EMPTY_QUEUE
        queue = self._replace_entries([entry for entry, _ in found], ())
        return queue._with_updated_ages(candidate for _, candidate in found)

    def without_one(self, candidate: QueuedCandidate) -> Candidates:
        """Return a new queue with the given candidate removed."""
        return EMPTY_QUEUE if self.size == 1 and candidate is self.next else self.without((candidate,))

    def updated(self, candidates: Iterable[QueuedCandidate]) -> Candidates:
        """Return a new queue in which the given candidates replace their queued versions.

        A candidate whose rank has changed moves as few positions as possible.
        """
        found = [
            (entry, candidate)
            for entry, candidate in self._pair_with_entries(candidates)
            if entry.candidate != candidate
        ]
        added = []
        count = len(found)
        for number, (entry, candidate) in enumerate(found, 1):
            ticket = entry.ticket
            if entry.candidate.info != candidate.info and not entry.is_first:
                before, after = self._rank(entry.candidate, entry.age_ms), self._rank(candidate, entry.age_ms)
                if after != before:
                    ticket = self._tickets + number if after < before else number - self._tickets - count - 1
            added.append(replace(entry, candidate=candidate, ticket=ticket))
        return self._replace_entries([entry for entry, _ in found], added)

    def ranked(self, preference: str, pinned: str) -> Candidates:
        """Return the queue sorted according to ``preference``.

        Only candidates that already hold a term, or whose nonce is ``pinned``, keep their place at the front.
        """
        queue = self if preference == self._preference else self._sorted(preference)
        if not queue.size or not (pinned or queue._head().is_first):
            return queue
        moved = []
        for entry in islice(queue._entries(_ALL, 0), FIRST_MAX):
            if not entry.is_first:
                break
            if not entry.candidate.held_term and entry.candidate.nonce != pinned:
                moved.append(entry)
        queue = queue._replace_entries(moved, [replace(entry, is_first=False) for entry in moved])
        first = queue._entry(_NONCE, pinned) if pinned else None
        return queue if first is None or first.is_first else queue.led_by(first.candidate)

    def _sorted(self, preference: str) -> Candidates:
        queue = Candidates(preference=preference)
        entries = list(self._entries(_ALL, 0))
        groups = [queue._replica_set(entry.candidate) for entry in entries]
        ages: dict[tuple[str, str] | None, int] = {}
        for group, entry in zip(groups, entries, strict=True):
            if group is not None and (since_ms := entry.candidate.info.since_ms):
                ages[group] = min(since_ms, ages.get(group, since_ms))
        added = [
            replace(entry, ticket=ticket, age_ms=ages.get(group, 0))
            for ticket, (group, entry) in enumerate(zip(groups, entries, strict=True), 1)
        ]
        return queue._replace_entries((), added)

    def _with_updated_ages(self, moved: Iterable[QueuedCandidate]) -> Candidates:
        """Return the queue with ages recomputed for the ReplicaSets of the added or removed candidates in ``moved``."""
        if self._preference not in BY_AGE:
            return self
        removed = []
        added = []
        for group in dict.fromkeys(filter(None, map(self._replica_set, moved))):
            replicas = list(islice(self._entries(_REPLICA, group), REPLICAS_MAX + 1))
            if len(replicas) <= REPLICAS_MAX:
                age_ms = min(filter(None, (entry.candidate.info.since_ms for entry in replicas)), default=0)
                outdated = [entry for entry in replicas if entry.age_ms != age_ms]
                removed += outdated
                added += [replace(entry, age_ms=age_ms) for entry in outdated]
        return self._replace_entries(removed, added)

    def _replace_entries(self, removed: Sequence[_Entry], added: Sequence[_Entry]) -> Candidates:
        if not removed and not added:
            return self
        items = changed(self._items, self._items_of(removed), self._items_of(added))
        return Candidates(
            items=items,
            size=self.size - len(removed) + len(added),
            tickets=self._tickets + len(added),
            preference=self._preference,
        )

    def _items_of(self, entries: Sequence[_Entry]) -> list[Item]:
        items: list[Item] = []
        for entry in entries:
            candidate = entry.candidate
            rank = _FIRST if entry.is_first else self._rank(candidate, entry.age_ms)
            place = (not entry.is_first, *rank, entry.ticket)
            items += (
                (_ALL, 0, place, entry),
                (_REQUEST, (candidate.session, candidate.request), place, entry),
                (_NONCE, candidate.holder.nonce, place, entry),
                (_NAME, candidate.holder.name, place, entry),
            )
            if candidate.is_silent:
                items.append((_SILENT, candidate.session, place, entry))
            elif candidate.held_term or not candidate.is_barred:
                items.append((_ELIGIBLE, 0, place, entry))
            if not candidate.is_waiting:
                items.append((_NON_WAITING, 0, place, entry))
            if (group := self._replica_set(candidate)) is not None:
                items.append((_REPLICA, group, place, entry))
        return items

    def _rank(self, candidate: QueuedCandidate, age_ms: int) -> Rank:
        return rank_of(self._preference, candidate.info, age_ms)

    def _replica_set(self, candidate: QueuedCandidate) -> tuple[str, str] | None:
        return replica_set(candidate.info.name) if self._preference in BY_AGE else None


EMPTY_QUEUE: Final = Candidates()
