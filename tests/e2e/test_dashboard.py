"""What only a cluster can put into the dashboard: the operator's queries, certificates, and the PrometheusRule.

All others are asked in ``observability/test_prometheus.py``.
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
"""Of everything after the failover, so that every rate has something to be made of."""
PARTS = {"leaderlease_quorum_available": 3, "leaderlease_reconcile_is_active": 2, "leaderlease_is_leader": 3}
"""A metric of nodes, of operators, of sidecars, and how many pods serve it."""
HEALTHY = {"leaderlease.dev/health-http": "8080/healthz"}
PORTS = [{"name": "http", "port": 80, "targetPort": 8080}]
ONLY_HERE = re.compile(r"leaderlease_(reconcile|api|injections|certificate)_.*")
"""Metrics without data where there is no API server and no TLS."""

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]


@pytest.fixture
def watched(deploy: Deploy, tmp_path: Path) -> Iterator[Prometheus]:
    """All that there is: elections, a failover, a change of a LeaderLease, health checks, a leader Service."""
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
    """Return something when so many pods serve a metric."""
    return prometheus.query(f"count(count by (pod) ({metric})) >= {count}")


def test_every_query_about_operator_and_certificates_has_data(watched: Prometheus, report: Report) -> None:
    """After an election, a failover and a change each of them has something to show."""
    queries = {
        f"{title}: {query}": query
        for title, query in dashboard.queries(WINDOW_S)
        if any(ONLY_HERE.fullmatch(metric) for metric in dashboard.metrics_of(query))
    }
    empty = sorted(name for name, query in queries.items() if not watched.query_range(query, WINDOW_S))
    report.add("dashboard", queries=len(queries))
    assert queries
    assert empty == []
    assert watched.query_range("leaderlease_host_failures_tolerated", WINDOW_S), "only an alert uses it"
    assert_rules_are_loaded(watched)


def assert_rules_are_loaded(prometheus: Prometheus) -> None:
    """The PrometheusRule holds every alert, each is evaluated without an error, and none that is critical fires."""
    rules = [rule for group in prometheus.ask("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == len(dashboard.rules())
    assert [(rule["name"], rule["lastError"]) for rule in rules if rule["health"] != "ok"] == []
    assert prometheus.query('ALERTS{alertstate="firing", severity="critical"}') == []
    assert all("RUNBOOKS" not in str(rule.get("annotations")) for rule in rules)
