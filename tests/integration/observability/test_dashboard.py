"""The dashboard's definition: its structure, and the colours that it gives to values."""

import pytest

from support import dashboard
from support.dashboard import FIRING, LEADERS, TOLERANCE

PANELS_MAX = 26
DAY_S = 86400
CERTIFICATES = "Time until certificates expire"
TITLES = [panel["title"] for panel in dashboard.panels()]


def test_dashboard_definition_is_well_formed() -> None:
    """The dashboard has a fixed UID, the expected variables, unique panel IDs and no overlapping panels."""
    whole = dashboard.dashboard()
    assert whole["uid"] == "leaderlease"
    variables = dashboard.variables()
    assert set(variables) == {"datasource", "quorum", "namespace", "lease"}
    assert variables["datasource"]["type"] == "datasource"
    assert all(one.get("builtIn") for one in whole["annotations"].get("list", ())), "no test runs an annotation's query"
    ids = [panel["id"] for panel in (*dashboard.panels(), *dashboard.panels("row"))]
    assert len(ids) == len(set(ids))
    taken: set[tuple[int, int]] = set()
    for panel in whole["panels"]:
        place = panel["gridPos"]
        cells = {(place["x"] + i, place["y"] + j) for i in range(place["w"]) for j in range(place["h"])}
        assert not cells & taken, panel["title"]
        assert max(x for x, _ in cells) < 24, panel["title"]
        taken |= cells
    for panel in dashboard.panels():
        assert panel["datasource"] == {"type": "prometheus", "uid": "${datasource}"}, panel["title"]
        assert all(target["datasource"] == panel["datasource"] for target in panel["targets"])


def test_dashboard_is_short_and_begins_with_the_three_questions() -> None:
    assert len(TITLES) == len(set(TITLES)) <= PANELS_MAX
    assert [panel["title"] for panel in dashboard.panels() if panel["gridPos"]["y"] == 1] == [
        LEADERS,
        TOLERANCE,
        FIRING,
    ]
    rows = [row["title"] for row in dashboard.panels("row")]
    assert rows == ["Overview", "Leases", "Ballots", "Shards and locks by key", "Nodes", "Operator"]


@pytest.mark.parametrize("title", TITLES)
def test_panel_has_a_unit_and_a_description_and_explains_missing_data_in_gray(title: str) -> None:
    panel = dashboard.panel_named(title)
    assert panel["description"].endswith(".")
    assert panel["fieldConfig"]["defaults"]["unit"] in ("none", "short", "s", "cpm", "ppm")
    assert all(target["legendFormat"] for target in panel["targets"])
    text, colour = dashboard.shown(title, None)
    assert (colour, text == "No data") == ("gray", False)


def test_tiles_show_only_present_values() -> None:
    """With a range, a tile would stay green after its series has ended."""
    for panel in dashboard.panels():
        assert {target["instant"] for target in panel["targets"]} == {panel["type"] == "stat"}, panel["title"]


def test_every_line_of_a_graph_has_a_chosen_colour() -> None:
    """Grafana's palette would draw the first line in green, even if it counts failures."""
    for panel in (panel for panel in dashboard.panels() if panel["type"] == "timeseries"):
        overrides = panel["fieldConfig"]["overrides"]
        colours = {one["matcher"]["options"]: one["properties"][0]["value"]["fixedColor"] for one in overrides}
        assert set(colours) == {target["refId"] for target in panel["targets"]}, panel["title"]
        for target in panel["targets"]:
            if any(word in target["legendFormat"] for word in ("failed", "refused", "expired", "forbidden")):
                assert colours[target["refId"]] in ("orange", "red"), target["legendFormat"]


def test_only_the_panel_of_alerts_needs_the_rules() -> None:
    recorded = {"ALERTS", *(rule["record"] for rule in dashboard.rules() if "record" in rule)}
    needing = [name for name, query in dashboard.queries(60) if dashboard.metrics_of(query) & recorded]
    assert needing == [f"{FIRING} A"]


@pytest.mark.parametrize(
    ("title", "value", "colour"),
    [
        (LEADERS, 500, "red"),
        (TOLERANCE, 2, "green"),
        (FIRING, 1, "blue"),
        (CERTIFICATES, 14 * DAY_S, "green"),
        (CERTIFICATES, 14 * DAY_S - 1, "orange"),
        (CERTIFICATES, 2 * DAY_S - 1, "red"),
        (CERTIFICATES, 0, "red"),
    ],
)
def test_value_has_its_colour(title: str, value: float, colour: str) -> None:
    assert dashboard.shown(title, value).colour == colour
