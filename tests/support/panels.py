"""Sends the dashboard's queries to a real Prometheus as Grafana would, and finds the faults that a user would see."""

import math
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from support import dashboard
from support.prometheus import Prometheus

WINDOW_S = 30
"""The interval of rates."""
RARE = re.compile(r"leaderlease_clock_rate_.*|leaderlease_requests_refused_total|ALERTS")
"""Metrics that have data only after a minute, a forbidden request or an alert."""
OF_SETS = re.compile(r"leaderlease_(parts|shards|locks?|jobs|operator_shards)(_.*)?")
"""Metrics that have data only with shards, locks by key or scheduled jobs."""
LABEL_VALUES = re.compile(r"label_values\((?P<selector>.+), (?P<label>\w+)\)")
LEGEND_LABEL = re.compile(r"{{(\w+)}}")


def is_rare(expression: str) -> bool:
    """Return whether a query uses a metric of ``RARE``. ``observability/test_rare_data.py`` gives these data."""
    return any(RARE.fullmatch(metric) for metric in dashboard.metrics_of(expression))


def is_about_sets(expression: str) -> bool:
    """Return whether a query uses only metrics of ``OF_SETS``."""
    return all(OF_SETS.fullmatch(metric) for metric in dashboard.metrics_of(expression))


def select_every_value(prometheus: Prometheus) -> dict[str, list[str]]:
    """Run the query of each variable, and return the values that it offers.

    Selecting all of them is stricter than "All", which also matches a series that lacks the label.
    """
    selection: dict[str, list[str]] = {}
    for name, variable in dashboard.variables().items():
        if variable["type"] == "query":
            query = LABEL_VALUES.fullmatch(dashboard.filled(variable["query"]["query"], WINDOW_S, selection))
            assert query, f"the variable {name} does not use label_values"
            selection[name] = prometheus.label_values(query["label"], query["selector"])
            assert selection[name], f"the variable {name} offers no value"
    return selection


def faults(prometheus: Prometheus, selection: dashboard.Selection, needs_data: Callable[[str], bool]) -> list[str]:
    """Run every query of every panel, and describe those without data and the legends that are wrong.

    Args:
        prometheus: The data source.
        selection: The values of the variables.
        needs_data: Whether an expression must return a number.

    Raises:
        AssertionError: Prometheus rejected a query.
    """
    found = []
    for panel in dashboard.panels():
        legends: Counter[str] = Counter()
        for target in panel["targets"]:
            expression = dashboard.filled(target["expr"], WINDOW_S, selection)
            series = prometheus.query(expression) if target.get("instant") else prometheus.query_range(expression)
            if needs_data(expression) and not any(map(_has_number, series)):
                found.append(f"{panel['title']}: no data for {expression}")
            if legend := target.get("legendFormat"):
                found += [f"{panel['title']}: no label {label}" for label in _missing_labels(legend, series)]
                legends.update(_named(legend, one["metric"]) for one in series)
        found += [f"{panel['title']}: {count} series named {name!r}" for name, count in legends.items() if count > 1]
    return found


def _has_number(series: Mapping[str, Any]) -> bool:
    """Return whether a series has a point to draw. The quantile of a histogram without new samples is NaN."""
    return any(math.isfinite(float(value)) for _, value in series.get("values") or [series["value"]])


def _missing_labels(legend: str, series: list[dict[str, Any]]) -> Iterator[str]:
    return (label for label in LEGEND_LABEL.findall(legend) if any(label not in one["metric"] for one in series))


def _named(legend: str, labels: Mapping[str, str]) -> str:
    return LEGEND_LABEL.sub(lambda label: labels.get(label[1], ""), legend)
