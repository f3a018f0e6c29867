"""The cost of some work as a number of steps, which no load on the machine changes."""

import sys
from collections.abc import Callable
from typing import Any


def steps_of(work: Callable[[], object]) -> int:
    """Return how many lines of Python the work runs."""
    steps, before = 0, sys.gettrace()

    def count(frame: Any, event: str, arg: Any) -> Any:
        nonlocal steps
        steps += 1
        return count

    sys.settrace(count)
    try:
        work()
    finally:
        sys.settrace(before)
    return steps
