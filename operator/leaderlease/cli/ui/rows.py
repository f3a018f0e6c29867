"""Turns what a node says about a lease into a row of the table. Performs no I/O."""

from msgspec.structs import replace

from leaderlease.cli.ui.table import JobCounts, Row, SetRow
from leaderlease.diagnosis.terms import last_renewal
from leaderlease.wire.session import LeaseInfo, Transition
from leaderlease.wire.session.queries import LastHeld
from leaderlease.wire.spec import Spec


def leader_of(info: LeaseInfo | Transition) -> str:
    """Return the holder's name, unless its time has run out. The nodes keep it until the lock delay has passed."""
    has_expired = isinstance(info, LeaseInfo) and info.is_in_lock_delay
    return "" if info.holder is None or has_expired else info.holder.name


def progress(info: LeaseInfo | Transition) -> tuple[int, bool]:
    """Return a key that grows when a term begins and when it ends."""
    return info.term, not leader_of(info)


def is_news(info: LeaseInfo | None, known: Row) -> bool:
    """Return whether a node without a majority knows more about a lease than a row from before the outage."""
    return info is not None and (info.last_held is not None or info.term > known.term)


def changed(known: Row, change: Transition) -> Row:
    """Return a row after an event of the watch."""
    holder = leader_of(change)
    since_ms = last_renewal(change) or (change.at_ms if change.is_on_time else 0)
    waiting = tuple(name for name in known.waiting if name != holder)
    row = replace(known, holder=holder, term=change.term, since_ms=since_ms, waiting=waiting)
    return replace(row, is_in_lock_delay=False, is_disconnected=False, seen_ms=0)


def seen_ms(last: LastHeld | None, now_ms: int) -> int | None:
    """Return the value of ``Row.seen_ms``."""
    if last is None:
        return 0
    return None if last.age_ms is None else now_ms - last.age_ms


def listed(name: str, info: LeaseInfo | None, known: Row | None, *, now_ms: int) -> Row:
    """Return the row for an item of a list, with what only the earlier row knows."""
    waiting = known.waiting if known is not None else ()
    if info is None:
        return Row(name, waiting=waiting)
    holder = leader_of(info)
    since_ms = info.acquired_at_ms if holder else last_renewal(info, now_ms=now_ms) or 0
    if known is not None and (known.term, known.holder) == (info.term, holder):
        since_ms = known.since_ms or since_ms
    return Row(
        name,
        holder=holder,
        term=info.term,
        since_ms=since_ms,
        is_in_lock_delay=info.is_in_lock_delay,
        waiting=waiting,
        is_disconnected=info.is_connected is False,
        seen_ms=seen_ms(info.last_held, now_ms),
    )


def with_settings(
    row: Row, info: LeaseInfo | None, spec: Spec | None, parts: SetRow | None, jobs: JobCounts | None
) -> Row:
    """Add the mode, the parts of a set, the jobs, and the duration of the current grant or else of the declaration."""
    source = (info or spec) if row.holder else (spec or info)
    return replace(
        row,
        duration_ms=source.duration_ms if source is not None else row.duration_ms,
        mode=spec.mode if spec is not None and spec.mode != "Active" else "",
        parts=parts,
        jobs=jobs,
    )
