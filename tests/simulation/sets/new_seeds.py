"""Runs seeds that no earlier run has tried. ``SIM_FIRST`` sets the first one (default: random)."""

import os
import secrets
from collections import Counter
from collections.abc import Callable
from typing import Any

FIRST = int(os.environ.get("SIM_FIRST") or secrets.randbelow(1 << 40))


def events_of_new_seeds(run_seed: Callable[[int], Any], count: int) -> set[str]:
    """Return the events that the runs have reached. An error names its seed."""
    seen = Counter[str]()
    for seed in range(FIRST, FIRST + count):
        try:
            seen += run_seed(seed).seen
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    return set(seen)
