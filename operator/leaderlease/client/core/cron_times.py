"""The ticks of a cron expression in a time zone, also when its clocks change.

cronsim finds the *readings* of the clock that match. They are counted here in seconds, as if they were in UTC. Its own
rules for zones are not used: they depend on how an expression is spelled, and lose ticks at a change by half an hour.
"""

from bisect import bisect_left
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from itertools import islice, takewhile
from typing import Final

CHANGE_MAX_S: Final = 86_400
"""No zone has moved its clocks by more."""
NEAR_S: Final = 6 * 3_600
FIXED_MAX: Final = 2
"""A job has fixed times if at most this many are within ``NEAR_S`` of a change. With more, it has a pace."""
ANSWERS_MAX: Final = 1_024
"""The size of each cache. Jobs with the same expression ask for the same seconds."""


@lru_cache(maxsize=ANSWERS_MAX)
def ticks_around(expression: str, zone: tzinfo, now_s: int) -> tuple[int, int]:
    """Return the latest tick of a valid expression that is not after this Unix time, and the next one."""
    # Near a change, an earlier tick can have a later reading, and the reverse.
    readings_s = [now_s + _offset_s(zone, now_s + away_s) for away_s in (-CHANGE_MAX_S, 0, CHANGE_MAX_S)]
    earlier = (_ticks(expression, zone, one_s) for one_s in readings(expression, max(readings_s), is_reverse=True))
    later = (_ticks(expression, zone, one_s) for one_s in readings(expression, min(readings_s)))
    return (
        next(tick_s for ticks in earlier for tick_s in reversed(ticks) if tick_s <= now_s),
        next(tick_s for ticks in later for tick_s in ticks if tick_s > now_s),
    )


def readings(expression: str, first_s: int, *, is_reverse: bool = False) -> Iterator[int]:
    """Return the readings that match a valid expression, beginning at ``first_s``."""
    from cronsim import CronSim  # Most programs have no such job.

    outside = datetime.fromtimestamp(first_s + 1 if is_reverse else first_s - 1, UTC)
    return (int(reading.timestamp()) for reading in CronSim(expression, outside, reverse=is_reverse))


def _ticks(expression: str, zone: tzinfo, reading_s: int) -> tuple[int, ...]:
    """Return the tick of a reading. If a change skips or repeats it, return the ticks of all such readings."""
    local = datetime.fromtimestamp(reading_s, UTC).replace(tzinfo=zone)
    old_s, new_s = _utc_offset_s(local), _utc_offset_s(local.replace(fold=1))
    if old_s == new_s:
        return (reading_s - old_s,)
    span = range(reading_s - max(old_s, new_s), reading_s - min(old_s, new_s) + 1)
    change_s = span[bisect_left(span, True, key=lambda time_s: _offset_s(zone, time_s) == new_s)]
    return _ticks_of_change(expression, change_s, old_s=old_s, new_s=new_s)


@lru_cache(maxsize=ANSWERS_MAX)
def _ticks_of_change(expression: str, change_s: int, *, old_s: int, new_s: int) -> tuple[int, ...]:
    """Return, in order, the ticks of the readings that are skipped or repeated when the offset from UTC changes."""
    first_s, end_s = sorted((change_s + old_s, change_s + new_s))
    inside = list(takewhile(lambda reading_s: reading_s < end_s, readings(expression, first_s)))
    near = takewhile(lambda reading_s: reading_s < end_s + NEAR_S, readings(expression, first_s - NEAR_S))
    has_pace = len(list(islice(near, FIXED_MAX + 1))) > FIXED_MAX
    ticks = [reading_s - old_s for reading_s in inside]
    if new_s < old_s:
        again = [reading_s - new_s for reading_s in inside] if has_pace else []
        return (*ticks, *again)
    if has_pace:  # The old clock keeps the pace until the new one has a tick.
        resumed_s = next(readings(expression, end_s)) - new_s
        ticks = [tick_s for tick_s in ticks if tick_s < resumed_s]
    # cron makes up a skipped time at once, and APScheduler by the old clock. The period must contain both calls.
    return (change_s, *ticks[1:]) if ticks else ()


def _offset_s(zone: tzinfo, time_s: int) -> int:
    return _utc_offset_s(datetime.fromtimestamp(time_s, zone))


def _utc_offset_s(local: datetime) -> int:
    return int((local.utcoffset() or timedelta()).total_seconds())
