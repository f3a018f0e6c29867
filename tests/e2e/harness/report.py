"""Reports the measurements of the end-to-end tests in build/e2e.json and in the test output."""

import json
import math
import statistics
from collections.abc import Sequence
from pathlib import Path

from e2e.harness.turns import once

REPORT = Path(__file__).parents[3] / "build" / "e2e.json"


class Report:
    """Collects measurements, and saves them after each scenario."""

    def __init__(self) -> None:
        with once("report") as is_first:
            if is_first:
                REPORT.unlink(missing_ok=True)

    def add(self, name: str, **figures: object) -> None:
        """Save and print the measurements of one scenario."""
        with once("report"):
            known = json.loads(REPORT.read_text()) if REPORT.exists() else {}
            REPORT.write_text(json.dumps({**known, name: figures}, indent=2) + "\n")
        print(f"\n{name}: " + ", ".join(f"{key} {value}" for key, value in figures.items()))

    def add_trials(self, name: str, unit: str, values: Sequence[float], **figures: object) -> None:
        """Save the results of repeated trials, with their median, 90th percentile and maximum."""
        ordered = sorted(values)
        self.add(
            name,
            unit=unit,
            trials=len(ordered),
            p50=round(statistics.median(ordered), 3),
            p90=round(ordered[math.ceil(0.9 * len(ordered)) - 1], 3),
            worst=round(ordered[-1], 3),
            values=[round(value, 3) for value in values],
            **figures,
        )
