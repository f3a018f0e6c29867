"""Formats and parses Kubernetes timestamps."""

import time
from datetime import UTC, datetime


def timestamp(at_ms: int) -> str:
    """Format a Unix time in milliseconds as a Kubernetes timestamp, such as ``2026-01-01T00:00:00.123Z``."""
    when = datetime.fromtimestamp(at_ms / 1000, UTC)
    return when.strftime("%Y-%m-%dT%H:%M:%S.") + f"{at_ms % 1000:03d}Z"


def milliseconds(text: str | None) -> int | None:
    """Return a timestamp of Kubernetes as a time on the wall clock, or None if it is missing or invalid."""
    try:
        return round(datetime.fromisoformat(text or "").timestamp() * 1_000)
    except ValueError:
        return None


def now_text() -> str:
    """Return the current time as a Kubernetes timestamp."""
    return timestamp(time.time_ns() // 1_000_000)
