"""What the dashboard shows in the situations and panels that ``test_situations.py`` lacks, from written series."""

import json
import shutil
import subprocess
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from support import dashboard
from support.alerts import LEASE, QUORUM, Series, named
from support.dashboard import FIRING, LEADERS, TOLERANCE
from support.prerequisites import require

LEASES = "When each lease had a leader"
NODES = "State of each node"
LINKS = "Connections between nodes"
SIDECARS = "Sidecars that cannot reach a majority"
CERTIFICATES = "Time until certificates expire"
OPERATOR = "State of the operator"
NAMES = ("node-0", "node-1", "node-2")
SET = {"namespace": "shop", "lease": "queues"}
GONE = "1 1 stale"
"""The samples of a target that no longer answers."""
DAY_S = 86400
AT_S = 120


class Tile(NamedTuple):
    labels: Mapping[str, str]
    value: float
    text: str
    colour: str


class Situation(NamedTuple):
    """Series, and all that some panels must show for them. A number is a constant series."""

    series: Mapping[str, float | str]
    panels: Mapping[str, Sequence[Tile]]
    selection: dashboard.Selection | None = None


def quorum(
    name: str = "default", *, down: Sequence[str] = (), cut: Sequence[str] = (), leader: int = 1, waiting: int = 1
) -> dict[str, float | str]:
    """Return the series of three nodes and one lease. ``cut`` names both ends of a broken link."""
    series: dict[str, float | str] = {}
    for pod in NAMES:
        node = {"quorum": name, "pod": pod}
        if pod in down:
            series[named("quorum_available", node)] = GONE
            continue
        peers = {peer: peer not in down and {pod, peer} != set(cut) for peer in NAMES if peer != pod}
        series |= {named("peer_connected", node, peer=peer): int(is_up) for peer, is_up in peers.items()}
        series |= {
            named("quorum_available", node): int(any(peers.values())),
            named("can_lose", node): sum(peers.values()) - 1,
            named("caught_up", node): 1,
            named("disk_stalled", node): 0,
            named("has_leader", node, **LEASE): leader,
            named("candidates_waiting", node, **LEASE): waiting,
            named("candidates_refused", node, **LEASE): 0,
        }
    return series


def at(pod: str) -> dict[str, str]:
    return {**QUORUM, "pod": pod}


def nodes(*states: tuple[float, str, str]) -> list[Tile]:
    return [Tile(at(pod), *state) for pod, state in zip(NAMES, states, strict=True)]


def firing(name: str, severity: str, **labels: str) -> Series:
    more = "".join(f', {key}="{value}"' for key, value in labels.items())
    return {f'ALERTS{{alertname="LeaderLease{name}", alertstate="firing", severity="{severity}"{more}}}': "1x8"}


RULES = {'leaderlease:quorum_available:max{quorum="default"}': 1}
STANDBY = {named("is_leader", LEASE, pod="a"): 0}
WORKING = (1, "Working", "green")
NO_MAJORITY = (-1, "No majority", "red")
DOWN = (-2, "Down", "red")
ALL_LED = {LEADERS: [Tile({}, 0, "None", "green")]}
ONE_LEADERLESS = {LEADERS: [Tile({}, 1, "1", "red")], LEASES: [Tile(LEASE, -3, "No leader", "red")]}
SURVIVES_ONE = {TOLERANCE: [Tile(QUORUM, 1, "1", "green")]}
SURVIVES_NONE = {TOLERANCE: [Tile(QUORUM, 0, "0", "orange")]}
LOST = {LEADERS: [Tile({}, *NO_MAJORITY)], TOLERANCE: [Tile(QUORUM, *NO_MAJORITY)]}
QUIET = {FIRING: [Tile({"alertname": "Now"}, 0, "None", "green")]}
TWO_QUORUMS = {
    **quorum(),
    **quorum("other", down=NAMES[1:]),
    **RULES,
    **firing("QuorumLost", "critical", quorum="other"),
}

