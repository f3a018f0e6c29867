"""Measures the cost of code in executed steps, which do not depend on machine load."""

import gc
import sys
from collections.abc import Callable
from typing import Any


def steps_of(work: Callable[[], object]) -> int:
    """Call ``work`` and return the number of trace events, which approximates the lines of Python executed."""
    steps, before = 0, sys.gettrace()

    def count(frame: Any, event: str, arg: Any) -> Any:
        nonlocal steps
        steps += 1
        return count

    # A collection would add the lines of finalizers, and of the callback that Hypothesis installs.
    was_collecting = gc.isenabled()
    gc.disable()
    sys.settrace(count)
    try:
        work()
    finally:
        sys.settrace(before)
        if was_collecting:
            gc.enable()
    return steps
