"""A linearizability checker for one lease: Wing and Gong's search with Lowe's optimization.

The model state is ``(term, nonce)``. The nonce identifies the holder, and is empty if the lease is vacant. If the
outcome of an operation is unknown, the search tries each possibility.

- acquire(nonce) -> term: the client becomes the holder under this higher term, or already held this term.
- acquire(nonce) -> unknown: has no effect, or takes effect under terms that no other client gets.
- denied(nonce): the client does not hold the lease after the reply. It may have had an unobserved grant that expired.
- release(nonce): the lease becomes vacant if this client held it. This applies only to permanent locks.
- revoke(term): the lease becomes vacant if this was its term.
- read -> (term, nonce): the state is exactly this pair.

In this model, a lease may expire at any time. Early expiry is detected by ``support.checkers.belief`` instead.
Releasing a timed lease stops timers without a quorum and is not modeled, because a read may report "held" for one more
lease duration. An unanswered operation may take effect at any later time, or never.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations

State = tuple[int, str]
FREE: State = (0, "")
NODES_MAX = 2_000_000
"""The step limit of one search. A history that needs more steps raises an error."""


@dataclass(slots=True)
class Op:
    """One operation in a lease's history.

    Attributes:
        invoked: When the operation began.
        returned: When the reply arrived, or infinity if none did.
        term: The term in the reply or, for a revoke, in the request.
    """

    kind: str
    nonce: str
    invoked: float
    returned: float = float("inf")
    term: int = 0

    @property
    def is_known(self) -> bool:
        """Whether the operation received a reply."""
        return self.returned != float("inf")

    @property
    def is_certain(self) -> bool:
        """Whether the operation is known to have taken effect."""
        return self.is_known and self.kind != "tried"


def step(state: State, op: Op) -> State | None:
    """Return the state after applying ``op``, or None if ``op`` cannot take effect in ``state``."""
    term, nonce = state
    match op.kind:
        case "acquire" | "tried":
            if op.term > term or (op.term == term and nonce == op.nonce):
                return op.term, op.nonce
            return None
        case "denied":
            # The nonce's lease has expired, or it never held one.
            return (term, "") if nonce == op.nonce else state
        case "release":
            return (term, "") if nonce == op.nonce else state
        case "revoke":
            return (term, "") if term == op.term else state
        case "read":
            return state if state == (op.term, op.nonce) else None
    raise ValueError(f"no such operation: {op.kind}")


def is_past(state: State, op: Op) -> bool:
    """Return whether the term in the reply to ``op`` is lower than the term in ``state``.

    Terms only increase, so no later state can match such a reply.
    """
    return op.is_known and op.kind in ("acquire", "read") and op.term < state[0]


def relevant(operations: Iterable[Op]) -> list[Op]:
    """Return the operations that can affect whether the history is linearizable.

    A client retries at other nodes until it gets a reply, so it may be chosen for several terms, of which it uses at
    most one. An acquire operation is therefore repeated, with an unknown outcome, for each additional term in which a
    read reported the client as the holder.

    Grants that were never observed are omitted, because they could only rule out valid orders. Unanswered releases and
    revocations are also omitted, because expiry has the same effect. A denial takes effect when its reply arrives.
    Before that, the client may have been chosen without being notified in time.
    """
    operations = list(operations)
    seen: dict[str, set[int]] = {}
    for op in operations:
        if op.kind == "read":
            seen.setdefault(op.nonce, set()).add(op.term)
    kept = []
    for op in operations:
        if op.kind == "denied" and op.is_known:
            before = math.nextafter(op.returned, -math.inf)
            kept += [
                Op("tried", op.nonce, min(op.invoked, before), before, term) for term in sorted(seen.get(op.nonce, ()))
            ]
            kept.append(Op("denied", op.nonce, op.returned, op.returned))
        elif op.is_known:
            kept.append(op)
        if op.kind == "acquire":
            terms = seen.get(op.nonce, set()) - ({op.term} if op.is_known else set())
            kept += [Op("acquire", op.nonce, op.invoked, term=term) for term in sorted(terms)]
    return kept


def is_linearizable(operations: Iterable[Op]) -> bool:
    """Return whether some order of the operations respects real time and explains every reply.

    An answered operation that leaves the state unchanged is placed immediately, and no other position is tried. This is
    safe because a lease that it would have ended later can simply continue.

    Raises:
        RuntimeError: The search took more than ``NODES_MAX`` steps.
    """
    order = sorted(relevant(operations), key=lambda op: (op.invoked, op.returned))
    count = len(order)
    # A search node is (first unplaced index, placed indices above it, model state).
    start: tuple[int, frozenset[int], State] = (0, frozenset(), FREE)
    stack, visited, steps = [start], {start}, 0
    while stack:
        first, done, state = stack.pop()
        if first >= count:
            return True
        limit = float("inf")
        found: list[tuple[float, int, State]] = []
        index = first
        while index < count and order[index].invoked <= limit:
            op = order[index]
            if index not in done:
                steps += 1
                if is_past(state, op):
                    found = []
                    break
                after = step(state, op)
                if after == state and op.is_known:
                    found = [(op.returned, index, after)]
                    break
                if after is not None:
                    found.append((op.returned, index, after))
                if not op.is_certain:
                    # It never takes effect.
                    found.append((op.returned, index, state))
                limit = min(limit, op.returned)
            index += 1
        # Push in reverse order, so that the operation answered first is tried first.
        for _, index, after in sorted(found, reverse=True):
            _push(stack, visited, (first, done | {index}, after))
        if steps > NODES_MAX:
            raise RuntimeError(f"linearizability: no answer after {NODES_MAX} steps over {count} operations")
    return False


def _push(
    stack: list[tuple[int, frozenset[int], State]],
    visited: set[tuple[int, frozenset[int], State]],
    node: tuple[int, frozenset[int], State],
) -> None:
    first, done, state = node
    while first in done:
        done = done - {first}
        first += 1
    node = (first, done, state)
    if node not in visited:
        visited.add(node)
        stack.append(node)


def is_linearizable_by_force(operations: Sequence[Op]) -> bool:
    """Check linearizability by trying every order and every unknown outcome. Suitable for up to seven operations."""
    operations = relevant(operations)
    unknown = [i for i, op in enumerate(operations) if not op.is_certain]
    for fate in range(1 << len(unknown)):
        left_out = {index for bit, index in enumerate(unknown) if fate >> bit & 1}
        taken = [op for index, op in enumerate(operations) if index not in left_out]
        for order in permutations(taken):
            if _keeps_time(order) and _explains(order):
                return True
    return False


def _keeps_time(order: Sequence[Op]) -> bool:
    return not any(later.returned < earlier.invoked for i, earlier in enumerate(order) for later in order[i + 1 :])


def _explains(order: Sequence[Op]) -> bool:
    """Return whether this order explains every reply, allowing the lease to expire before any operation."""
    states = {FREE}
    for op in order:
        states |= {(term, "") for term, _ in states}
        states = {after for state in states if (after := step(state, op)) is not None}
        if not states:
            return False
    return True
