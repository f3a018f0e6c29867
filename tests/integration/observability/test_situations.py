"""The table of situations: in each, every instrument must agree with what really happened.

A situation happens to a whole installation in virtual time (``support/staged/``). Six minutes later, the test reads
``status``, ``why``, the page, the probes and the custom resources. promtool then runs the rules and the dashboard over
all scrapes. To reach the alerts that wait longer, it repeats the last five minutes of the scrapes.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest

from support import dashboard, panels
from support.dashboard import FIRING, LEADERS, TOLERANCE, Shown
from support.durations import SHORT_LEASE
from support.processes import Quorum
from support.prometheus import Prometheus
from support.sidecars import Sidecars
from support.staged import alertmanager, happenings, instruments
from support.staged.happenings import EXPORTS
from support.staged.series import EVALUATION_S, PERIOD_S, RULES, SCRAPE_S, Labels, Series, Vector
from support.staged.shop import KEYS, LEASES, NAMESPACE, NODES, SHARD_COUNT, SHARDS, SYSTEM, Shop, opened
from support.waiting import PATIENCE_S

ALL = (*LEASES, KEYS, SHARDS)
NONE = Shown("None", "green")
NO_MAJORITY = Shown("No majority", "red")


@dataclass(frozen=True)
class Row:
    """What happens, and what the instruments must say afterwards. The defaults are those of a healthy installation.

    Attributes:
        certificate_days: How long the certificate lasts. Without one, there is no TLS, and pods need no token.
        minutes: How long the alerts are watched after the other instruments were read.
        ready: The nodes whose ``/readyz`` answers 200.
        status: The exit code of ``status``.
        tolerates: The further failures, by ``status``, the page, the custom resources, the metrics and the dashboard.
        names: What ``status``, the page and the LeaderQuorum must all mention.
        quorum: The conditions of the LeaderQuorum that report trouble, each with its reason.
        why: For each lease or set in trouble, the exit code of ``why``, and the cause that all instruments give.
        leases: The conditions that report trouble in the LeaderLeases of ``why``.
        pages, warns: The critical alerts and the others that reach a person, once for each time.
        leaderless, firing: The first and the last tile of the dashboard's first row. Of the last, the worst colour.
        nodes: The state of each node on the dashboard.
        names_last_holders: Whether the page and ``why`` name the leaders from before, as the last known holders.
    """

    happens: Callable[[Shop], None]
    certificate_days: float | None = None
    minutes: int = 15
    ready: Sequence[str] = tuple(NODES)
    status: int = 0
    tolerates: int = 1
    names: Sequence[str] = ()
    quorum: Mapping[str, str] = field(default_factory=dict)
    why: Mapping[str, tuple[int, str]] = field(default_factory=dict)
    leases: Mapping[str, str] = field(default_factory=dict)
    pages: Sequence[str] = ()
    warns: Sequence[str] = ()
    leaderless: Shown = NONE
    firing: str = "green"
    nodes: Sequence[str] = ("Working", "Working", "Working")
    names_last_holders: bool = False


HEALTHY = {
    "healthy and idle": Row(happenings.nothing),
    "healthy with busy keys and moving shards": Row(happenings.keys_are_busy_and_shards_move),
    "healthy with a scheduled job": Row(happenings.a_job_runs_every_minute),
    "an ordinary failover": Row(happenings.the_leader_crashes),
    "a rolling upgrade": Row(happenings.everything_is_upgraded),
}
TROUBLED = {
    "one node down": Row(
        happenings.a_node_crashes,
        ready=("node-0", "node-1"),
        tolerates=0,
        names=("node-2",),
        warns=("MemberDown", "QuorumDegraded"),
        firing="orange",
        nodes=("Working", "Working", "Down"),
    ),
    "one link down": Row(
        happenings.a_link_breaks,
        tolerates=0,
        names=("link", "node-0", "node-1"),
        quorum={"Impaired": "LinkBroken"},
        warns=("LinkDown", "LinkDown", "QuorumDegraded"),
        firing="orange",
    ),
    "one stalled disk": Row(
        happenings.a_disk_stalls_at_every_write,
        tolerates=0,
        names=("disk", "node-2"),
        quorum={"Impaired": "DiskStalled"},
        pages=("DiskStalled",),
        warns=("DiskStalled", "QuorumDegraded"),
        firing="red",
        nodes=("Working", "Working", "Disk stalled"),
    ),
    "a lost majority": Row(
        happenings.two_nodes_crash,
        ready=(),
        status=75,
        tolerates=-1,
        names=("node-1", "node-2"),
        quorum={"Available": "NoMajority"},
        why=dict.fromkeys(ALL, (75, "NoMajority")),
        leases={"Ready": "NoMajority", "QuorumAvailable": "NoMajority"},
        pages=("QuorumLost",),
        leaderless=NO_MAJORITY,
        firing="red",
        nodes=("No majority", "Down", "Down"),
        names_last_holders=True,
    ),
    "the hour after a lost majority": Row(happenings.two_nodes_crash_and_return, minutes=60, pages=("QuorumLost",)),
    "the wait for a new era": Row(
        happenings.two_disks_are_lost_and_given_up,
        ready=(),
        status=69,
        tolerates=-1,
        names=("era",),
        quorum={"Available": "NewEra"},
        why=dict.fromkeys(ALL, (75, "WaitingForEra")),
        leases={"Ready": "WaitingForEra", "QuorumAvailable": "WaitingForEra"},
        pages=("QuorumLost",),
        warns=("WaitingForEra",),
        leaderless=NO_MAJORITY,
        firing="red",
        nodes=("Waits for a new era",) * 3,
    ),
    "a certificate near its end": Row(
        happenings.nothing,
        certificate_days=1,
        names=("certificate", "expires"),
        quorum={"CertificateExpiresSoon": "NotRenewed"},
        pages=("CertificateExpiresSoon",),
        warns=("CertificateExpiresSoon",) * len((*NODES, "operator")),
        firing="red",
    ),
    "all candidates of a lease refused": Row(
        partial(happenings.new_pods_are_not_admitted, "billing"),
        certificate_days=60,
        why={"billing": (77, "NotAdmitted")},
        leases={"Ready": "NotAdmitted", "LeaderElected": "NotAdmitted"},
        pages=("CandidatesBlocked",),
        leaderless=Shown("1", "red"),
        firing="red",
    ),
    "all callers of keys refused": Row(
        partial(happenings.new_pods_are_not_admitted, KEYS),
        certificate_days=60,
        why={KEYS: (77, "NotAdmitted")},
        pages=("SetBlocked",),
        warns=("SetBlocked",),
        firing="red",
    ),
    "all candidates for shards refused": Row(
        partial(happenings.new_pods_are_not_admitted, SHARDS),
        certificate_days=60,
        why={SHARDS: (77, "NotAdmitted")},
        leases={"FullyOwned": "NoCandidate"},
        pages=("ShardsUnowned",),
        warns=("SetBlocked",),
        firing="red",
    ),
    "a drain that hangs": Row(
        happenings.the_work_of_moving_shards_hangs,
        why={EXPORTS: (77, "DrainStuck")},
        leases={"FullyOwned": "DrainStuck"},
        warns=("DrainStuck",),
        firing="orange",
    ),
}
TABLE = HEALTHY | TROUBLED

GOOD_WHEN_TRUE = ("Ready", "LeaderElected", "FullyOwned", "QuorumAvailable", "Available", "MembershipSettled")
TOLERANCE_TILES = {1: Shown("1", "green"), 0: Shown("0", "orange"), -1: NO_MAJORITY}
COLOURS = ("green", "blue", "orange", "red")
NODE_STATES = "State of each node"
ALERTS = 'ALERTS{alertstate="firing"}'
TOGETHER_S = 25 * 60
"""How long two installations are watched."""

Claim = tuple[str, Any, Any]
"""An instrument, what it says, and what is true."""


def test_healthy_situations_alert_nobody_and_the_others_page_at_most_once() -> None:
    assert all(row == Row(row.happens) for row in HEALTHY.values())
    assert all(len(row.pages) <= 1 and (row.pages or row.warns) for row in TROUBLED.values())


@pytest.mark.parametrize("row", TABLE.values(), ids=TABLE)
def test_instruments_agree_with_what_happened(row: Row, tmp_path: Path) -> None:
    with opened(tmp_path, row.certificate_days) as shop:
        last = {lease: shop.leader(lease) for lease in LEASES} if row.names_last_holders else {}
        row.happens(shop)
        shop.wait(PERIOD_S + 2 * EVALUATION_S)
        with instruments.page(shop) as page:
            claims = [*_about_the_quorum(row, shop, page), *_about_leases(row, shop, page, last), *_about_times(shop)]
        leaders = {lease: shop.leader(lease) for lease in LEASES}
    claims += _in_prometheus(row, shop, leaders, tmp_path)
    untrue = [f"{instrument}: {said!r}, and not {true!r}" for instrument, said, true in claims if said != true]
    assert not untrue, "\n".join(untrue)


REPEATED = {
    "a node crashes every 50 s": Row(happenings.a_node_crashes_again_and_again, warns=("MemberDown",)),
    "a link breaks each minute": Row(
        partial(happenings.links_break_each_minute, [("node-0", "node-1")]), warns=("LinkDown", "LinkDown")
    ),
    "the majority is lost for 20 s of each minute": Row(
        partial(happenings.links_break_each_minute, list(combinations(NODES, 2))), pages=("QuorumLost",)
    ),
}
"""Faults that come and go. Only the alerts are compared, because the other instruments show a moment."""


@pytest.mark.parametrize("row", REPEATED.values(), ids=REPEATED)
def test_fault_that_comes_and_goes_reaches_a_person_once(row: Row, tmp_path: Path) -> None:
    with opened(tmp_path) as shop:
        row.happens(shop)
    shop.series.repeat(60 * row.minutes)
    notified = _notified(shop.series, tmp_path)
    assert _names(notified, is_critical=True) == list(row.pages)
    # Warnings about the first outages precede the page.
    assert row.pages or _names(notified, is_critical=False) == list(row.warns)


@pytest.mark.slow
@pytest.mark.parametrize("label", ["quorum", "cluster"])
@pytest.mark.parametrize("neighbour", ["healthy and idle", "a lost majority"])
def test_situations_alert_alike_beside_another_quorum(label: str, neighbour: str, tmp_path: Path) -> None:
    """Both have the same names, and share Prometheus and Alertmanager. Two releases scrape each sidecar."""

    def record(name: str, folder: str) -> Series:
        row = TABLE[name]
        (tmp_path / folder).mkdir()
        with opened(tmp_path / folder, row.certificate_days) as shop:
            row.happens(shop)
            shop.wait(PERIOD_S + 2 * EVALUATION_S)
        shop.series.repeat(TOGETHER_S - shop.series.end_s)
        return shop.series

    def placed(place: str, labels: Labels) -> list[Labels]:
        jobs = [{}] if "quorum" in labels else [{"job": "a"}, {"job": "b"}]
        return [{**labels, "quorum": "default", label: place, **job} for job in jobs]

    staging = record(neighbour, "staging")
    for name, row in TABLE.items():
        both = Series(0)
        both.take(staging, partial(placed, "staging"))
        both.take(record(name, name), partial(placed, "production"))
        notified = _notified(both, tmp_path)
        for place, true in (("production", row), ("staging", TABLE[neighbour])):
            own = [one for one in notified if one[label] == place]
            said = _names(own, is_critical=True), _names(own, is_critical=False)
            assert said == (sorted(true.pages), sorted(true.warns)), f"{place}, with {name} in production"


def _notified(series: Series, folder: Path) -> list[Labels]:
    queries = [(ALERTS, at_s) for at_s in range(0, series.end_s + 1, EVALUATION_S)]
    results = series.ask(queries, folder)
    return alertmanager.notified([labels for labels, _ in results[query]] for query in queries)


def _names(alerts: Sequence[Labels], *, is_critical: bool) -> list[str]:
    chosen = (one for one in alerts if (one["severity"] == "critical") == is_critical)
    return sorted(one["alertname"].removeprefix("LeaderLease") for one in chosen)


def test_real_prometheus_agrees_with_the_row_of_a_lost_majority(tmp_path: Path) -> None:
    """Real processes and a real Prometheus stand in for virtual time and promtool. The alert takes 30 s."""
    row = TABLE["a lost majority"]
    with (
        Quorum(tmp_path / "quorum", 3) as quorum,
        contextlib.closing(Sidecars(tmp_path, quorum.endpoints)) as sidecars,
        contextlib.ExitStack() as stack,
    ):
        options = [f"--lease={lease}" for lease in LEASES[1:]]
        sidecar = sidecars.start("web-0", LEASES[0], *options, "--duration", SHORT_LEASE)
        targets = {node.http_port: {**SYSTEM, "pod": node.name} for node in quorum.nodes}
        prometheus = Prometheus(tmp_path, {**targets, sidecar.port: {"namespace": "test", "pod": "web-0"}}, RULES)
        stack.callback(prometheus.stop)

        def ask(query: str) -> Vector:
            return [(one["metric"], float(one["value"][1])) for one in prometheus.query(query)]

        def first_row_is_true(row: Row) -> bool:
            return all(said == true for _, said, true in _in_the_first_row(row, ask))

        prometheus.until("the sidecar leads", partial(ask, f"sum(leaderlease_is_leader) == {len(LEASES)}"))
        prometheus.until("the first row is green", partial(first_row_is_true, TABLE["healthy and idle"]))
        for node in quorum.nodes[1:]:
            node.kill()
        prometheus.until("the first row is red", partial(first_row_is_true, row), 30 + PATIENCE_S)
        # An alert that would page later is pending by now.
        critical = 'ALERTS{severity="critical"}'
        pages = [labels["alertname"].removeprefix("LeaderLease") for labels, _ in ask(critical)]
        assert pages == list(row.pages)
        assert panels.faults(prometheus, {}, needs_data=lambda query: False) == []
        assert instruments.command_at(quorum.endpoints, "status").code == row.status
        code, why = instruments.command_at(quorum.endpoints, "why", f"test/{LEASES[0]}")
        assert (code, why["reason"]) == row.why[LEASES[0]]


def _trouble(status: Mapping[str, Any]) -> dict[str, str]:
    """Return the reason of each condition that reports trouble."""
    bad = (one for one in status["conditions"] if one["status"] == str(one["type"] not in GOOD_WHEN_TRUE))
    return {one["type"]: one["reason"] for one in bad}


def _about_the_quorum(row: Row, shop: Shop, page: instruments.Page) -> Iterator[Claim]:
    code, status = instruments.command(shop, "status")
    state = page.state()
    resource = instruments.quorum_status(shop)
    yield "/readyz", tuple(filter(shop.is_ready, NODES)), row.ready
    yield "exit code of status", code, row.status
    yield "phase of the page", state["phase"], "live" if row.tolerates >= 0 else "unavailable"
    yield "conditions of the LeaderQuorum", _trouble(resource), row.quorum
    yield "tolerance in the LeaderQuorum", resource["nodeFailuresTolerated"], max(0, row.tolerates)
    texts = {"the LeaderQuorum": " ".join(one["message"] for one in resource["conditions"])}
    for instrument, health, nodes in (
        ("status", status["quorum"], status["nodes"]),
        ("the page", state["health"], state["nodes"]),
    ):
        yield f"tolerance in {instrument}", health["can_lose"], row.tolerates
        yield f"nodes in {instrument}", sorted(node["name"] for node in nodes), list(NODES)
        notes = [*health["warnings"], *(f"{node['name']}: {node['reason']}" for node in nodes if node["reason"])]
        yield f"{instrument} warns, with {notes}", bool(notes), bool(row.names)
        texts[instrument] = " ".join(notes)
    for instrument, text in texts.items():
        yield f"names in {instrument}, of {text!r}", tuple(name for name in row.names if name in text), row.names


def _about_leases(row: Row, shop: Shop, page: instruments.Page, last: dict[str, str]) -> Iterator[Claim]:
    listed = {one["name"]: one for one in page.state()["leases"]["rows"]}
    for name in dict.fromkeys((*ALL, *row.why)):
        code, why = instruments.command(shop, "why", f"{NAMESPACE}/{name}")
        resource = instruments.lease_status(shop, name)
        reason = row.why.get(name, (0, "Held" if name in LEASES else "Healthy"))
        yield f"why {name}", (code, why["reason"]), reason
        yield f"reason on the page for {name}", page.why(name)["reason"], reason[1]
        yield f"cause in {name}", resource.get("cause"), reason[1] if name in row.why else None
        yield f"conditions of {name}", _trouble(resource), row.leases if name in row.why else {}
        yield f"tolerance in {name}", resource["quorum"]["nodeFailuresTolerated"], max(0, row.tolerates)
        on_page = listed.get(f"{NAMESPACE}/{name}", {})
        if name in LEASES:
            yield f"holder in why {name}", (why["holder"] or {}).get("name", ""), shop.leader(name)
            yield f"last known holder in why {name}", (why["last_held"] or {}).get("holder"), last.get(name)
            yield f"holder on the page for {name}", on_page.get("holder", ""), last.get(name, shop.leader(name))
            yield f"holder in {name}", resource.get("holder", {}).get("identity", ""), shop.leader(name)
        elif name == SHARDS:
            owned = sum(map(shop.shards_of, shop.sidecars()))
            yield "shards on the page", on_page.get("parts", {}).get("held", 0), SHARD_COUNT if last else owned
            yield f"shards in {name}", resource.get("held"), f"{owned}/{SHARD_COUNT}" if row.tolerates >= 0 else None


def _about_times(shop: Shop) -> Iterator[Claim]:
    """Each time and each duration is right within a scrape, or unknown."""
    for lease in LEASES:
        true = shop.terms()[f"{NAMESPACE}/{lease}"]
        said = instruments.command(shop, "why", f"{NAMESPACE}/{lease}").output["transitions"]
        for term in said:
            seconds = {
                key: term[key] and term[key] / 1000 for key in ("acquired_at_ms", "ended_at_ms", "leaderless_ms")
            }
            yield from _close(f"why {lease}, term {term['term']}", list(seconds.values()), true[term["term"]])
        history = instruments.lease_status(shop, lease)["history"]
        yield f"terms in {lease}", sorted(term["term"] for term in history), sorted(true)
        for term in history:
            times = [
                term.get(key) and datetime.fromisoformat(term[key]).timestamp() for key in ("acquireTime", "endTime")
            ]
            yield from _close(f"{lease}, term {term['term']}", times, true[term["term"]])


def _close(instrument: str, said: Sequence[float | None], true: Any) -> Iterator[Claim]:
    for name, seconds, true_s in zip(true._fields, said, true, strict=False):
        if seconds is not None:
            yield f"{name} in {instrument}", seconds, pytest.approx(true_s, abs=SCRAPE_S, rel=0)


def _in_prometheus(row: Row, shop: Shop, leaders: Mapping[str, str], folder: Path) -> Iterator[Claim]:
    series = shop.series
    read_at_s = series.end_s
    series.repeat(60 * row.minutes)
    metrics = {
        "can_lose": "min(leaderlease_can_lose >= 0) or vector(-1)",
        "has_leader": f'max by (lease) (leaderlease_has_leader{{namespace="{NAMESPACE}"}}) == 1',
        "is_leader": "leaderlease_is_leader == 1",
        "leader_changes": "max(sum by (pod) (leaderlease_leader_changes_total))",
        "leaderless": "max(leaderlease_leaderless_seconds_total)",
    }
    evaluations = range(0, series.end_s + 1, EVALUATION_S)
    queries = [
        *((expression, read_at_s) for expression in metrics.values()),
        *((ALERTS, at_s) for at_s in evaluations),
        *((dashboard.query_of(title), series.end_s) for title in (LEADERS, TOLERANCE, FIRING, NODE_STATES)),
        # An ambiguous match of labels is an error only with some data, so each query runs throughout.
        *((query, at_s) for _, query in dashboard.queries(60) for at_s in range(60, read_at_s + 1, 60)),
    ]
    results = series.ask(queries, folder)
    now = {name: results[expression, read_at_s] for name, expression in metrics.items()}
    led = {lease: pod for lease, pod in leaders.items() if pod}
    terms = [term for terms in shop.terms().values() for term in terms.values()]
    leaderless_s = sum(term.leaderless_s or 0 for term in terms)
    for _, seconds in now["leaderless"]:
        yield "leaderlease_leaderless_seconds_total", seconds, pytest.approx(leaderless_s, abs=SCRAPE_S)
    for _, count in now["leader_changes"]:
        # A node that has restarted has counted fewer.
        yield "leaderlease_leader_changes_total beyond the terms", max(0, count - len(terms)), 0
    yield "leaderlease_can_lose", now["can_lose"], [({}, row.tolerates)]
    yield "leaderlease_has_leader", {labels["lease"] for labels, _ in now["has_leader"]}, set(led)
    yield "leaderlease_is_leader", {labels["lease"]: labels["pod"] for labels, _ in now["is_leader"]}, led

    notified = alertmanager.notified([labels for labels, _ in results[ALERTS, at_s]] for at_s in evaluations)
    for what, is_critical, true in (("pages", True, row.pages), ("warnings", False, row.warns)):
        yield what, _names(notified, is_critical=is_critical), sorted(true)
    yield from _in_the_first_row(row, lambda query: results[query, series.end_s])
    states = {labels["pod"]: value for labels, value in results[dashboard.query_of(NODE_STATES), series.end_s]}
    yield NODE_STATES, tuple(dashboard.shown(NODE_STATES, states[name]).text for name in NODES), row.nodes


def _in_the_first_row(row: Row, ask: Callable[[str], Vector]) -> Iterator[Claim]:
    def tiles(title: str) -> list[Shown]:
        return [dashboard.shown(title, value) for _, value in ask(dashboard.query_of(title))]

    yield LEADERS, tiles(LEADERS), [row.leaderless]
    yield TOLERANCE, tiles(TOLERANCE), [TOLERANCE_TILES[row.tolerates]]
    yield FIRING, max((tile.colour for tile in tiles(FIRING)), key=COLOURS.index, default=None), row.firing
