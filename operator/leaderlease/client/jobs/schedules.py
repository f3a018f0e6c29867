"""Parses the period and the zone of a job. It refuses what schedulers read in different ways, which would lose runs."""

import re
import time
from contextlib import suppress
from datetime import UTC, datetime, timezone, tzinfo
from typing import Final

from leaderlease.base.bounds import PERIOD_MAX_S, PERIOD_MIN_S
from leaderlease.base.parsing.values import parse_text, refuse, shown
from leaderlease.client import arguments
from leaderlease.client.core.ticks import Cron, Length, Schedule
from leaderlease.errors import ConfigError

HOUR_S: Final = 3_600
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
ZONES: Final = "the scheduler's time zone, such as Europe/Berlin or UTC"


def parse_schedule(period: object, zone: object, *, is_command: bool = False) -> Schedule:
    """Return the schedule of a job.

    Args:
        is_command: Whether these are options of ``run``. Its schedulers all count weekdays from Sunday.

    Raises:
        ConfigError: One of the two is invalid, or they do not fit together.
    """
    field, zone_field = ("--once-per", "--timezone") if is_command else ("period", "timezone")
    length_s = 0.0
    with suppress(ConfigError):
        length_s = arguments.seconds(period, field)
    if PERIOD_MIN_S <= length_s <= PERIOD_MAX_S:
        if zone is not None:
            refuse(
                zone_field, zone, "omitted beside a length, which counts in UTC; for local time, use a cron expression"
            )
        return Length(length_s)
    if length_s or not isinstance(period, str) or not re.search(r"[@*]|\S\s+\S", period):
        is_name = not is_command and isinstance(period, str) and "/" in period
        refuse(field, period, f"{FORMS}; the period is the first argument" if is_name else FORMS)
    fields = _fields(parse_text(period, field, EXPRESSION_CHARS_MAX, is_plain=False), field, zone_field, is_command)
    cron = Cron(" ".join(fields), UTC if zone is None else _zone(zone, zone_field))
    if zone is None and (set(fields[1:]) != {"*"} or _loses_local_ticks(cron)):
        raise ConfigError(f"{zone_field} is missing: {shown(period)} needs {ZONES}")
    try:
        cron.tick_at(time.time())
    except StopIteration:
        refuse(field, period, f"a cron expression that has a tick, but summer time in {cron.zone} skips all of them")
    return cron


def parse_own_schedule(schedule: object, zone: object) -> Schedule:
    """Return the schedule of a job that LeaderLease starts itself, or raise ``ConfigError``."""
    return parse_schedule(schedule, zone)


def _loses_local_ticks(hourly: Cron) -> bool:
    """Return whether two ticks in the host's zone would share a period, as with ``0,10 * * * *`` in India."""
    for offset_s in {time.timezone % HOUR_S, time.altzone % HOUR_S} - {0}:
        ticks_s = {hourly.tick_at(now_s).start_s % HOUR_S for now_s in range(0, HOUR_S, 60)}
        if len({hourly.tick_at(tick_s + offset_s).start_s % HOUR_S for tick_s in ticks_s}) < len(ticks_s):
            return True
    return False


def _fields(text: str, field: str, zone_field: str, is_command: bool) -> list[str]:
    """Return the five fields of a cron expression, as cronsim reads them."""
    if "TZ=" in text.upper():
        refuse(field, text, f"a cron expression without a zone; give that as {zone_field}")
    if text.lstrip().startswith("@") and text.strip().lower() not in MACROS:
        refuse(field, text, f"one of {', '.join(MACROS)}, or {FORMS}")
    words = MACROS.get(text.strip().lower(), text).lower().split()
    if len(words) != 5:
        seconds = "; for seconds, use a length such as 30s" if len(words) > 5 else ""
        refuse(field, text, f"{FORMS}; an expression has five fields: minute, hour, day, month, weekday{seconds}")
    minute, hour, day, month, weekday = ("*" if word == "?" else word for word in words)
    if "*" not in (day, weekday):
        refuse(
            field,
            text,
            "a cron expression with * as its day or its weekday, because schedulers combine them differently",
        )
    if not is_command and re.search(r"(?<!#)\d", weekday):
        refuse(
            field,
            text,
            "a cron expression with weekdays by name (mon to sun), because APScheduler counts from Monday",
        )
    weekday = re.sub(r"(?<!sun)-sun", "-7", weekday)  # APScheduler's week ends with Sunday, as in sat-sun.
    if problem := _problem(minute, hour, day, "*", weekday) or _problem("*", "*", "*", month, "*"):
        refuse(field, text, f"a valid cron expression, such as '30 2 * * mon-fri' ({problem})")
    if _problem(minute, hour, day, month, weekday):
        refuse(field, text, "a cron expression that has a tick, but its month has no such day")
    return [minute, hour, day, month, weekday]


def _problem(*fields: str) -> str:
    from cronsim import CronSim, CronSimError

    try:
        CronSim(" ".join(fields), datetime.fromtimestamp(0, UTC))
    except CronSimError as error:
        return str(error).lower()
    return ""


def _zone(value: object, field: str) -> tzinfo:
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
    refuse(field, value, f"the name of {ZONES}")
