"""Checks that, after the faults stop, each requested lease is held again within its duration plus a given bound."""

from collections.abc import Iterable, Mapping

from support.checkers.belief import belief_intervals
from support.checkers.history import Event, Violation


def check_progress(history: Iterable[Event], healed_ms: float, wanted: Mapping[str, float], bound_ms: float) -> None:
    """Check that every requested lease was held soon enough after the faults.

    Args:
        history: The events of the run, at least until ``healed_ms`` + duration + ``bound_ms``.
        healed_ms: When the last fault stopped.
        wanted: The duration in milliseconds of each lease that candidates wait for.
        bound_ms: The time allowed in addition to the duration.

    Raises:
        Violation: A lease had no holder between the end of the faults and the deadline.
    """
    if not wanted:
        raise Violation("progress: nothing to check, because no lease is wanted")
    held = belief_intervals(history)
    for lease, duration_ms in wanted.items():
        latest_ms = healed_ms + duration_ms + bound_ms
        if not any(i.lease == lease and i.since_ms <= latest_ms and i.until_ms > healed_ms for i in held):
            raise Violation(f"progress: {lease} had no holder within {duration_ms + bound_ms:g} ms after the faults")
