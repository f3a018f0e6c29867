"""Parses the schedule and the zone of a job. It refuses what schedulers read in different ways, which loses runs."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timezone, tzinfo
from itertools import islice, pairwise
from typing import Final, NamedTuple

from leaderlease.base.bounds import PERIOD_MAX_S, PERIOD_MIN_S
from leaderlease.base.parsing.values import parse_text, refuse, shown
from leaderlease.client import arguments
from leaderlease.client.core.cron_times import readings
from leaderlease.client.core.ticks import Cron, Length, Schedule
from leaderlease.errors import ConfigError

HOUR_TICKS_MAX: Final = 60
EXPRESSION_CHARS_MAX: Final = 1_000
MACROS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * sun",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
FORMS: Final = "a cron expression such as '30 2 * * *', or a length from 1s to 28d"
FIELDS: Final = "five fields: minute, hour, day, month, weekday"
ZONES: Final = "such as Europe/Berlin or UTC"


class _Caller(NamedTuple):
    """Who asks for a schedule, with its words for the two arguments and for the zone that it needs."""

    field: str
    zone_field: str
    zone: str


_ONCE_PER: Final = _Caller("period", "timezone", "the scheduler's time zone")
"""A Python library calls at the ticks. It may be APScheduler, which reads some forms differently from cron."""
_RUN: Final = _Caller("--once-per", "--timezone", "the scheduler's time zone")
"""cron or a CronJob calls at the ticks."""
_OWN: Final = _Caller("schedule", "timezone", "a time zone")
"""LeaderLease starts the job itself."""


def parse_schedule(period: object, zone: object, *, is_command: bool = False) -> Schedule:
    """Return the schedule of a job that another scheduler calls.

    Args:
        is_command: Whether these are options of ``run``, and not arguments of ``once_per``.

    Raises:
        ConfigError: One of the two is invalid, or they do not fit together.
    """
    return _schedule(period, zone, _RUN if is_command else _ONCE_PER)


def parse_own_schedule(schedule: object, zone: object) -> Schedule:
    """Return the schedule of a job that LeaderLease starts itself, or raise ``ConfigError``."""
    return _schedule(schedule, zone, _OWN)


def _schedule(value: object, zone: object, caller: _Caller) -> Schedule:
    length_s = 0.0
    with suppress(ConfigError):
        length_s = arguments.seconds(value, caller.field)
    if PERIOD_MIN_S <= length_s <= PERIOD_MAX_S:
        if zone is not None:
            allowed = "omitted beside a length, which counts in UTC; for local time, use a cron expression"
            refuse(caller.zone_field, zone, allowed)
        return Length(length_s)
    if length_s or not isinstance(value, str) or not re.search(r"[@*]|\S\s+\S", value):
        is_name = caller is not _RUN and isinstance(value, str) and "/" in value
        refuse(caller.field, value, f"{FORMS}; it may be swapped with the name of the job" if is_name else FORMS)
    fields = _fields(parse_text(value, caller.field, EXPRESSION_CHARS_MAX, is_plain=False), caller)
    expression = " ".join(fields)
    if zone is not None:
        return Cron(expression, _zone(zone, caller))
    missing = f"{caller.zone_field} is missing: {shown(value)} needs {caller.zone}, {ZONES}"
    if set(fields[1:]) != {"*"}:
        raise ConfigError(missing)
    if caller is not _OWN and not _is_even(expression):
        raise ConfigError(f"{missing}, because its gaps differ, and some zones are not whole hours away from UTC")
    return Cron(expression, UTC)


def _is_even(hourly: str) -> bool:
    """Return whether all gaps are equal. Otherwise two calls in India can share a period in UTC, as with ``0,10``."""
    return len({after - before for before, after in pairwise(islice(readings(hourly, 0), HOUR_TICKS_MAX + 1))}) == 1


def _fields(text: str, caller: _Caller) -> list[str]:
    """Return the five fields of a cron expression, as cronsim reads them."""
    if "TZ=" in text.upper():
        refuse(caller.field, text, f"a cron expression without a zone; give that as {caller.zone_field}")
    if text.lstrip().startswith("@") and text.strip().lower() not in MACROS:
        refuse(caller.field, text, f"one of {', '.join(MACROS)}, or {FORMS}")
    words = MACROS.get(text.strip().lower(), text).lower().split()
    if allowed := _unmet_shape(words):
        refuse(caller.field, text, allowed)
    minute, hour, day, month, weekday = ("*" if word in ("?", "*/1") else word for word in words[-5:])
    if allowed := (
        (caller is _ONCE_PER and _unmet_for_libraries(day, month, weekday))
        or (len(words) == 6 and _unmet_with_seconds(day, weekday, may_be_quartz=words[3] == "?"))
        or _unmet_for_cron(day, weekday)
    ):
        refuse(caller.field, text, f"a cron expression {allowed}")
    weekday = re.sub(r"(?<!sun)-sun", "-7", weekday)  # APScheduler's week ends with Sunday, as in sat-sun.
    if problem := _problem(minute, hour, day, "*", weekday) or _problem("*", "*", "*", month, "*"):
        order = "; the first of six fields is the second" if len(words) == 6 else ""
        refuse(caller.field, text, f"a valid cron expression, such as '30 2 * * mon-fri' ({problem}{order})")
    if _problem(minute, hour, day, month, weekday):
        refuse(caller.field, text, "a cron expression that has a tick, but its month has no such day")
    return [minute, hour, day, month, weekday]


def _unmet_shape(words: list[str]) -> str:
    """Return what is allowed, unless these are five fields, or six that begin with the second 0, as in Spring."""
    if len(words) <= 5:
        return "" if len(words) == 5 else f"{FORMS}; an expression has {FIELDS}"
    # The six fields of AWS end with the year, so its ? stands where Spring has the hour or the month.
    if len(words) > 6 or "?" in (words[2], words[4]) or re.search(r"\d{4}", words[5]):
        return f"a cron expression without a year or anything else after its {FIELDS}"
    if not words[0].isdecimal():
        return f"a cron expression with {FIELDS}; for a gap of seconds, use a length such as 30s"
    if int(words[0]):
        return (
            f"a cron expression with {FIELDS}; ticks are whole minutes, so a field for the second must be a leading 0"
        )
    return ""


def _unmet_for_libraries(day: str, month: str, weekday: str) -> str:
    """Return what is allowed, if APScheduler or Celery would call on other days than cron."""
    if "*" not in (day, weekday):
        return "with * as its day or its weekday, because schedulers combine them differently"
    if re.search(r"[a-z][-/#]\d", f"{month} {weekday}"):
        return (
            "without a number after a name, because APScheduler ignores that number; write a list or a range, "
            "such as jan,jul or mon-fri"
        )
    if re.search(r"\d", weekday):
        return "with weekdays by name (mon to sun), because APScheduler counts from Monday"
    return ""


def _unmet_with_seconds(day: str, weekday: str, *, may_be_quartz: bool) -> str:
    """Return what is allowed, if Spring or Quartz, from which six fields come, mean other days than cron."""
    if "*" not in (day, weekday):
        return "of five fields, or with * as its day or its weekday: in cron one of them must match, and in Spring both"
    if "*/" in weekday or (may_be_quartz and re.search(r"(?<![#/])\d", weekday)):
        return "of five fields, or with weekdays by name (mon to sun), because Spring and Quartz count them differently"
    return ""


def _unmet_for_cron(day: str, weekday: str) -> str:
    """Return what is allowed, if Debian's cron and a CronJob would call on different days."""
    if "*" not in (day, weekday) and "*" in day + weekday:
        return (
            "with a range in place of *, as in 1-31/2, if it has both a day and a weekday; then one of them must "
            "match, but with */2 some versions of cron require both"
        )
    return ""


def _problem(*fields: str) -> str:
    from cronsim import CronSim, CronSimError

    try:
        CronSim(" ".join(fields), datetime.fromtimestamp(0, UTC))
    except CronSimError as error:
        return str(error).lower()
    return ""


def _zone(value: object, caller: _Caller) -> tzinfo:
    """Return the zone for a name or an object. One of pytz is looked up by name, because it computes differently."""
    from zoneinfo import ZoneInfo, available_timezones

    if isinstance(value, ZoneInfo):
        return value
    if isinstance(value, tzinfo) and (offset := value.utcoffset(None)) is not None:
        return timezone(offset)
    if isinstance(value, str | tzinfo):
        name = str(value).strip()
        with suppress(KeyError, ValueError, OSError):
            return ZoneInfo(name)
        for known in available_timezones():
            if known.lower() == name.lower():
                return ZoneInfo(known)
    refuse(caller.zone_field, value, f"the name of {caller.zone}, {ZONES}")
