"""Tests that docs/metrics.md matches the exported metrics, and that scrapes stay small and fast with many leases."""

import re
import shutil
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import trustme
from prometheus_client import Counter, Histogram, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from leaderlease.base.net import tls
from leaderlease.base.net.tls_reload import Reloader
from leaderlease.controller.metrics import Metrics
from leaderlease.conventions.sets import seat_name, shard_name
from leaderlease.node.engine.core.peerstats import SPAN_MIN_US
from leaderlease.node.engine.views.chosen import HISTORY_MAX
from leaderlease.node.metrics import LEASE_SERIES_MAX
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.membership import Member
from leaderlease.wire import session as wire
from leaderlease.wire.session.members import MembersRequest
from support.certificates import issue_files
from support.nodes import NAME, Client, Cluster, declare, renew_for
from support.prerequisites import require
from support.scrapes import scrape_node

ROOT = Path(__file__).parents[3]
ROW = re.compile(r"^\| `(\w+)` \| (\w+) \| (.*?) \| (.+) \|$", re.MULTILINE)
LEASES = 3 * LEASE_SERIES_MAX
MISNAMED = "leaderlease_acceptors_total"
"""A gauge with a counter suffix. promtool flags the name, but etcd users expect it."""


class Told(NamedTuple):
    """The type and labels of one metric, as listed in docs/metrics.md."""

    kind: str
    labels: frozenset[str]


def _page() -> dict[str, dict[str, Told]]:
    sections = re.split(r"^## (\w+)$", (ROOT / "docs/metrics.md").read_text(), flags=re.MULTILINE)[1:]
    found = {}
    for title, text in zip(sections[::2], sections[1::2], strict=True):
        rows = ROW.findall(text)
        assert len(rows) == text.count("\n| `"), f"a row of {title} is malformed"
        found[title] = {name: Told(kind, frozenset(re.findall(r"`(\w+)`", labels))) for name, kind, labels, _ in rows}
    return found


def _scraped(text: str) -> dict[str, Told]:
    found = {}
    for family in text_string_to_metric_families(text):
        name = family.name + ("_total" if family.type == "counter" else "")
        labels = frozenset(label for sample in family.samples for label in sample.labels) - {"le"}
        found[name] = Told(family.type, labels)
    return found


def _disagreements(told: Mapping[str, Told], real: Mapping[str, Told], absent: set[str]) -> list[str]:
    lines = [f"{name} is not on the page" for name in real if name not in told]
    lines += [f"{name} does not exist" for name in told if name not in real and name not in absent]
    for name in told.keys() & real.keys():
        if told[name].kind != real[name].kind:
            lines.append(f"{name} is a {real[name].kind}")
        if real[name].labels and told[name].labels != real[name].labels:
            lines.append(f"{name} has labels {sorted(real[name].labels)}")
    return lines


def _holder(number: int) -> Holder:
    return Holder(f"app-{number}", "", f"{number:032x}")


@pytest.mark.slow
def test_documented_metrics_match_those_exported_by_node_and_sidecar(plant: Any) -> None:
    """Names, types and labels are compared. The certificate metrics need TLS and have a separate test."""
    page = _page()
    needs_tls = {name for name in page["Node"] if "_certificate_" in name}
    needs_pass_through = {"leaderlease_endpoint_upstream_connections", "leaderlease_endpoint_refused_writes_total"}
    assert not _disagreements(page["Node"], _scraped(plant.node), needs_tls)
    assert not _disagreements(page["Sidecar"], _scraped(plant.sidecar), set())
    assert not _disagreements(page["Endpoint"], _scraped(plant.endpoint), needs_pass_through)


def test_documented_metrics_match_those_exported_by_the_operator() -> None:
    """The comparison includes the gauges that the operator computes at scrape time."""
    metrics = Metrics()
    folder = ROOT / "operator/leaderlease/controller"
    source = "".join(path.read_text() for path in folder.rglob("*.py"))
    gauges = re.findall(r'"(leaderlease_\w+)": \(', source)
    metrics.gauges(lambda: dict.fromkeys(gauges, ("", 0.0)))
    metrics.leases(
        lambda key: {"namespace": key[0], "lease": key[1]},
        demand=lambda: {("shop", "billing"): 1},
        repeats=lambda: {("shop", "billing"): 7},
        shards=lambda: {("shop", "queues"): (15, 16)},
    )
    metrics.certificates(lambda: [({"leaf": 1.0, "webhook": 2.0}, False)])
    for one in vars(metrics).values():
        if isinstance(one, Counter | Histogram) and one._labelnames:
            one.labels(*["x"] * len(one._labelnames))
    assert not _disagreements(_page()["Operator"], _scraped(generate_latest(metrics.registry).decode()), set())


