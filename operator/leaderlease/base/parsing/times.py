"""Parses and formats durations and timeouts.

- Accepted forms include ``500ms``, ``3s``, ``1.5s``, ``1m30s``, ``1h``, ``7d`` and ``PT1M30S``. A number without a
  unit is interpreted as seconds.
- Each field has bounds, which error messages show in human-readable form.
"""

import contextlib
import math
import re
from functools import lru_cache
from typing import Final

from leaderlease.base.bounds import DURATION_MAX_MS, DURATION_MIN_MS
from leaderlease.base.parsing.values import refuse

TIMES_KEPT: Final = 16
"""Size of the cache of parsed durations. Programs typically pass the same duration to every acquire call."""
TIME_CHARS_MAX: Final = 64
"""Maximum length of a duration string. Long enough to use every unit, and short enough for exact arithmetic."""
NEVER: Final = "never"
FORMS: Final = "a time such as 500ms, 3s, 1m30s or 1h (a number alone is seconds)"

_UNITS: Final = (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1))
_TIME: Final = re.compile(
    r"\s*".join(rf"(?:(\d+(?:\.\d+)?)\s*{unit}(?![a-z]))?" for unit, _ in _UNITS) + r"\Z", re.ASCII
)


def parse_duration(value: object, field: str = "duration") -> int | None:
    """Parse a lease duration into milliseconds. Return None, meaning a permanent lock, for None or ``never``.

    Raises:
        ConfigError: The value is not a duration between 100 ms and 1 h. All parsers in this module raise this type.
    """
    if value is None or (isinstance(value, str) and value.strip().lower() == NEVER):
        return None
    milliseconds = _whole(value, field, f", or {NEVER}")
    if not DURATION_MIN_MS <= milliseconds <= DURATION_MAX_MS:
        refuse(field, value, f"{_bounds(DURATION_MIN_MS, DURATION_MAX_MS)}, or '{NEVER}' for a permanent lock")
    return round(milliseconds)


def parse_span(value: object, field: str, least_ms: int, most_ms: int) -> int:
    """Parse a duration into milliseconds, and check that it is 0 or between ``least_ms`` and ``most_ms``."""
    milliseconds = _whole(value, field)
    if milliseconds and not least_ms <= milliseconds <= most_ms:
        refuse(field, value, f"0, or {_bounds(least_ms, most_ms)}")
    return round(milliseconds)


def parse_seconds(value: object, field: str, least_s: float, most_s: float) -> float:
    """Parse a duration into seconds, and check that it is between ``least_s`` and ``most_s`` inclusive.

    If ``most_s`` is ``math.inf``, there is no upper bound.
    """
    seconds = _milliseconds(value, field) / 1_000
    if not least_s <= seconds <= most_s:
        if most_s == math.inf:
            refuse(field, value, f"at least {format_duration(round(least_s * 1_000))}")
        refuse(field, value, _bounds(round(least_s * 1_000), round(most_s * 1_000)))
    return seconds


def parse_timeout(value: object, field: str) -> float:
    """Parse a timeout into seconds, and check that it is positive. A value of ``inf`` means no timeout."""
    seconds = _milliseconds(value, field) / 1_000
    if seconds <= 0:
        refuse(field, value, "greater than 0s")
    return seconds


def format_duration(duration_ms: int | None) -> str:
    """Format milliseconds for display: ``750ms``, ``3s``, ``1.5s``, ``2m``, ``1h``, ``never``."""
    if duration_ms is None:
        return NEVER
    for unit, size in _UNITS[1:4]:  # No days, which Go's durations lack.
        if duration_ms >= size and duration_ms % size == 0:
            return f"{duration_ms // size}{unit}"
    if duration_ms and duration_ms < 1_000:
        return f"{duration_ms}ms"
    seconds, rest = divmod(duration_ms, 1_000)
    return f"{seconds}.{rest:03}".rstrip("0").rstrip(".") + "s"


def format_range(least_ms: int, most_ms: int) -> str:
    """Format a range of durations for display, for example ``100ms to 1h``."""
    return f"{format_duration(least_ms)} to {format_duration(most_ms)}"


def format_rounded(time_ms: int) -> str:
    """Format milliseconds for display, truncated to at most two units, such as ``7s``, ``3m12s`` or ``4d``."""
    seconds = time_ms // 1_000
    if seconds < 60:
        return f"{seconds}s"
    if seconds < 3600:
        return f"{seconds // 60}m{seconds % 60}s"
    if seconds < 86_400:
        return f"{seconds // 3600}h{seconds % 3600 // 60}m"
    return f"{seconds // 86_400}d"


def _bounds(least_ms: int, most_ms: int) -> str:
    return f"from {format_range(least_ms, most_ms)}"


def _whole(value: object, field: str, also: str = "") -> float:
    """Parse a duration and round it to whole milliseconds. Infinity is returned as is, for the caller to reject."""
    milliseconds = _milliseconds(value, field, also)
    return round(milliseconds) if abs(milliseconds) < math.inf else milliseconds


def _milliseconds(value: object, field: str, also: str = "") -> float:
    total = None
    if isinstance(value, str) and len(value) <= TIME_CHARS_MAX:
        total = _read(value.strip().lower())
    elif isinstance(value, int | float) and not isinstance(value, bool):
        try:
            total = float(value) * 1_000
        except OverflowError:
            total = math.inf if value > 0 else -math.inf
    if total is None or math.isnan(total):
        refuse(field, value, FORMS + also)
    return total


@lru_cache(maxsize=TIMES_KEPT)
def _read(text: str) -> float | None:
    """Parse a duration string into milliseconds. Return None if the string is invalid."""
    with contextlib.suppress(ValueError):
        return float(text) * 1_000
    match = _TIME.match(text.removeprefix("pt"))
    if match is None or not any(match.groups()):
        return None
    return sum(float(number) * size for number, (_, size) in zip(match.groups(), _UNITS, strict=True) if number)
