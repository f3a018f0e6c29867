"""Keeps scrapes as Prometheus would, and lets promtool run the chart's rules and any query over them."""

import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

import yaml

from support.dashboard import CHART_FILES, metrics_of
from support.prerequisites import require

SCRAPE_S = 15
EVALUATION_S = 30
PERIOD_S = 300
"""The longest period of anything in a steady installation: the operator checks all objects that often."""
RULES = CHART_FILES / "rules.yaml"
KEPT = {*metrics_of(RULES.read_text() + (CHART_FILES / "dashboard.json").read_text()), "up"}
"""Other metrics are dropped, which saves time."""

_SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
_COUNTER = re.compile(r"\w+_(total|count|sum|bucket)\{")
_RESULT = re.compile(r'# (\d+)", time: \w+,\s+exp: nil\s+got: (.*)')
_RESULT_SAMPLE = re.compile(r'\{((?:[^"}]|"(?:[^"\\]|\\.)*")*)\} ([^\s,]+)')

Labels = dict[str, str]
Vector = list[tuple[Labels, float]]
Query = tuple[str, int]
"""An expression, and the seconds since the start at which it is evaluated."""


class Series:
    """The values of each series, by the number of the scrape.

    Args:
        began_at_s: The Unix time at the start, which is 0 for promtool.
    """

    def __init__(self, began_at_s: int) -> None:
        self._began_at_s = began_at_s
        self._values: dict[str, dict[int, float]] = {}
        self._last = 0

    @property
    def end_s(self) -> int:
        """The time of the last evaluation of the rules."""
        return self._last * SCRAPE_S // EVALUATION_S * EVALUATION_S

    def add(self, number: int, target: Mapping[str, str], text: str) -> None:
        """Store a scrape, as with ``honor_labels``. An empty text means that it failed."""
        for name, own, value in _SAMPLE.findall(f"{text}\nup {int(bool(text))}"):
            if name in KEPT:
                shift_s = self._began_at_s if name.endswith("_timestamp_seconds") else 0
                self.put(name, {**target, **dict(_LABEL.findall(own))}, {number: float(value) - shift_s})

    def put(self, name: str, labels: Mapping[str, str], values: Mapping[int, float | None]) -> None:
        """Store values of one series. None stands for a scrape that lacks it."""
        series = name + "{" + ",".join(f'{label}="{text}"' for label, text in labels.items()) + "}"
        self._values.setdefault(series, {}).update((number, one) for number, one in values.items() if one is not None)
        self._last = max(self._last, *values)

    def take(self, other: Series, relabel: Callable[[Labels], Iterable[Labels]]) -> None:
        """Store the series of another installation, each under all the labels that ``relabel`` returns for it."""
        for series, values in other._values.items():
            for labels in relabel(dict(_LABEL.findall(series))):
                self.put(series.partition("{")[0], labels, values)

    def repeat(self, seconds: int) -> None:
        """Continue all series for that long, by repeating the last ``PERIOD_S``. Counters go on counting."""
        period, last = PERIOD_S // SCRAPE_S, self._last
        self._last += seconds // SCRAPE_S
        for series, values in self._values.items():
            growth = values.get(last, 0) - values.get(last - period, 0) if _COUNTER.match(series) else 0
            for number in range(last + 1, self._last + 1):
                if number - period in values:
                    values[number] = values[number - period] + growth

    def _notation(self, values: Mapping[int, float]) -> str:
        return " ".join(
            f"{values[number]:f}" if number in values else "stale" if number - 1 in values else "_"
            for number in range(self._last + 1)
        )

    def ask(self, queries: Iterable[Query], folder: Path, every_s: int = EVALUATION_S) -> dict[Query, Vector]:
        """Return the result of each query, if the rules are evaluated at that interval.

        promtool only compares results. So each query is expected to be empty, and the complaints are the answers.
        """
        require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
        asked = list(dict.fromkeys(queries))
        test = {
            "interval": f"{SCRAPE_S}s",
            "input_series": [{"series": key, "values": self._notation(one)} for key, one in self._values.items()],
            "promql_expr_test": [
                {"expr": f"{expression} # {place}", "eval_time": f"{at_s}s", "exp_samples": []}
                for place, (expression, at_s) in enumerate(asked)
            ],
        }
        file = folder / "series.json"
        content = {
            "rule_files": [str(RULES)],
            "group_eval_order": [group["name"] for group in yaml.safe_load(RULES.read_text())["groups"]],
            "evaluation_interval": f"{every_s}s",
            "tests": [test],
        }
        file.write_text(json.dumps(content))
        done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
        found = _RESULT.findall(done.stderr)
        complaints = [line for line in done.stderr.splitlines() if line.strip() not in ("", "FAILED:")]
        assert len(complaints) == 3 * len(found), _RESULT.sub("", done.stderr)
        results: dict[Query, Vector] = {query: [] for query in asked}
        for place, samples in found:
            vector = [(dict(_LABEL.findall(labels)), float(value)) for labels, value in _RESULT_SAMPLE.findall(samples)]
            results[asked[int(place)]] = vector
        return results