SITUATIONS = {
    "nothing is scraped": Situation({}, {panel["title"]: [] for panel in dashboard.panels()}),
    "only a sidecar is scraped": Situation(STANDBY, {LEADERS: [], TOLERANCE: [], FIRING: []}),
    "healthy hosts without rules, operator, sidecars and TLS": Situation(
        quorum(),
        {**ALL_LED, **SURVIVES_ONE, NODES: nodes(WORKING, WORKING, WORKING)}
        | {FIRING: [], OPERATOR: [], SIDECARS: [], CERTIFICATES: []},
    ),
    "healthy with rules and an operator": Situation(
        {**quorum(), **RULES, named("reconcile_is_active", at("a")): 0, named("reconcile_is_active", at("b")): 1},
        {**ALL_LED, **SURVIVES_ONE, **QUIET, OPERATOR: [Tile(QUORUM, 1, "Active", "green")]},
    ),
    "nobody wants the lease": Situation(
        quorum(leader=0, waiting=0), {**ALL_LED, LEASES: [Tile(LEASE, 0, "No candidates", "gray")]}
    ),
    "callers wait for keys or shards": Situation(
        {**quorum(), named("parts_held", at("node-0"), **SET): 0, named("candidates_waiting", at("node-0"), **SET): 9},
        ALL_LED,
    ),
    "one node lags after a failover": Situation({**quorum(), named("has_leader", at("node-1"), **LEASE): 0}, ALL_LED),
    "a failover is under way": Situation({**quorum(leader=0), **STANDBY}, {**ONE_LEADERLESS, **SURVIVES_ONE}),
    "a node catches up in a rolling upgrade": Situation(
        {**quorum(), named("caught_up", at("node-2")): 0},
        {**ALL_LED, NODES: nodes(WORKING, WORKING, (0, "Catching up", "orange"))},
    ),
    "one link is down": Situation(
        quorum(cut=NAMES[:2]),
        {
            **ALL_LED,
            **SURVIVES_NONE,
            LINKS: [
                Tile(
                    {**at(pod), "peer": peer},
                    *(1, "Connected", "green") if "node-2" in (pod, peer) else (0, "Broken", "red"),
                )
                for pod in NAMES
                for peer in NAMES
                if peer != pod
            ],
        },
    ),
    "the majority is lost, and the last node still knows a leader": Situation(
        quorum(down=NAMES[1:]),
        {**LOST, LEASES: [Tile(LEASE, *NO_MAJORITY)], NODES: nodes(NO_MAJORITY, DOWN, DOWN)},
    ),
    "the majority is lost, and the candidates have left": Situation(
        quorum(down=NAMES[1:], leader=0, waiting=0), {**LOST, LEASES: [Tile(LEASE, *NO_MAJORITY)]}
    ),
    "the majority is back": Situation(
        {**quorum(), **{named("can_lose", at(pod)): "-1x6 1 1" for pod in NAMES}}, {**ALL_LED, **SURVIVES_ONE}
    ),
    "all nodes are down": Situation(
        quorum(down=NAMES),
        {LEADERS: [Tile({}, -2, "No node answers", "red")], TOLERANCE: [Tile(QUORUM, -2, "No node answers", "red")]},
    ),
    "one of two quorums has no majority": Situation(
        TWO_QUORUMS,
        {
            LEADERS: LOST[LEADERS],
            TOLERANCE: [*SURVIVES_ONE[TOLERANCE], Tile({"quorum": "other"}, *NO_MAJORITY)],
            FIRING: [Tile({"alertname": "LeaderLeaseQuorumLost"}, 3, "critical", "red")],
        },
    ),
    "the healthy one of two quorums is selected": Situation(
        TWO_QUORUMS, {**ALL_LED, **SURVIVES_ONE, **QUIET}, {"quorum": ["default"]}
    ),
    "a lease of the same name has a leader in another quorum": Situation(
        {**quorum(leader=0), **quorum("other")}, ONE_LEADERLESS
    ),
    "a sidecar leads that lease in a quorum that is not selected": Situation(
        {
            **quorum(leader=0, waiting=0),
            **quorum("other"),
            named("is_leader", at("a"), **LEASE): 0,
            named("is_leader", LEASE, quorum="other", pod="a"): 1,
        },
        ONE_LEADERLESS,
        {"quorum": ["default"]},
    ),
    "certificates are near their end": Situation(
        {
            named("certificate_expiry_timestamp_seconds", at("node-0"), kind="leaf"): AT_S + 3 * DAY_S,
            named("certificate_expiry_timestamp_seconds", at("node-1"), kind="leaf"): AT_S + 90 * DAY_S,
            named("certificate_expiry_timestamp_seconds", at("node-0"), kind="authority"): AT_S - 1,
        },
        {
            CERTIFICATES: [
                Tile({**QUORUM, "kind": "leaf"}, 3 * DAY_S, "259200", "orange"),
                Tile({**QUORUM, "kind": "authority"}, 0, "Expired", "red"),
            ]
        },
    ),
    "all candidates are unhealthy": Situation({**quorum(leader=0, waiting=0), **STANDBY}, ONE_LEADERLESS),
    "the pods have no sidecars": Situation(
        {**quorum(leader=0, waiting=0), named("pods_without_leader", at("a"), **LEASE): 2}, ONE_LEADERLESS
    ),
    "the API server still elects during a migration": Situation(
        {
            **quorum(leader=0, waiting=0),
            **STANDBY,
            named("pods_without_leader", at("a"), **LEASE): 0,
            named("candidates_refused", at("node-0"), **LEASE): 1,
        },
        ALL_LED,
    ),
    "a sidecar's lease belongs to a quorum that is not selected": Situation(
        {**quorum("other", leader=0), **STANDBY, named("quorum_available", at("a")): 1, named("can_lose", at("a")): 0},
        ALL_LED,
        {"quorum": ["default"]},
    ),
    "a sidecar is cut off": Situation(
        {
            **quorum(),
            **RULES,
            **firing("SidecarStale", "warning"),
            named("connected", {"pod": "a"}): 0,
            named("lease_fresh", LEASE, pod="a"): 0,
            named("connected", {"pod": "b"}): 1,
        },
        {
            SIDECARS: [Tile({}, 1, "1", "orange")],
            FIRING: [Tile({"alertname": "LeaderLeaseSidecarStale"}, 2, "warning", "orange")],
        },
        {"quorum": ["default"]},
    ),
    "an alert fires with two severities": Situation(
        {**RULES, **firing("FsyncSlow", "warning", **QUORUM), **firing("FsyncSlow", "critical", **QUORUM)},
        {FIRING: [Tile({"alertname": "LeaderLeaseFsyncSlow"}, 3, "critical", "red")]},
    ),
    "the operator is down": Situation(
        {named("reconcile_is_active", at("a")): GONE}, {OPERATOR: [Tile(QUORUM, -1, "No replica answers", "red")]}
    ),
}


