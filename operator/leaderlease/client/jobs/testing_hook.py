"""How ``testing.Quorum`` tells the calls of a job that waiting is useless. A shorter wait costs no guarantee.

A variable names a file with the obstacles, so that they also reach the processes that a test has started earlier.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

VARIABLE: Final = "_LEADERLEASE_TEST_OBSTACLES"
OUTAGE: Final = "*"
"""The line for an outage. Every other line names a lease that is held elsewhere."""
WAIT_S: Final = 1.0


def quorum() -> str:
    """Return a text that differs for each ``Quorum``, also if two of them get the same port."""
    return os.environ.get(VARIABLE, "")


def is_staged(name: str) -> bool:
    """Return whether a test has taken the lease ``name`` or the quorum away on purpose."""
    if path := os.environ.get(VARIABLE):
        with suppress(OSError):
            return not {name, OUTAGE}.isdisjoint(Path(path).read_text("utf-8").splitlines())
    return False


def shortened(wait_s: float, name: str) -> float:
    """Return how long to wait for the lease ``name`` or for the quorum. Outside a test, that is ``wait_s``."""
    return min(wait_s, WAIT_S) if is_staged(name) else wait_s
