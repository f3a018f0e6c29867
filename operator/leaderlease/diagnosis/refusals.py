"""Turns the latest refusal of a Lease endpoint into a cause.

An endpoint keeps a refusal until it accepts a write, and a standby does not write. So a refusal can outlast its cause,
and counts only if the other facts do not show that the cause is gone.
"""

import re
from typing import Final

from msgspec.structs import replace

from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import Facts, PodFacts, RefusalReport
from leaderlease.parsing.endpoint import Code
from leaderlease.wire.reasons import NOT_DECLARED
from leaderlease.wire.session import EndpointRefusal, Spec

ORDINARY: Final = frozenset(
    {Code.HELD_ELSEWHERE, Code.BUSY, Code.OTHER_CLAIMANT, Code.NO_HOLDER, Code.OUTDATED_VERSION, Code.ALREADY_EXISTS}
)
"""The refusals of a healthy election."""
SHOWN_BY_FRESHER_FACTS: Final = frozenset({Code.NO_MAJORITY, Code.NOT_OPEN, Code.OPEN_FOR_OTHER_LEASE})
"""The endpoint's ``reason`` and the declaration show whether these still apply."""
ABOUT_THE_DECLARATION: Final = frozenset({Code.NODE_REFUSED, Code.PERMANENT_LOCK, Code.DURATION_TOO_SHORT})

_UNSUPPORTED: Final = "Check that the program's elector is supported, as `leaderlease help lease-endpoint` says"
ADVICE: Final = {
    Code.INVALID_DURATION: "Correct the lease duration in the program's own settings",
    Code.INVALID_IDENTITY: "Correct the identity in the program's own settings",
    Code.FOREIGN_ORIGIN: "Let the program connect to 127.0.0.1 directly, without a proxy or another host name",
    Code.UNKNOWN_PATH: "Turn pass-through on, or give the program this configuration only for its election",
    Code.MALFORMED: _UNSUPPORTED,
    Code.DRY_RUN: _UNSUPPORTED,
    Code.METHOD_NOT_ALLOWED: _UNSUPPORTED,
    Code.TOO_LARGE: _UNSUPPORTED,
    Code.UNSUPPORTED_MEDIA_TYPE: _UNSUPPORTED,
    Code.INTERNAL_ERROR: "Report this as a bug of LeaderLease, with the traceback in the endpoint's log",
}
"""What to do about each refusal that only the endpoint knows of."""
ADVICE_FOR_NEW_CODES: Final = "Do what this message says"
"""For the endpoint of a later release."""

_LEAST_DURATION: Final = re.compile(r"to at least (\d{1,9})s")
_MODE: Final = re.compile(r"\S+ is (Paused|ObserveOnly): ")


def refusal_cause(facts: Facts, pod: PodFacts, refusal: RefusalReport) -> Cause | None:
    """Return what a refusal says about a pod, or None if it is no obstacle, or no longer one."""
    if refusal.code in ORDINARY | SHOWN_BY_FRESHER_FACTS:
        return None
    if refusal.code == Code.NODE_REFUSED:
        return _node_refusal(facts, pod, refusal.message)
    if refusal.code in ABOUT_THE_DECLARATION:
        return _wrong_duration(facts, refusal.message)
    advice = _advice(refusal.code)
    message = f"has a program whose request the endpoint refused ({refusal.code}): {refusal.message}"
    return Cause(causes.REQUEST_REFUSED, message, f"{advice}. To see the log", commands.sidecar_log(facts, pod.name))


def relayed_cause(facts: Facts, refusal: EndpointRefusal, *, is_managed: bool) -> Cause | None:
    """Return what an endpoint's report to a node says, or None if that no longer applies.

    Args:
        is_managed: Whether a LeaderLease declares the lease. Otherwise, the advice needs no Kubernetes.
    """
    if refusal.code in (Code.NOT_OPEN, Code.OPEN_FOR_OTHER_LEASE):
        return _not_open(facts, refusal.serve_as, is_managed=is_managed)
    if refusal.other_lease:
        message = f"has a program that uses the Lease {refusal.other_lease} instead of {refusal.serve_as}"
        advice = (
            "Create a LeaderLease that replaces the program's Lease, and name both in the pod template"
            if is_managed
            else f"Start the endpoint with --serve-as {refusal.other_lease}, or correct the program's settings"
        )
        return Cause(causes.OTHER_LEASE, f"{message}, so it cannot lead", advice)
    pod = PodFacts(name=refusal.identity, uid=refusal.pod_uid)
    cause = refusal_cause(facts, pod, RefusalReport(refusal.code, refusal.message))
    if cause is None or is_managed:
        return cause
    if cause.reason == causes.DURATION_UNFIT and (found := _LEAST_DURATION.search(refusal.message)):
        spec = replace(facts.spec or Spec(None), duration_ms=int(found[1]) * 1_000)
        advice = "Shorten the program's own lease duration, or else declare a duration that fits"
        if refusal.code == Code.PERMANENT_LOCK:
            advice = "Declare a duration that fits"
        return Cause(cause.reason, cause.message, advice, commands.declare(facts, spec))
    return Cause(cause.reason, cause.message, _advice(refusal.code))


def _not_open(facts: Facts, serve_as: str, *, is_managed: bool) -> Cause | None:
    if facts.replaces == serve_as:
        return None  # The lease is open now, or its LeaderLease says why it is not.
    describe = commands.kubectl(facts, "describe", "leaderlease", facts.short_name) if is_managed else ""
    if facts.replaces:
        message = f"has an endpoint for the Lease {serve_as}, but {facts.name} replaces {facts.replaces}"
        advice = "Find out which Lease the program uses, and correct the endpoint's annotation or --serve-as"
        return Cause(causes.REPLACES_MISMATCH, message, advice, describe)
    message = f"has an endpoint that refuses its program (NotOpen) until the operator has sealed the Lease {serve_as}"
    advice = (
        "Check spec.replaces, and read the condition Sealed"
        if is_managed
        else "Outside Kubernetes, start the endpoint without --sealed; otherwise create the LeaderLease"
    )
    return Cause(causes.NOT_SEALED, message, advice, describe)


def _advice(code: str) -> str:
    return next((text for known, text in ADVICE.items() if known == code), ADVICE_FOR_NEW_CODES)


def _node_refusal(facts: Facts, pod: PodFacts, message: str) -> Cause | None:
    spec = facts.spec
    if NOT_DECLARED in message or _MODE.match(message):
        return None
    if spec is not None and spec.pods is not None and pod.uid in spec.pods and "podSelector" in message:
        return None  # The pod had asked before the operator admitted it.
    edit = commands.kubectl(facts, "edit", "leaderlease", facts.short_name)
    return Cause(causes.NOT_ADMITTED, f"was refused: {message}", "Correct the candidates of the lease", edit)


def _wrong_duration(facts: Facts, message: str) -> Cause | None:
    text = f"cannot use this lease: {message}"
    if not (found := _LEAST_DURATION.search(message)):
        edit = commands.kubectl(facts, "edit", "leaderlease", facts.short_name)
        return Cause(causes.DURATION_UNFIT, text, "Correct leaseDuration", edit)
    spec = facts.spec
    if spec is not None and (spec.duration_ms or 0) >= int(found[1]) * 1_000:
        return None
    advice = "Shorten the program's own lease duration, or else set leaseDuration"
    return Cause(causes.DURATION_UNFIT, text, advice, commands.patch(facts, leaseDuration=f"{found[1]}s"))
