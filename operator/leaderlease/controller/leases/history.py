"""The part of a status about terms (holder, term, transitions, history), and the Events about them.

Rule 1: existing entries of the history win over repeated reports, so nothing is rewritten.
Rule 2: the history identifies a grant by a digest of its nonce. Another grant of a known term comes from a recreated
        quorum, and the history of the previous one is dropped.
"""

import hashlib
from collections.abc import Iterator
from typing import Final

from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.resource import Json, Pod
from leaderlease.controller.kube.timestamps import timestamp
from leaderlease.controller.link.quorum_view import TERMS_MAX, LeaseHistory, Term
from leaderlease.paxos.membership import ERA_BITS

GRANT_CHARS: Final = 16
"""Hex digits kept of a grant's digest: 64 of 256 bits, too few to recover the 128-bit nonce."""
GRANT_NAME_CHARS: Final = 8
"""How many of these digits are in the name of an Event."""
INFERRED_MAX: Final = 1_000_000
"""The most unobserved grants that one update of a status counts."""
INT32_MAX: Final = 2**31 - 1


def holder_of(history: LeaseHistory, pod: Pod | None, old: Json) -> Json | None:
    """Return ``status.holder``; None while nobody holds the lease.

    Args:
        history: The terms that the quorum reports.
        pod: The holder's pod, if it is known.
        old: The present ``status.holder``, or empty. It supplies the node name of a deleted pod.
    """
    holder = history.holder
    if holder is None:
        return None
    found: Json = {"identity": holder.name}
    uid = holder.pod_uid or (pod.uid if pod is not None else "")
    if uid:
        found |= {"podName": pod.name if pod is not None else holder.name, "podUID": uid}
        node = pod.node if pod is not None else old.get("nodeName") if old.get("podUID") == uid else ""
        if node:
            found["nodeName"] = node
    return found


def latest_term(history: LeaseHistory, status: Json) -> int:
    """Return ``status.term``. A compaction, a new era and a recreated quorum forget the term; the status keeps it."""
    return history.term or int(status.get("term", 0))


def transitions(history: LeaseHistory, status: Json, floor: int) -> int:
    """Count the grants since the object was created. Unobserved grants are inferred from the term.

    Terms jump to the start of a new era, and to the ``floor`` of a compaction. The terms in between do not count.
    """
    before, counted = status.get("term"), int(status.get("transitions", 0))
    if before is None:
        return int(history.holder is not None)
    if is_recreated(history, status.get("history") or []):
        before = 0
    if history.term < before:
        # A lower term comes from a recreated quorum, which may not have granted the lease yet.
        return counted + int(history.holder is not None)
    era_start = history.term >> ERA_BITS << ERA_BITS
    inferred = history.term - max(before, era_start, floor if floor < history.term else 0)
    if inferred > INFERRED_MAX:
        # The term has jumped to a floor that is not known yet, or that a later compaction has replaced.
        return counted + sum(term.term > before for term in history.terms)
    return counted + int(inferred)


def mirrored_transitions(history: LeaseHistory, status: Json, floor: int) -> int:
    """Return ``leaseTransitions`` of the mirror Lease. Earlier versions may have stored a count that does not fit."""
    return min(transitions(history, status, floor), INT32_MAX)


def grant_of(term: Term) -> str:
    """Return the identity of this grant: a digest of the holder's nonce; empty if that is unknown."""
    if term.holder is None:
        return ""
    return hashlib.sha256(f"leaderlease grant {term.holder.nonce}".encode()).hexdigest()[:GRANT_CHARS]


def is_recreated(history: LeaseHistory, old: list[Json]) -> bool:
    """Return whether the stored history comes from a quorum that has since been recreated (rule 2)."""
    known = {entry["term"]: entry.get("grant", "") for entry in old}
    return any(known.get(term.term) and known[term.term] != grant_of(term) for term in history.terms if term.holder)


