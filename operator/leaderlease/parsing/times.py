"""Parses and formats durations and timeouts.

Rule 1: ``500ms``, ``3s``, ``1.5s``, ``1m30s``, ``1h`` and ``PT1M30S`` are times; a number without a unit is seconds.
Rule 2: each field has bounds, and an error names them as people write them.
"""

import contextlib
import math
import re
from functools import lru_cache
from typing import Final

from leaderlease.parsing.bounds import DURATION_MAX_MS, DURATION_MIN_MS
from leaderlease.parsing.values import refuse

TIMES_KEPT: Final = 16
"""Size of the cache of parsed times: a program passes the same duration with every acquire."""
TIME_CHARS_MAX: Final = 64
"""Maximum length of a written time: enough for every unit, and short enough for exact arithmetic."""
NEVER: Final = "never"
FORMS: Final = "a time such as 500ms, 3s, 1m30s or 1h (a number alone is seconds)"

_UNITS: Final = (("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1))
_TIME: Final = re.compile(
    r"\s*".join(rf"(?:(\d+(?:\.\d+)?)\s*{unit}(?![a-z]))?" for unit, _ in _UNITS) + r"\Z", re.ASCII
)


def parse_duration(value: object, field: str = "duration") -> int | None:
    """Return a lease duration in milliseconds. None and ``never`` mean a permanent lock, and return None.

    Raises:
        ConfigError: The value is not a time, or not from 100 ms to 1 h. The other functions here raise it with their
            own bounds.
    """
    if value is None or (isinstance(value, str) and value.strip().lower() == NEVER):
        return None
    milliseconds = _whole(value, field, f", or {NEVER}")
    if not DURATION_MIN_MS <= milliseconds <= DURATION_MAX_MS:
        refuse(field, value, f"{_bounds(DURATION_MIN_MS, DURATION_MAX_MS)}, or {NEVER} for a permanent lock")
    return round(milliseconds)


def parse_span(value: object, field: str, least_ms: int, most_ms: int) -> int:
    """Return a time in milliseconds that is 0, or lies in [``least_ms``, ``most_ms``]."""
    milliseconds = _whole(value, field)
    if milliseconds and not least_ms <= milliseconds <= most_ms:
        refuse(field, value, f"0, or {_bounds(least_ms, most_ms)}")
    return round(milliseconds)


def parse_seconds(value: object, field: str, least_s: float, most_s: float) -> float:
    """Return a time in seconds that lies in [``least_s``, ``most_s``]; ``math.inf`` sets no bound."""
    seconds = _milliseconds(value, field) / 1_000
    if not least_s <= seconds <= most_s:
        if most_s == math.inf:
            refuse(field, value, f"at least {format_duration(round(least_s * 1_000))}")
        refuse(field, value, _bounds(round(least_s * 1_000), round(most_s * 1_000)))
    return seconds


def parse_timeout(value: object, field: str) -> float:
    """Return a time in seconds that is greater than 0; ``inf`` sets no limit."""
    seconds = _milliseconds(value, field) / 1_000
    if seconds <= 0:
        refuse(field, value, "longer than 0s")
    return seconds


def format_duration(duration_ms: int | None) -> str:
    """Format milliseconds for display: ``750ms``, ``3s``, ``1.5s``, ``2m``, ``1h``, ``never``."""
    if duration_ms is None:
        return NEVER
    for unit, size in _UNITS[:3]:
        if duration_ms >= size and duration_ms % size == 0:
            return f"{duration_ms // size}{unit}"
    if duration_ms and duration_ms < 1_000:
        return f"{duration_ms}ms"
    seconds, rest = divmod(duration_ms, 1_000)
    return f"{seconds}.{rest:03}".rstrip("0").rstrip(".") + "s"


def format_range(least_ms: int, most_ms: int) -> str:
    """Format two bounds for display: ``100ms to 1h``."""
    return f"{format_duration(least_ms)} to {format_duration(most_ms)}"


def format_rounded(time_ms: int) -> str:
    """Format milliseconds for people, rounded down to at most two units: ``7s``, ``3m12s``, ``5h20m``, ``4d``."""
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
    """Return a time in whole milliseconds, or infinity, which is outside of every bound."""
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
    """Parse a time into milliseconds; None if it is invalid."""
    with contextlib.suppress(ValueError):
        return float(text) * 1_000
    match = _TIME.match(text.removeprefix("pt"))
    if match is None or not any(match.groups()):
        return None
    return sum(float(number) * size for number, (_, size) in zip(match.groups(), _UNITS, strict=True) if number)