@pytest.mark.slow
def test_metrics_pass_promtool_check(plant: Any) -> None:
    """Names, units and help texts follow the Prometheus conventions, except for ``MISNAMED``."""
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    for text in (plant.node, plant.sidecar, plant.endpoint):
        command = ["promtool", "check", "metrics"]
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=30, check=False)
        complaints = [line for line in (done.stdout + done.stderr).splitlines() if not line.startswith(MISNAMED)]
        assert not complaints


def test_metrics_report_a_lost_member_and_the_learner_that_replaces_it() -> None:
    """A member is reported as lost only while a learner has the same name.

    The learner is reported as behind until it has finished copying the data.
    """
    cluster = Cluster()

    def read() -> list[float]:
        values = dict(line.rsplit(" ", 1) for line in scrape_node(cluster[1]).splitlines())
        return [float(values[f"leaderlease_{name}"]) for name in ('peer_lost{peer="3"}', "learners", "learners_behind")]

    cluster.crash(3)
    assert read() == [0, 0, 0]
    cluster.add_learner(4)
    cluster[1].changes.introduce(Member("4", "3", "3:7401"))
    assert read() == [1, 1, 1]
    cluster.run(3_000)
    assert read() == [1, 1, 0]


@pytest.mark.slow
def test_withdrawn_leases_do_not_count_toward_the_time_series_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Withdrawn leases get no time series, even if their names sort first."""
    cluster = Cluster(1)
    node = cluster[1]
    node.sessions.declarations.is_automatic = False
    once, held = f"shop/a-{LEASE_SERIES_MAX}", "shop/zzz"
    for number in range(LEASE_SERIES_MAX + 1):
        client, who = node.client(), _holder(number)
        client.tell(wire.DeclareRequest(900, f"shop/a-{number}", wire.Spec(1_000)))
        cluster.run()
        client.acquire(who, name=f"shop/a-{number}")
        cluster.run()
        client.release(who, name=f"shop/a-{number}")
        if number % 2:
            client.tell(wire.DeclareRequest(901, f"shop/a-{number}", None))
        cluster.run()
    client = node.client()
    client.tell(wire.DeclareRequest(902, held, wire.Spec(3_600_000)))
    cluster.run()
    client.acquire(_holder(0), name=held)
    cluster.run()
    text = scrape_node(node)
    assert '\nleaderlease_has_leader{lease="zzz",namespace="shop"} 1.0\n' in text
    assert '\nleaderlease_has_leader{lease="a-0",namespace="shop"} 0.0\n' in text
    assert 'lease="a-1"' not in text
    assert f'lease="{once.partition("/")[2]}"' in text
    assert "\nleaderlease_lease_series_dropped 0.0\n" in text

    monkeypatch.setattr("leaderlease.node.metrics.LEASE_SERIES_MAX", 1)
    assert re.findall(r'\nleaderlease_has_leader\{lease="(.*?)"', scrape_node(node)) == ["zzz"]


@pytest.mark.slow
def test_per_lease_series_are_capped_and_dropped_series_are_counted() -> None:
    cluster = Cluster(1)
    node = cluster[1]
    client = node.client()
    for number in range(LEASES):
        client.acquire(_holder(number), duration_ms=3_600_000, name=f"shop/lease-{number}")
        if number % 500 == 499:
            cluster.run()
    text = scrape_node(node)
    assert text.count("\nleaderlease_has_leader{") == LEASE_SERIES_MAX
    assert text.count("\nleaderlease_term{") == LEASE_SERIES_MAX
    assert text.count("\nleaderlease_candidates_waiting{") == LEASE_SERIES_MAX
    assert f"\nleaderlease_lease_series_dropped {LEASES - LEASE_SERIES_MAX}.0\n" in text
    assert f'\nleaderlease_leases{{state="held"}} {LEASES}.0\n' in text


def test_wanted_lease_gets_its_series_before_held_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.node.metrics.LEASE_SERIES_MAX", 1)
    cluster = Cluster(1)
    cluster[1].client().acquire(_holder(1), duration_ms=60_000, name="shop/held")
    cluster.run()
    cluster[1].sessions.declarations.is_automatic = False
    cluster[1].client().acquire(_holder(2), name="shop/undeclared")
    cluster.run(100)
    assert 'leaderlease_candidates_refused{lease="undeclared",namespace="shop"} 1.0' in scrape_node(cluster[1])


def test_scrape_does_not_iterate_over_all_vacant_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    """With a million vacant leases, a full scan would delay keepalives long enough for short leases to expire."""
    monkeypatch.setattr("leaderlease.node.metrics.LEASE_SERIES_MAX", 2)
    cluster = Cluster(1)
    for number in range(10):
        cluster[1].client().acquire(_holder(number), name=f"shop/lease-{number}")
    cluster.run(2_000)
    # Reading this register would raise an exception.
    monkeypatch.setitem(cluster[1].driver.acceptor.registers, "l/shop/lease-9", object())
    text = scrape_node(cluster[1])
    assert '\nleaderlease_leases{state="vacant"} 10.0\n' in text
    assert "\nleaderlease_lease_series_dropped 8.0\n" in text


def test_metrics_report_leaderless_lease_with_waiting_candidate() -> None:
    """Two of three nodes are down, so the waiting candidate cannot be elected."""
    cluster = Cluster()
    held = cluster[1].client()
    held.acquire(_holder(1))
    cluster.run()
    waiting = Client(cluster[1], "another")
    waiting.acquire(_holder(2))
    cluster.run()
    labels = '{lease="lock",namespace="shop"}'
    assert NAME == "shop/lock"
    text = scrape_node(cluster[1])
    assert f"leaderlease_has_leader{labels} 1.0" in text
    assert f"leaderlease_candidates_waiting{labels} 1.0" in text
    assert "leaderlease_leases_wanted 0.0" in text
    cluster.crash(2)
    cluster.crash(3)
    held.cut()
    cluster.run(5_000)
    text = scrape_node(cluster[1])
    assert f"leaderlease_has_leader{labels} 0.0" in text
    assert f"leaderlease_candidates_waiting{labels} 1.0" in text
    assert "leaderlease_leases_wanted 1.0" in text
    assert "leaderlease_quorum_available 0.0" in text
    assert 'leaderlease_peer_disconnects_total{peer="2"} 1.0' in text


def test_metrics_count_a_lease_as_lost_when_it_expires_but_not_when_it_is_released() -> None:
    """A periodic job that releases its lease after every run must not look like a failing holder."""
    cluster = Cluster()
    taken = 'leaderlease_term_taken{lease="lock",namespace="shop"}'
    for number in range(HISTORY_MAX):
        client = cluster[1].client()
        client.acquire(_holder(number))
        cluster.run()
        assert f"{taken} 0.0" in scrape_node(cluster[1]) or number >= HISTORY_MAX // 2
        client.release(_holder(number))
        cluster.run()
    assert taken not in scrape_node(cluster[1]), "the series is omitted once the history is truncated"
    client = cluster[1].client()
    client.acquire(_holder(99))
    cluster.run()
    client.cut()
    cluster.run(5_000)
    assert f"{taken} {HISTORY_MAX + 1}.0" in scrape_node(cluster[1])


def test_metrics_report_the_last_lost_term_correctly_when_term_numbers_are_skipped() -> None:
    cluster = Cluster()
    client, successor = cluster[1].client(), cluster[1].client()
    client.acquire(_holder(1), duration_ms=60_000)
    cluster.run()
    cluster[1].changes.answer(MembersRequest(1, compact=1, above=4711))
    cluster.run(800)
    successor.acquire(_holder(2))
    cluster.run()
    client.release(_holder(1), successor=_holder(2).name)
    cluster.run(1_000)
    assert 'leaderlease_term{lease="lock",namespace="shop"} 4712.0' in scrape_node(cluster[1])
    assert 'leaderlease_term_taken{lease="lock",namespace="shop"} 1.0' in scrape_node(cluster[1])


def test_peer_clock_rate_metrics_are_exported_after_enough_pings() -> None:
    cluster = Cluster()
    driver = cluster[1].driver
    assert "\nleaderlease_clock_rate_error_ppm{" not in scrape_node(cluster[1])
    for sent_us in range(0, 2 * SPAN_MIN_US, 500_000):
        driver.stats.peer("2").answered(sent_us, sent_us + 200, int((sent_us + 100) * 1.0003))
    served = scrape_node(cluster[1])
    rate = re.search(r'\nleaderlease_clock_rate_error_ppm{peer="2"} (\S+)\n', served)
    doubt = re.search(r'\nleaderlease_clock_rate_doubt_ppm{peer="2"} (\S+)\n', served)
    assert rate is not None
    assert doubt is not None
    assert float(rate[1]) == pytest.approx(300, abs=float(doubt[1]))


def test_certificate_metrics_reflect_certificates_in_use(tmp_path: Path) -> None:
    """Invalid certificate files are reported but do not change the expiry metrics. Valid files count as a reload."""
    authority = trustme.CA()
    files = issue_files(authority, tmp_path)
    context = tls.server_context(*files, require_client=True)
    reloader = Reloader(files, (context,))
    node = Cluster()[1]
    found = _scraped(scrape_node(node, reloader))
    told = {name: one for name, one in _page()["Node"].items() if "_certificate_" in name}
    assert {name: found[name] for name in told} == told
    before = dict(reloader.ends_s())
    assert all(end_s > time.time() for end_s in before.values())
    files[1].write_text("no key")
    assert not reloader.poll()
    assert "\nleaderlease_certificate_refused 1.0\n" in scrape_node(node, reloader)
    assert reloader.ends_s() == before
    issue_files(authority, tmp_path)
    assert reloader.poll()
    text = scrape_node(node, reloader)
    assert "\nleaderlease_certificate_refused 0.0\n" in text
    assert "\nleaderlease_certificate_reloads_total 1.0\n" in text


def _of_set(cluster: Cluster, metric: str) -> float:
    (value,) = re.findall(rf'\nleaderlease_{metric}{{lease="lock",namespace="shop"}} (\S+)', scrape_node(cluster[1]))
    return float(value)


def test_grant_of_a_key_counts_for_its_set_and_not_as_a_change_of_leader() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(60_000, keys=True))
    assert _of_set(cluster, "parts_granted_total") == 0
    for number, name in enumerate((f"{NAME}/a", f"{NAME}/b", "shop/single")):
        cluster[1].client().acquire(_holder(number), name=name)
        cluster.run()
    assert _of_set(cluster, "parts_granted_total") == 2
    assert '\nleaderlease_leader_changes_total{reason="acquired"} 1.0\n' in scrape_node(cluster[1])


@pytest.mark.parametrize(
    ("seats", "shards", "surplus"),
    [
        ("a", "aaaaa", 0),
        ("ab", "aaabb", 0),
        ("ab", "aabbb", 1),
        ("ab", "aaaaa", 2),
        ("ab", "aa", 0),
        ("b", "aaabb", 3),
        ("aa", "aaaaa", 0),
        ("", "aa", 2),
    ],
)
def test_surplus_counts_the_shards_beyond_the_share_of_their_owner(seats: str, shards: str, surplus: int) -> None:
    """Each letter is the holder of one seat or shard. A paused set moves no shards, so it has no surplus."""
    cluster = Cluster()
    declare(cluster, wire.Spec(60_000, shards=5))
    parts = [(seat_name(NAME, number), who) for number, who in enumerate(seats)]
    parts += [(shard_name(NAME, number), who) for number, who in enumerate(shards)]
    for number, (name, who) in enumerate(parts):
        cluster[1].client().acquire(Holder(who, "", f"{number:032x}"), name=name)
        cluster.run()
    assert _of_set(cluster, "shards_surplus") == surplus
    declare(cluster, wire.Spec(60_000, shards=5, mode="Paused"))
    assert _of_set(cluster, "shards_surplus") == 0


def test_seat_that_a_crashed_replica_has_left_causes_no_surplus() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(60_000, shards=2))
    healthy, crashed = cluster[1].client(), cluster[1].client()
    for number, name in enumerate((seat_name(NAME, 0), shard_name(NAME, 0), shard_name(NAME, 1))):
        healthy.acquire(Holder("a", "", f"{number:032x}"), name=name)
    crashed.acquire(Holder("b", "", "f" * 32), name=seat_name(NAME, 1))
    cluster.run()
    assert _of_set(cluster, "shards_surplus") == 1
    renew_for(cluster, healthy, 12_000)
    assert _of_set(cluster, "shards_surplus") == 0
