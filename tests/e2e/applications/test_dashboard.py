"""The dashboard and the PrometheusRule in a real cluster, with the labels that the chart's PodMonitors add."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import monitors
from e2e.harness.kube import Deploy
from support import dashboard, panels
from support.prometheus import Prometheus

pytestmark = pytest.mark.slow

SCRAPES = 20
"""The number of scrapes to wait for after the failover, so that every rate has enough samples."""
PARTS = {"leaderlease_quorum_available": 3, "leaderlease_reconcile_is_active": 2, "leaderlease_is_leader": 3}
"""One metric each for nodes, operators and sidecars, with the number of pods that export it."""
HEALTHY = {"leaderlease.dev/health-http": "8080/healthz"}
PORTS = [{"name": "http", "port": 80, "targetPort": 8080}]
FAILOVER = "increase(leaderlease_failover_seconds_count[10m]) > 0"


@pytest.fixture
def watched(deploy: Deploy, tmp_path: Path) -> Iterator[Prometheus]:
    """Yield a Prometheus that has scraped elections, a failover, a spec change, health checks and a leader Service."""
    with monitors.prometheus(tmp_path) as prometheus:
        app = deploy(annotations=HEALTHY, spec={"leaderService": {"name": "app-leader", "ports": PORTS}})
        for metric, count in PARTS.items():
            prometheus.until(f"{count} pods with {metric}", lambda m=metric, c=count: seen(prometheus, m, c), 60)
        app.crash(app.leader())
        app.patch({"lockDelay": "1s"})
        app.wait_ready()
        for metric, count in PARTS.items():
            often = f"count(count_over_time({metric}[{panels.WINDOW_S}s]) >= {SCRAPES}) >= {count}"
            prometheus.until(f"{SCRAPES} scrapes of {metric}", lambda q=often: prometheus.query(q), 60)
        prometheus.until("the failover is scraped", lambda: prometheus.query(FAILOVER), 60)
        yield prometheus


def seen(prometheus: Prometheus, metric: str, count: int) -> list[dict[str, Any]]:
    """Return a non-empty result if at least ``count`` pods export the metric."""
    return prometheus.query(f"count(count by (pod) ({metric})) >= {count}")


def needs_data(expression: str) -> bool:
    """This scenario has no sets. ``tests/integration/observability`` gives their panels data."""
    return not (panels.is_rare(expression) or panels.is_about_sets(expression))


def test_every_panel_has_data_and_distinct_legends(watched: Prometheus) -> None:
    """The queries run after an election, a failover and a change to the LeaderLease."""
    for selection in ({}, panels.select_every_value(watched)):
        assert panels.faults(watched, selection, needs_data) == []
    assert watched.query_range("leaderlease_host_failures_tolerated"), "no data for a metric that an alert uses"
    assert_rules_are_loaded(watched)
    assert {one["metric"].get("quorum") for one in watched.query("leaderlease_is_leader")} == {"default"}


def assert_rules_are_loaded(prometheus: Prometheus) -> None:
    """Assert that every alert rule is loaded and evaluates without error, and that no critical alert fires."""
    rules = [rule for group in prometheus.ask("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == len(dashboard.rules())
    assert [(rule["name"], rule["lastError"]) for rule in rules if rule["health"] != "ok"] == []
    assert prometheus.query('ALERTS{alertstate="firing", severity="critical"}') == []
    assert all("RUNBOOKS" not in str(rule.get("annotations")) for rule in rules)
