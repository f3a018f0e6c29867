"""Requests and watches of one session, and how they survive a lost connection."""

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import (
    DeclaredSpecs,
    DeclareRequest,
    Failed,
    SpecsRequest,
    Transition,
    WatchRequest,
)

WATCH_BUFFER_MAX: Final = 4_096
"""Maximum number of unread transitions in a watch. On overflow, a ``resync`` replaces them."""
WATCH_NAMES_MAX: Final = 65_536
"""Leases of one watch whose last transition is remembered, so that a replay is recognised."""


def _errors(root: type[LeaderLeaseError]) -> Iterator[type[LeaderLeaseError]]:
    yield root
    for child in root.__subclasses__():
        yield from _errors(child)


def error_of(failed: Failed) -> LeaderLeaseError:
    """Return the error that a node's ``Failed`` stands for; an unknown code gives ``LeaderLeaseError``."""
    for kind in _errors(LeaderLeaseError):
        if kind.__dict__.get("code") == failed.code:
            return kind(failed.text)
    return LeaderLeaseError(failed.text)


class Request:
    """A request that one message answers.

    A declaration without ``after`` first reads the current generation, and then names it in every attempt. A late retry
    therefore cannot overwrite a newer declaration.

    Attributes:
        is_repeatable: It is sent again after a lost connection, because asking twice does no harm.
        is_kept: It is sent again until a majority has answered, even if the caller no longer waits.
        is_awaited: The caller waits for the answer.
        failures: How often no majority answered.
        owner: For data of the caller that drives the core.
    """

    __slots__ = ("failures", "is_awaited", "is_kept", "is_repeatable", "is_sent", "message", "next", "owner")

    def __init__(self, message: Any, is_repeatable: bool) -> None:
        self.next: DeclareRequest | None = None
        if isinstance(message, DeclareRequest) and message.after is None:
            self.next = message
            message = SpecsRequest(message.request, message.name, is_exact=True)
        self.message = message
        self.is_repeatable = is_repeatable
        self.is_kept = False
        self.is_awaited = True
        self.is_sent = False
        self.failures = 0
        self.owner: Any = None

    @property
    def id(self) -> int:
        """The number that its answer carries."""
        number: int = self.message.request
        return number

    def has_next(self, answer: Any) -> bool:
        """Handle the answer to the generation lookup. Return whether the declaration must now be sent."""
        if self.next is None or not isinstance(answer, DeclaredSpecs):
            return False
        # Nodes of earlier versions neither report nor compare generations.
        after = answer.generations[0] if answer.generations else None
        self.message = msgspec.structs.replace(self.next, after=after)
        self.next = None
        self.is_sent = False
        return True


class Watch:
    """A stream of transitions that survives a lost connection and reports every gap.

    Rule: a transition of an older term, and one that was already delivered, is dropped. Where the term jumps by more
    than one after the subscription was renewed, the transition comes as ``resync``.
    """

    __slots__ = ("_kinds", "_terms", "buffer", "error", "id", "is_exact", "is_resumed", "owner", "prefix", "since")

    def __init__(self, number: int, prefix: str, is_exact: bool, since: int) -> None:
        self.id = number
        self.prefix = prefix
        self.is_exact = is_exact
        self.since = since
        self.is_resumed = False
        self.buffer: list[Transition] = []
        self.error: LeaderLeaseError | None = None
        self.owner: Any = None
        self._terms: dict[str, int] = {}
        self._kinds: dict[str, set[str]] = {}

    def message(self) -> WatchRequest:
        """Return the message that subscribes, from the last known term on."""
        since = self._terms.get(self.prefix, self.since) if self.is_exact else self.since
        return WatchRequest(self.id, self.prefix, self.is_exact, since)

    def take(self, transition: Transition) -> bool:
        """Buffer a transition, unless it is known; return whether there is something new."""
        name = transition.name
        term = transition.term
        known = self._terms.get(name)
        if known is not None and term < known:
            return False
        kinds = self._kinds.get(name, set()) if term == known else set()
        # Skip the initial state if the same grant or release was already delivered.
        holding = {"acquired", "transferred", "state+"}
        ending = {"released", "expired", "revoked", "state-"}
        kind = transition.kind
        if kind == "state":
            kind = "state+" if transition.holder is not None else "state-"
            same = ending if transition.holder is None else holding | ending
            if kinds & same:
                return False
        elif kind != "resync" and kind in kinds:
            return False
        if self.is_resumed and known is not None and term > known + 1 and kind != "resync":
            transition = Transition(
                request=self.id, name=name, kind="resync", term=term, holder=transition.holder, at_ms=transition.at_ms
            )
        self._remember(name, term, kinds | {kind})
        if len(self.buffer) >= WATCH_BUFFER_MAX:
            self.buffer.clear()
            transition = Transition(
                request=self.id, name=name, kind="resync", term=term, holder=transition.holder, at_ms=transition.at_ms
            )
        self.buffer.append(transition)
        return True

    def _remember(self, name: str, term: int, kinds: set[str]) -> None:
        if name not in self._terms and len(self._terms) >= WATCH_NAMES_MAX:
            oldest = next(iter(self._terms))
            del self._terms[oldest], self._kinds[oldest]
        self._terms[name] = term
        self._kinds[name] = kinds