def merged(history: LeaseHistory, old: list[Json]) -> list[Json]:
    """Return ``status.history`` (rules 1 and 2).

    Args:
        history: The terms that the quorum reports.
        old: The present history, newest first.
    """
    entries = {entry["term"]: dict(entry) for entry in (old if not is_recreated(history, old) else ())}
    told = {term.term for term in history.terms}
    for term in history.terms:
        if term.holder is not None or term.term in entries:
            entries[term.term] = _build_entry(term, entries.get(term.term, {}))
    for number, entry in entries.items():
        if number not in told and not entry.get("reason") and number != history.term:
            entry["reason"] = "Unknown"
    return [entries[number] for number in sorted(entries, reverse=True)][:TERMS_MAX]


def _build_entry(term: Term, old: Json) -> Json:
    entry: Json = {"term": term.term}
    if grant := old.get("grant") or grant_of(term):
        entry["grant"] = grant
    if holder := old.get("holder") or (term.holder.name if term.holder is not None else ""):
        entry["holder"] = holder
    if acquired := old.get("acquireTime") or (timestamp(term.acquired_ms) if term.acquired_ms else ""):
        entry["acquireTime"] = acquired
    if term.reason:
        known = old.get("reason", "")
        if known not in ("", "Unknown"):
            entry |= {key: old[key] for key in ("endTime", "reason") if key in old}
        else:
            if term.ended_ms:
                entry["endTime"] = timestamp(term.ended_ms)
            elif "endTime" in old:
                entry["endTime"] = old["endTime"]
            entry["reason"] = term.reason
    return entry


def events(body: Json, history: list[Json], pods: dict[str, Pod], now: str) -> Iterator[Json]:
    """Yield one Event for every change between the present status and the next history, oldest first.

    A name is made of lease, term, grant and reason, so the same change never gets a second Event. For an object without
    a status, only the current holder is reported. After a quorum was recreated, everything is.
    """
    status = body.get("status") or {}
    seen_term, old = status.get("term"), status.get("history") or []
    if seen_term is not None and old:
        seen_term = min(seen_term, max(entry["term"] for entry in old))  # somebody may have raised it
    grants = {entry["term"]: entry.get("grant") for entry in history}
    if any(entry.get("grant") and grants.get(entry["term"], entry["grant"]) != entry["grant"] for entry in old):
        seen_term, old = 0, []
    ended = {entry["term"] for entry in old if entry.get("reason")}
    for entry in reversed(history):
        term = entry["term"]
        if seen_term is None and entry.get("reason"):
            continue
        if seen_term is None or term > seen_term:
            note = f"{entry.get('holder', 'somebody')} is the leader, term {term}"
            pod = pods.get(entry.get("holder", ""))
            key = f"{_event_key(entry)}.elected"
            yield event(body, reason="LeaderElected", action="Elect", note=note, key=key, now=now, pod=pod)
        if entry.get("reason") and term not in ended and seen_term is not None and term >= seen_term:
            yield _build_end_event(body, entry, pods, now)


def _event_key(entry: Json) -> str:
    return ".".join(filter(None, (str(entry["term"]), entry.get("grant", "")[:GRANT_NAME_CHARS])))


def _build_end_event(body: Json, entry: Json, pods: dict[str, Pod], now: str) -> Json:
    holder, term, reason = entry.get("holder", "somebody"), entry["term"], entry["reason"]
    pod, key = pods.get(holder), f"{_event_key(entry)}.ended"
    if reason in ("Released", "Transferred"):
        verb = "released" if reason == "Released" else "handed over"
        note = f"{holder} {verb} term {term}"
        return event(body, reason="LeaderStepDown", action="StepDown", note=note, key=key, now=now, pod=pod)
    how = {"Expired": "it was not renewed", "Revoked": "it was revoked"}.get(reason, "the reason is unknown")
    note = f"{holder} lost term {term}: {how}"
    return event(body, reason="LeaderLost", action="Lose", note=note, key=key, now=now, pod=pod, kind="Warning")
