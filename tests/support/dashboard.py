"""The Prometheus queries in the chart's dashboard and rules, and what a panel shows for their results."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import yaml

CHART_FILES = Path(__file__).parents[2] / "charts/leaderlease/files"
METRIC = re.compile(r"\b(leaderlease[_:][a-z0-9_:]+|process_[a-z_]+|ALERTS)\b")
VARIABLE = re.compile(r"\$(quorum|namespace|lease)\b")

LEADERS = "Leases without a leader"
"""One series without labels: the number of wanted leases without a leader, or a negative state."""
TOLERANCE = "Node failures that the quorum can still survive"
"""A series for each ``quorum``. It is -1 without a majority, and -2 if no node is scraped any more."""
FIRING = "Alerts that are firing"
"""A series for each ``alertname``: 3 is critical, 2 warning and 1 info. If none fires, one series with 0."""

Selection = Mapping[str, Sequence[str]]
"""The values that a user has selected for each variable. A variable that is missing has the value "All"."""


class Shown(NamedTuple):
    """What a user sees for a value. The colour is green, orange, red, blue or gray."""

    text: str
    colour: str


def dashboard() -> dict[str, Any]:
    """Return the chart's Grafana dashboard definition."""
    found: dict[str, Any] = json.loads((CHART_FILES / "dashboard.json").read_text())
    return found


def panels(kind: str = "") -> list[dict[str, Any]]:
    """Return the dashboard's panels, including those of collapsed rows, or its rows if ``kind`` is "row"."""
    every = [panel for outer in dashboard()["panels"] for panel in (outer, *outer.get("panels", ()))]
    return [panel for panel in every if (panel["type"] == "row") == (kind == "row")]


def panel_named(title: str) -> dict[str, Any]:
    """Return the only panel with this title."""
    (found,) = (panel for panel in panels() if panel["title"] == title)
    return found


def query_of(title: str, window_s: int = 60, selection: Selection | None = None) -> str:
    """Return the first query of a panel, with its variables filled in. Tiles and timelines have only one."""
    return filled(panel_named(title)["targets"][0]["expr"], window_s, selection or {})


def shown(title: str, value: float | None) -> Shown:
    """Return what a tile or a timeline shows for a value, or any panel for no data (None).

    As in Grafana, a mapping comes before the thresholds, and a tile without data has the lowest threshold's colour.
    The text of a number lacks its unit.
    """
    panel = panel_named(title)
    settings = panel["fieldConfig"]["defaults"]
    text = settings.get("noValue", "No data") if value is None else f"{value:g}"
    if value is None and panel["type"] != "stat":
        return Shown(text, "gray")
    for mapping in settings["mappings"]:
        if result := _mapped(mapping, value):
            return Shown(result["text"], result["color"])
    if settings["color"]["mode"] == "fixed":
        return Shown(text, settings["color"]["fixedColor"])
    lowest, *steps = settings["thresholds"]["steps"]
    reached = [lowest, *(step for step in steps if value is not None and value >= step["value"])]
    return Shown(text, reached[-1]["color"])


def _mapped(mapping: Mapping[str, Any], value: float | None) -> Any:
    options = mapping["options"]
    if mapping["type"] == "value":
        return None if value is None else options.get(f"{value:g}")
    assert (mapping["type"], options["match"]) == ("special", "null+nan"), f"unknown mapping {mapping}"
    return options["result"] if value is None else None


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
