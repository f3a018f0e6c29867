"""Monitoring that needs a real cluster: dashboard queries for the operator and certificates, and the PrometheusRule.

The other queries are tested in ``observability/test_prometheus.py``.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import monitors
from e2e.harness.kube import Deploy
from e2e.harness.report import Report
from support import dashboard
from support.prometheus import Prometheus

WINDOW_S = 30
SCRAPES = 20
"""The number of scrapes to wait for after the failover, so that every rate has enough samples."""
PARTS = {"leaderlease_quorum_available": 3, "leaderlease_reconcile_is_active": 2, "leaderlease_is_leader": 3}
"""One metric each for nodes, operators and sidecars, with the number of pods that export it."""
HEALTHY = {"leaderlease.dev/health-http": "8080/healthz"}
PORTS = [{"name": "http", "port": 80, "targetPort": 8080}]
ONLY_HERE = re.compile(r"leaderlease_(reconcile|api|injections|certificate)_.*")
"""Metrics that have data only with an API server and TLS."""

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]


@pytest.fixture
def watched(deploy: Deploy, tmp_path: Path) -> Iterator[Prometheus]:
    """Yield a Prometheus that has scraped elections, a failover, a spec change, health checks and a leader Service."""
    with monitors.prometheus(tmp_path) as prometheus:
        app = deploy(1.0, annotations=HEALTHY, spec={"leaderService": {"name": "app-leader", "ports": PORTS}})
        for metric, count in PARTS.items():
            prometheus.until(f"{count} pods with {metric}", lambda m=metric, c=count: seen(prometheus, m, c), 60)
        app.crash(app.leader())
        app.patch({"lockDelay": "1s"})
        app.wait_ready()
        for metric, count in PARTS.items():
            often = f"count(count_over_time({metric}[{WINDOW_S}s]) >= {SCRAPES}) >= {count}"
            prometheus.until(f"{SCRAPES} scrapes of {metric}", lambda q=often: prometheus.query(q), 60)
        yield prometheus


def seen(prometheus: Prometheus, metric: str, count: int) -> list[dict[str, Any]]:
    """Return a non-empty result if at least ``count`` pods export the metric."""
    return prometheus.query(f"count(count by (pod) ({metric})) >= {count}")


def test_dashboard_queries_for_operator_and_certificate_metrics_return_data(
    watched: Prometheus, report: Report
) -> None:
    """The queries run after an election, a failover and a change to the LeaderLease."""
    queries = {
        f"{title}: {query}": query
        for title, query in dashboard.queries(WINDOW_S)
        if any(ONLY_HERE.fullmatch(metric) for metric in dashboard.metrics_of(query))
    }
    empty = sorted(name for name, query in queries.items() if not watched.query_range(query, WINDOW_S))
    report.add("dashboard", queries=len(queries))
    assert queries
    assert empty == []
    assert watched.query_range("leaderlease_host_failures_tolerated", WINDOW_S), (
        "no data for a metric that an alert uses"
    )
    assert_rules_are_loaded(watched)


def assert_rules_are_loaded(prometheus: Prometheus) -> None:
    """Assert that every alert rule is loaded and evaluates without error, and that no critical alert fires."""
    rules = [rule for group in prometheus.ask("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == len(dashboard.rules())
    assert [(rule["name"], rule["lastError"]) for rule in rules if rule["health"] != "ok"] == []
    assert prometheus.query('ALERTS{alertstate="firing", severity="critical"}') == []
    assert all("RUNBOOKS" not in str(rule.get("annotations")) for rule in rules)
