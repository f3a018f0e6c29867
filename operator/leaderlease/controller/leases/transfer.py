"""Decides the answer to the LeaderLease annotation that asks for a handover. Performs no I/O.

A team that may edit its LeaderLease needs no access to the nodes for this. A request is tried at most once, and soon:

- The operator removes the request *before* it asks the nodes, and only from the version that it has read. So no other
  replica tries it again, and a request that has replaced it is not lost.
- The same write records the request in a second annotation. Another request for that term is refused until somebody
  removes the record, which a GitOps tool that puts the request back does not do. An Event would expire too soon.
- A request that has waited, as for an operator that was down, is refused. Its age comes from ``managedFields``, because
  a new replica cannot know since when it exists.
- The status must already show the term. That refuses a request which is created or restored with its LeaderLease.
"""

from enum import StrEnum
from typing import Final

import msgspec

from leaderlease.base.bounds import WIRE_INTEGER_MAX
from leaderlease.base.parsing.values import TEXT_CHARS_MAX, parse_digits, parse_text, shown
from leaderlease.controller.actions import Merge, Post
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.resource import GROUP, LEADER_LEASE, Json
from leaderlease.controller.kube.timestamps import milliseconds
from leaderlease.controller.leases.observed import Observed
from leaderlease.errors import ConfigError

ANNOTATION_TRANSFER: Final = f"{GROUP}/transfer"
"""The request, as ``TERM [POD]``. The Event that answers a valid one has the same annotation."""
ANNOTATION_TRIED: Final = f"{GROUP}/transfer-tried"
"""The latest valid request that was answered or withdrawn."""
AGE_MAX_S: Final = 30
"""The age from which a request is refused. It includes the difference to the clock of the API server."""
ASK_TIMEOUT_S: Final = 8.0
"""How long the operator waits for the nodes."""
FORM: Final = f"TERM or TERM POD: the current status.term, and a name of at most {TEXT_CHARS_MAX} characters"


class Outcome(StrEnum):
    """The reason of the Event that answers a request."""

    REQUESTED = "TransferRequested"
    INVALID = "TransferInvalid"
    REFUSED = "TransferRefused"
    NO_SUCCESSOR = "TransferNoSuccessor"
    FAILED = "TransferFailed"


class Request(msgspec.Struct, frozen=True):
    """A valid request. If ``successor`` is empty, any candidate may take over."""

    term: int
    successor: str = ""

    def __str__(self) -> str:
        return f"{self.term} {self.successor}".strip()


class Answer(msgspec.Struct, frozen=True):
    """What became of a request."""

    outcome: Outcome
    note: str


def annotation(body: Json, name: str = ANNOTATION_TRANSFER) -> str | None:
    """Return an annotation of an object, or None if it is absent."""
    found: str | None = (body["metadata"].get("annotations") or {}).get(name)
    return found


def parse_request(text: str | None) -> Request | None:
    """Return the request in the value of an annotation, or None if it is absent or invalid."""
    words = (text or "").split(maxsplit=2)
    if len(words) not in (1, 2):
        return None
    try:
        term = parse_digits(words[0], "term", WIRE_INTEGER_MAX, least=1)
        return Request(term, parse_text("".join(words[1:]), "pod"))
    except ConfigError:
        return None


def requested_ms(body: Json) -> int | None:
    """Return when the API server stored the request, or None if ``managedFields`` does not say."""
    times = (
        milliseconds(entry.get("time"))
        for entry in body["metadata"].get("managedFields") or ()
        if f"f:{ANNOTATION_TRANSFER}" in entry.get("fieldsV1", {}).get("f:metadata", {}).get("f:annotations", {})
    )
    return min(filter(None, times), default=None)


def is_early(seen: Observed) -> bool:
    """Return whether a request must wait for the next pass: the operator is still reading the quorum, or declaring."""
    view = seen.quorum
    is_unread = view is not None and (view.is_available or view == QuorumView())
    return seen.must_declare or (is_unread and not seen.is_quorum_available)


def decide(seen: Observed, written_ms: int | None) -> Request | Answer:
    """Return what to ask the nodes for, or the refusal. ``written_ms`` is the result of ``requested_ms``."""
    request = parse_request(annotation(seen.body))
    if request is None:
        return Answer(Outcome.INVALID, f"must be {FORM}")
    if obstacle := _obstacle(seen):
        return Answer(Outcome.REFUSED, obstacle)
    if not seen.is_quorum_available:
        return Answer(Outcome.FAILED, f"needs a majority of quorum {seen.spec.quorum!r}; ask again when it answers")
    if objection := _objection(seen, request, written_ms):
        return Answer(Outcome.REFUSED, objection)
    if seen.history.holder is not None and seen.history.holder.name == request.successor:
        return Answer(Outcome.INVALID, f"must name a waiting candidate, but {request.successor} holds the lease")
    return request


def _obstacle(seen: Observed) -> str:
    """Return why this lease allows no transfer, or an empty string."""
    if seen.spec.is_set:
        return "is allowed only for a single lease, but the spec has keys or shards"
    if seen.spec.replaces:
        return "is not allowed with spec.replaces, because a Lease endpoint ignores it; stop the holder's pod instead"
    if seen.spec.mode != "Active":
        return f"needs spec.mode Active, because {seen.spec.mode} admits no new holder"
    if seen.other_cluster:
        return f"is allowed only for a lease of this Kubernetes cluster, but {seen.other_cluster} has declared it"
    if seen.is_quorum_available and seen.declared != seen.wanted:
        return "is allowed only after the quorum has stored the spec of this LeaderLease; see the condition Ready"
    return ""


def _objection(seen: Observed, request: Request, written_ms: int | None) -> str:
    """Return why a request comes at the wrong time, or an empty string."""
    if seen.history.holder is None:
        return "needs a holder, but the lease is not held"
    if request.term != seen.history.term:
        return f"must name the current term, which is {seen.history.term}"
    if request.term != seen.status.current_term:
        return "must name a term that the status already shows; ask again"
    tried = parse_request(annotation(seen.body, ANNOTATION_TRIED))
    if tried is not None and tried.term == request.term:
        return f"is tried only once for each term; to ask again, also remove the annotation {ANNOTATION_TRIED}"
    if written_ms is None or (milliseconds(seen.now) or 0) - written_ms >= AGE_MAX_S * 1_000:
        return f"must reach the operator within {AGE_MAX_S} s of its time in metadata.managedFields; ask again"
    return ""


def removal(body: Json) -> Merge:
    """Return the write that removes and records the request of this version of a LeaderLease."""
    metadata = body["metadata"]
    request = parse_request(annotation(body))
    annotations = {ANNOTATION_TRANSFER: None, **({ANNOTATION_TRIED: str(request)} if request else {})}
    patch = {"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": annotations}}
    return Merge(LEADER_LEASE, namespace=metadata["namespace"], name=metadata["name"], body=patch)


def report(body: Json, answer: Answer, now: str) -> Post:
    """Return the Event that answers the request of this version of a LeaderLease."""
    text = annotation(body)
    version = body["metadata"]["resourceVersion"]
    posted = event(
        body,
        reason=answer.outcome.value,
        action="Transfer",
        note=f"{ANNOTATION_TRANSFER} {shown(text)}: {answer.note}",
        key=f"{version}.transfer",
        now=now,
        kind="Normal" if answer.outcome is Outcome.REQUESTED else "Warning",
    )
    # With these two, a program tells the answer to its own request from the others.
    posted["regarding"]["resourceVersion"] = version
    if request := parse_request(text):
        posted["metadata"]["annotations"] = {ANNOTATION_TRANSFER: str(request)}
    return Post(posted)
