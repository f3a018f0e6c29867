"""Runs every dashboard and rule query against a real Prometheus that has scraped real nodes and sidecars."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from support import dashboard, panels
from support.alerts import CASES

NO_API_SERVER = "the operator runs with an API server only"
NO_TLS = "this quorum runs without TLS"
RARE = "it takes a minute, or nothing of that kind happened"
WITHOUT_DATA = {
    r"leaderlease_(reconcile|api|injections|host|pods|repeated|operator)_.*": NO_API_SERVER,
    r"leaderlease[_:]certificate_.*": NO_TLS,
    r"leaderlease:lost_to_quorum_.*": "this quorum never loses its majority",
    panels.RARE.pattern: RARE,
}
"""Metrics that cannot have data here, and why. ``test_rare_data.py`` and the scenarios have them."""


def _expressions() -> Iterator[tuple[str, str]]:
    yield from dashboard.queries(panels.WINDOW_S)
    for rule in dashboard.rules():
        yield rule.get("alert") or rule["record"], rule["expr"]


def _why_empty(metrics: set[str]) -> list[str]:
    return [why for name in sorted(metrics) for pattern, why in WITHOUT_DATA.items() if re.fullmatch(pattern, name)]


def _needs_data(expression: str) -> bool:
    return not _why_empty(dashboard.metrics_of(expression))


def test_variables_offer_the_quorums_namespaces_and_leases(plant: Any) -> None:
    offered = panels.select_every_value(plant.prometheus)
    assert offered == {"quorum": ["default"], "namespace": ["other", "test"], "lease": ["billing", "jobs", "queues"]}


@pytest.mark.parametrize(
    "selection",
    [{}, {"quorum": ["default"], "namespace": ["test"], "lease": ["billing", "jobs", "queues"]}],
    ids=["all leases", "one namespace"],
)
def test_every_panel_has_data_and_distinct_legends(plant: Any, selection: dashboard.Selection) -> None:
    assert panels.faults(plant.prometheus, selection, _needs_data) == []


@pytest.mark.parametrize(
    "title",
    [
        dashboard.LEADERS,
        dashboard.TOLERANCE,
        "When each lease had a leader",
        "State of each node",
        "Connections between nodes",
    ],
)
def test_panel_is_green_after_a_failover(plant: Any, title: str) -> None:
    query = dashboard.query_of(title, selection={"lease": ["billing"]})

    def colours() -> set[str]:
        return {dashboard.shown(title, float(one["value"][1])).colour for one in plant.prometheus.query(query)}

    plant.prometheus.until(f"{title} is green", lambda: colours() == {"green"})


def test_every_rule_query_succeeds_and_recording_rules_return_data(plant: Any) -> None:
    for rule in dashboard.rules():
        series = plant.prometheus.query_range(rule["expr"])
        assert series or "alert" in rule or _why_empty({rule["record"]}), rule["record"]


def test_every_queried_metric_exists(plant: Any) -> None:
    """Alert queries are empty on a healthy system, so a misspelled metric name would otherwise go unnoticed."""
    asked = {metric for _, expression in _expressions() for metric in dashboard.metrics_of(expression)}
    there = set(plant.prometheus.ask("label/__name__/values"))
    missing = {name for name in asked - there if not _why_empty({name})}
    assert not missing
    excused = {why for pattern, why in WITHOUT_DATA.items() for name in there if re.fullmatch(pattern, name)}
    assert excused <= {RARE}, "WITHOUT_DATA lists a metric that has data"


def test_rules_evaluate_without_errors(plant: Any) -> None:
    """The test also checks that a single failover does not fire a critical alert."""
    rules = [rule for group in plant.prometheus.ask("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == len(dashboard.rules())
    assert not [(rule["name"], rule["lastError"]) for rule in rules if rule.get("lastError")]
    assert not plant.prometheus.query('ALERTS{alertstate="firing", severity="critical"}')


def test_metrics_record_failover(plant: Any) -> None:
    """The metrics show the new leader, its term, and the expiry of the previous holder's lease."""
    query = plant.prometheus.query
    leaders = query('leaderlease_is_leader{namespace="test"} == 1')
    assert [(one["metric"]["pod"], one["metric"]["lease"]) for one in leaders] == [("billing-1", "billing")]
    assert [one["value"][1] for one in query('leaderlease:term:max{namespace="test"}')] == ["2"]
    assert query("max(leaderlease_expired_total) == 1")
    assert query("max(sum by (pod) (leaderlease_leader_changes_total)) == 3")
    assert query("max(leaderlease_failover_seconds_count) == 1")
    assert query("sum(leaderlease_candidates_waiting) == 0")


def test_labels_used_in_alert_test_cases_exist_in_the_real_metrics(plant: Any) -> None:
    for series in {series for case in CASES for series in case.series}:
        name, labels = series.split("{", 1)
        if _why_empty({name}):
            continue
        real = plant.prometheus.query(f"{{__name__='{name}'}}")
        assert real, name
        allowed = set(real[0]["metric"]) - {"__name__"}
        assert set(re.findall(r"(\w+)=", labels)) <= allowed, f"{name} has {sorted(allowed)}"
