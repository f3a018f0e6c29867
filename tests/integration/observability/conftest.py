"""A fixture that runs a quorum, sidecars and a Lease endpoint through a failover while Prometheus scrapes them."""

import contextlib
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import pytest

from leaderlease import blocking
from support.dashboard import CHART_FILES
from support.durations import SHORT_LEASE
from support.endpoints import LeaseEndpoints
from support.processes import Quorum
from support.prometheus import Prometheus
from support.sidecars import Sidecars

SCRAPES = 4
"""The minimum number of scrapes before and after the failover, so that every rate has enough samples."""
FAILOVER = "increase(leaderlease_failover_seconds_count[5m]) > 0 and on () count(leaderlease_is_leader == 1) == 2"


@dataclass
class Plant:
    """The Prometheus server and sample scrapes of the monitored system.

    Attributes:
        node: A scrape of one node, as text.
        sidecar: A scrape of one sidecar.
        endpoint: A scrape of a Lease endpoint whose program is refused.
    """

    prometheus: Prometheus
    node: str
    sidecar: str
    endpoint: str


def _scrape(port: int) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
        return str(answer.read().decode())


def _wait_for_scrapes(prometheus: Prometheus, targets: int) -> None:
    """Wait for new scrapes of every target. Each has its own schedule, and only one node measures a ballot."""
    for _ in range(SCRAPES):
        expression = f"count(timestamp(up) > {time.time()} and up == 1) == {targets}"
        prometheus.until(f"a new scrape of {targets} targets", partial(prometheus.query, expression))


@pytest.fixture(scope="module")
def plant(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Plant]:
    """Start the monitored system, kill the leading sidecar, and wait until Prometheus has recorded the failover.

    A second namespace has a lease and a pod with the same names, which the dashboard must keep apart.
    """
    folder = tmp_path_factory.mktemp("observed")
    with (
        Quorum(folder / "quorum", 3) as quorum,
        contextlib.closing(Sidecars(folder, quorum.endpoints)) as sidecars,
        contextlib.closing(Sidecars(tmp_path_factory.mktemp("other"), quorum.endpoints)) as others,
        contextlib.closing(LeaseEndpoints(folder, quorum.endpoints)) as endpoints,
        contextlib.ExitStack() as stack,
    ):
        with blocking.connect(quorum.endpoints) as client:
            client.declare("test/jobs", keys=True)
            # Paused, so that the failover is the only change of a leader.
            client.declare("test/queues", shards=2, mode="Paused")
        job = ("run", "--endpoints", quorum.endpoints[0], "--lease", "test/jobs/report", "--once-per", "1h", "true")
        subprocess.run([sys.executable, "-m", "leaderlease", *job], check=True)
        health = ("--health", f"http://127.0.0.1:{quorum.nodes[0].http_port}/livez", "--health-timeout", "30")
        first = sidecars.start("billing-0", "billing", *health, "--duration", SHORT_LEASE)
        first.until_leader()
        second = sidecars.start("billing-1", "billing", *health, "--locks", "jobs", "--shards", "queues")
        second.until_state("waiting")
        namesake = others.start("billing-0", "billing", "--namespace", "other")
        namesake.until_leader()
        endpoint = endpoints.start("billing-2", "test/billing")
        assert endpoint.put("leaderlease/reserved").status == 422
        targets = {
            node.http_port: {"quorum": "default", "namespace": "leaderlease-system", "pod": node.name}
            for node in quorum.nodes
        }
        targets |= {one.port: {"namespace": "test", "pod": one.identity} for one in (first, second)}
        targets[namesake.port] = {"namespace": "other", "pod": namesake.identity}
        targets[endpoint.pod_port] = {"namespace": "test", "pod": endpoint.identity}
        prometheus = Prometheus(folder, targets, CHART_FILES / "rules.yaml")
        stack.callback(prometheus.stop)
        _wait_for_scrapes(prometheus, len(targets))
        first.kill()
        second.until_leader()
        _wait_for_scrapes(prometheus, len(targets) - 1)
        prometheus.until("the failover is scraped", lambda: prometheus.query(FAILOVER))
        prometheus.until("rules", lambda: prometheus.query("leaderlease:term:max == 2"))
        yield Plant(prometheus, _scrape(quorum.nodes[0].http_port), _scrape(second.port), _scrape(endpoint.pod_port))
