"""Shared parts of the model checker: constants, rules that can be disabled, and value interning.

Time passes in steps. A state stores the remaining time of timers and the age of messages, never a clock reading, so
states repeat and the search terminates.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from msgspec import Struct

from leaderlease.paxos.majority import quorum_of

KEY: Final = "l/shop/billing"
EPOCH: Final = 1
MEMBERS: Final = ("m0", "m1", "m2")
QUORUM: Final = quorum_of(MEMBERS)
STEP_MS: Final = 1_000
DURATION: Final = 2
"""Steps for which a grant lasts."""

_left_out: set[str] = set()
_known: dict[Any, Any] = {}
_results: list[dict[Any, Any]] = []


def rule(name: str) -> bool:
    """Return whether a rule is enabled."""
    return name not in _left_out


@contextmanager
def without(*names: str) -> Iterator[None]:
    """Disable rules temporarily. Cached results are cleared on entry and exit."""
    _left_out.update(names)
    forget()
    try:
        yield
    finally:
        _left_out.difference_update(names)
        forget()


def forget() -> None:
    """Free the memory of earlier searches."""
    for results in (_known, *_results):
        results.clear()


def one(value: Any) -> Any:
    """Intern a value: return the canonical object that equals it."""
    return _known.setdefault((type(value), value), value)


def remembered(function: Callable[..., tuple[Any, ...]]) -> Callable[..., tuple[Any, ...]]:
    """Memoize a pure function by the identity of its arguments, and intern each part of its result with ``one``."""
    results: dict[Any, Any] = {}
    _results.append(results)

    def call(*args: Any) -> tuple[Any, ...]:
        key = tuple(map(id, args))
        if (found := results.get(key)) is None:
            # Keep the arguments alive so that their ids are not reused.
            found = results[key] = (tuple(map(one, function(*args))), args)
        return found[0]  # type: ignore[no-any-return]

    return call


class Said(Struct, frozen=True):
    """A message between a client and a node.

    Attributes:
        kind: Clients send ask, keepalive, cancel, release, drop and closed. Nodes send granted, kept alive, asks, lost,
            refused and done.
        nonce: Identifies the request or lease. In "kept alive", the lease that the renewal round included (S1).
        request: The request number.
        term: In "ask", the term that the client holds, or 0.
        age: The time steps since the client sent this message, or the message from which the node counts validity.
        is_holder: In "release", whether the holder sent it after stopping its work.
        is_renewed: In "kept alive", whether a majority acknowledged the renewal.
    """

    kind: str
    nonce: str = ""
    request: int = 0
    term: int = 0
    age: int = 0
    is_holder: bool = True
    is_renewed: bool = True
