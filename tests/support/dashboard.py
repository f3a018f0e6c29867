"""The Prometheus queries in the chart's dashboard and rules."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

CHART_FILES = Path(__file__).parents[2] / "charts/leaderlease/files"
METRIC = re.compile(r"\b(leaderlease[_:][a-z0-9_:]+|process_[a-z_]+|ALERTS)\b")
VARIABLE = re.compile(r"\$(quorum|namespace|lease)\b")

Selection = Mapping[str, Sequence[str]]
"""The values that a user has selected for each variable. A variable that is missing has the value "All"."""


def dashboard() -> dict[str, Any]:
    """Return the chart's Grafana dashboard definition."""
    found: dict[str, Any] = json.loads((CHART_FILES / "dashboard.json").read_text())
    return found


def panels(kind: str = "") -> list[dict[str, Any]]:
    """Return the dashboard's panels, including those of collapsed rows, or its rows if ``kind`` is "row"."""
    every = [panel for outer in dashboard()["panels"] for panel in (outer, *outer.get("panels", ()))]
    return [panel for panel in every if (panel["type"] == "row") == (kind == "row")]


def variables() -> dict[str, dict[str, Any]]:
    """Return the dashboard's variables by name, in the order in which Grafana resolves them."""
    return {one["name"]: one for one in dashboard()["templating"]["list"]}


def queries(window_s: int) -> Iterator[tuple[str, str]]:
    """Yield the title and the expression of every query of every panel.

    Args:
        window_s: The rate interval, in seconds.
    """
    for panel in panels():
        for target in panel["targets"]:
            yield f"{panel['title']} {target['refId']}", filled(target["expr"], window_s, {})


def rules() -> list[dict[str, Any]]:
    """Return all alerting and recording rules."""
    groups = yaml.safe_load((CHART_FILES / "rules.yaml").read_text())["groups"]
    return [rule for group in groups for rule in group["rules"]]


def filled(expression: str, window_s: int, selection: Selection) -> str:
    """Substitute the dashboard variables as Grafana does."""

    def pattern(variable: re.Match[str]) -> str:
        name = variable[1]
        if name not in selection:
            return str(variables()[name]["allValue"])
        return "(" + "|".join(re.escape(value).replace("\\", "\\\\") for value in selection[name]) + ")"

    made = VARIABLE.sub(pattern, expression.replace("$__rate_interval", f"{window_s}s"))
    assert "$" not in made, f"unknown variable in {expression}"
    return made


def metrics_of(expression: str) -> set[str]:
    """Return the metrics that an expression uses."""
    return set(METRIC.findall(expression))
