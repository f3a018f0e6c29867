"""Builds the status condition and Events that report failed writes. Performs no I/O."""

import zlib
from collections.abc import Iterable, Iterator
from typing import Final

from leaderlease.controller.actions import Delete, PatchStatus, Post
from leaderlease.controller.attempts import DECLARATION, READ, Failure
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, EVENT, POD, SERVICE, Json

QUOTES_MAX: Final = 20
QUOTE_CHARS_MAX: Final = 1_000
"""Limits that keep the condition's message within its maximum of 32,768 characters."""


def stops_traffic(failure: Failure) -> bool:
    """Return whether a failed read or write may prevent traffic from reaching the leader pod."""
    verb = failure.target.verb
    kind = failure.target.kind
    return (verb, kind) == (READ, POD.name) or (kind in (SERVICE.name, ENDPOINT_SLICE.name) and verb != Delete.__name__)


def failed_condition(failures: Iterable[Failure]) -> Condition | None:
    """Return the ``WriteFailed`` condition, or None if there are no failures.

    Failures that affect traffic are listed first, and the first failure determines the condition's reason. For failed
    Event writes, only the oldest failure in each namespace is included, so that new Events do not cause status changes.
    """
    failures = list(failures)
    events = {one.target.namespace: one for one in reversed(failures) if one.target.kind == EVENT.name}
    others = [one for one in failures if one.target.kind != EVENT.name]
    quoted = sorted(others, key=lambda one: (not stops_traffic(one), _describe_failure(one)))
    quoted += sorted(events.values(), key=_describe_failure)
    if not quoted:
        return None
    quotes = [_describe_failure(one) for one in quoted[:QUOTES_MAX]]
    if len(quoted) > QUOTES_MAX:
        quotes.append(f"and {len(quoted) - QUOTES_MAX} more, which are in the operator's log")
    return Condition(ConditionType.WRITE_FAILED, TRUE, quoted[0].reason, "; ".join(quotes))


def failed_event(body: Json, note: str, key: str, now: str) -> Post:
    """Return an action that posts a ``WriteFailed`` warning Event about the object ``body``."""
    # Derive the Event's name from the object's version, so that a retry uses the same name.
    key = f"{body['metadata'].get('resourceVersion', '0')}.{key}"
    return Post(event(body, reason="WriteFailed", action="Write", note=note, key=key, now=now, kind="Warning"))


def refused_status_events(body: Json, failures: Iterable[Failure], now: str) -> Iterator[Post]:
    """Yield an Event for a failed status update, since the status itself cannot report it."""
    for failure in failures:
        if failure.target.verb == PatchStatus.__name__:
            key = f"{zlib.crc32(failure.reason.encode()):08x}.status"
            yield failed_event(body, f"the status is out of date: {failure.message}", key=key, now=now)


def _describe_failure(failure: Failure) -> str:
    target = failure.target
    name = target.name if target.kind == DECLARATION or not target.namespace else f"{target.namespace}/{target.name}"
    part = "status of " if target.verb == PatchStatus.__name__ else ""
    return f"{part}{target.kind} {name}: {failure.message}"[:QUOTE_CHARS_MAX]