def _check(query: str, tiles: Sequence[Tile]) -> dict[str, Any]:
    samples = [
        {"labels": "{" + ",".join(f'{key}="{value}"' for key, value in tile.labels.items()) + "}", "value": tile.value}
        for tile in tiles
    ]
    return {"expr": query, "eval_time": f"{AT_S}s", "exp_samples": samples}


def _run(folder: Path, checks_of: Callable[[Situation], list[dict[str, Any]]]) -> None:
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    tests = [
        {
            "name": name,
            "interval": "15s",
            "input_series": [
                {"series": key, "values": values if isinstance(values, str) else f"{values}x8"}
                for key, values in situation.series.items()
            ],
            "promql_expr_test": checks_of(situation),
        }
        for name, situation in SITUATIONS.items()
    ]
    file = folder / "situations.json"
    file.write_text(json.dumps({"tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_queries_return_the_values_of_each_situation(tmp_path: Path) -> None:
    def checks_of(situation: Situation) -> list[dict[str, Any]]:
        query_of = partial(dashboard.query_of, selection=situation.selection)
        return [_check(query_of(title), tiles) for title, tiles in situation.panels.items()]

    _run(tmp_path, checks_of)


@pytest.mark.slow
def test_every_query_runs_in_each_situation(tmp_path: Path) -> None:
    """An ambiguous match of labels is an error only with some data."""
    checks = [_check(f"count({query}) < 0", []) for _, query in dashboard.queries(60)]
    _run(tmp_path, lambda _: checks)


@pytest.mark.parametrize("name", [name for name, situation in SITUATIONS.items() if any(situation.panels.values())])
def test_values_have_the_texts_and_colours_of_the_situation(name: str) -> None:
    for title, tiles in SITUATIONS[name].panels.items():
        assert [dashboard.shown(title, tile.value) for tile in tiles] == [(tile.text, tile.colour) for tile in tiles]
