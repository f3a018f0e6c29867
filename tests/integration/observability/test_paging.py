"""One fault pages at most once under the inhibition of docs/monitoring.md, however many leases and pods there are.

A situation is a sequence of states. Each has all the symptoms of its fault, and the test lists every alert that fires.
The series are written out here, for the situations that ``test_situations.py`` lacks.
"""

import json
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from itertools import permutations, product
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from support.alerts import QUORUM, named
from support.dashboard import CHART_FILES
from support.manual import block
from support.prerequisites import require

STEP_S = 30
DAY_S = 86_400
NODES = [{**QUORUM, "pod": f"node-{number}"} for number in range(3)]
OPERATOR = {**QUORUM, "pod": "operator"}
LEASES = [{"namespace": "shop", "lease": name} for name in ("billing", "carts")]
SHARDS = {"namespace": "shop", "lease": "queues"}
KEYS = {"namespace": "shop", "lease": "jobs"}

State = Mapping[str, float]
"""The value of each gauge, and the increase of each counter in one step."""


def at_nodes(name: str, value: float, nodes: Sequence[Mapping[str, str]] = NODES, **labels: str) -> State:
    return {named(name, node, **labels): value for node in nodes}


def system(*, down: Sequence[int] = (), has_operator: bool = True) -> State:
    """Return the state while the nodes ``down`` do not run."""
    running = [number for number in range(3) if number not in down]
    works = len(running) >= 2
    state: dict[str, float] = {}
    for pod, peer in permutations(range(3), 2):
        if pod in running:
            state[named("peer_connected", NODES[pod], peer=f"node-{peer}")] = peer in running
    for number in running:
        node = NODES[number]
        state[named("can_lose", node)] = len(running) - 2
        state[named("acceptors_total", node)] = 3
        state[named("quorum_available", node)] = state[named("caught_up", node)] = works
        state[named("proposals_committed_total", node)] = works
        state[named("proposals_failed_total", node)] = 0 if works else 20
        state[named("renew_failures_total", node, reason="quorum")] = 0 if works else 20
        state[named("sessions_refused_total", node, reason="identity")] = 0 if works else 20
        for lease in LEASES:
            state[named("has_leader", node, **lease)] = works
        for one in (*LEASES, SHARDS, KEYS):
            state[named("candidates_waiting", node, **one)] = one in LEASES
        for one in (SHARDS, KEYS):
            state[named("parts_held", node, **one)] = 16 * (works and one is SHARDS)
            state[named("parts_granted_total", node, **one)] = 0
    for one, pod in product((*LEASES, SHARDS, KEYS), "ab"):
        state[named("lease_fresh", one, pod=pod)] = works
        if one in LEASES:
            state[named("is_leader", one, pod=pod)] = works and pod == "a"
    if has_operator:
        state[named("reconcile_is_active", OPERATOR)] = works
        state[named("reconcile_leases", OPERATOR)] = 4
        state[named("reconcile_total", OPERATOR, kind="lease", result="ok")] = works
        state[named("reconcile_total", OPERATOR, kind="lease", result="error")] = 0 if works else 20
        state[named("operator_shards", OPERATOR, **SHARDS)] = 16
        state[named("operator_shards_held", OPERATOR, **SHARDS)] = 16 * works
        for lease in LEASES:
            state[named("pods_without_leader", OPERATOR, **lease)] = 0 if works else 2
    return state


def refused(one: Mapping[str, str]) -> State:
    return {**at_nodes("candidates_refused", 2, **one), **at_nodes("candidates_waiting", 0, **one)}


HEALTHY = system()
BUSY = {
    **HEALTHY,
    **at_nodes("parts_granted_total", 100, **KEYS),
    **at_nodes("candidates_refused", 1, **KEYS),
    **at_nodes("parts_granted_total", 1, **SHARDS),
    **at_nodes("shards_surplus", 2, **SHARDS),
    named("shards_draining", SHARDS, pod="a"): 2,
    named("drain_remaining_seconds", SHARDS, pod="a"): 20,
}
ALL_DOWN = system(down=(0, 1, 2))
NEW_ERA = {**ALL_DOWN, **at_nodes("quorum_available", 0), **at_nodes("waiting_for_era", 1)}
EXPIRING = {
    **HEALTHY,
    **at_nodes("certificate_expiry_timestamp_seconds", DAY_S, [*NODES, OPERATOR], kind="leaf"),
    **at_nodes("certificate_expiry_timestamp_seconds", DAY_S, [*NODES, OPERATOR], kind="authority"),
    named("certificate_expiry_timestamp_seconds", OPERATOR, kind="webhook"): DAY_S,
}
EXPIRING_WITHOUT_NODE_0 = {
    **{name: value for name, value in EXPIRING.items() if "certificate" in name and 'pod="node-0"' not in name},
    **system(down=(0,)),
}
LOCKED_OUT = {
    **HEALTHY,
    **at_nodes("sessions_refused_total", 2, reason="identity"),
    **at_nodes("has_leader", 0, **LEASES[0]),
    **at_nodes("candidates_waiting", 0, **LEASES[0]),
    **{named(name, LEASES[0], pod=pod): 0 for name, pod in product(("is_leader", "lease_fresh"), "ab")},
    named("pods_without_leader", OPERATOR, **LEASES[0]): 2,
}
SHARDS_REFUSED = {**refused(SHARDS), **at_nodes("parts_held", 0, **SHARDS)}


def unseen_outage(number: int) -> list[tuple[float, State]]:
    """Return two minutes with an outage that only the counters show. Its renewals fail a scrape before its new term."""
    idle = {**HEALTHY, **at_nodes("leaderless_seconds_total", 0)}
    before, after = ({**idle, **at_nodes("term_taken", term, **LEASES[0])} for term in (number, number + 1))
    return [
        (0.5, before),
        (0.5, {**before, **at_nodes("renew_failures_total", 1, NODES[:1], reason="quorum")}),
        (0.5, {**after, **at_nodes("leaderless_seconds_total", 18)}),
        (0.5, after),
    ]


class Situation(NamedTuple):
    """The states with their minutes, the one alert that pages, if any, and the others that fire."""

    states: Sequence[tuple[float, State]]
    page: str = ""
    others: Sequence[str] = ()


SITUATIONS = {
    "one refused caller of busy keys, and endless moves of shards": Situation([(20, BUSY)]),
    "long outage": Situation([(30, system(down=(1, 2))), (60, HEALTHY)], "QuorumLost", ["MemberDown"]),
    "all nodes vanish": Situation([(20, ALL_DOWN), (60, HEALTHY)], "QuorumUnseen"),
    "new era": Situation(
        [(5, system(down=(1, 2))), (5, ALL_DOWN), (20, NEW_ERA), (20, HEALTHY)],
        "QuorumLost",
        ["MemberDown", "QuorumUnseen", "WaitingForEra"],
    ),
    "certificates": Situation([(20, EXPIRING)], "CertificateExpiresSoon", ["WebhookCertificateExpiresSoon"]),
    "a restart beside an expired certificate": Situation(
        [(10, EXPIRING), (2, EXPIRING_WITHOUT_NODE_0), (10, EXPIRING)],
        "CertificateExpiresSoon",
        ["WebhookCertificateExpiresSoon"],
    ),
    "an outage of half a minute in every two": Situation(
        [*[(0.5, system(down=(1, 2))), (1.5, HEALTHY)] * 30, (70, HEALTHY)],
        "QuorumLost",
        ["RenewalsFailing"],
    ),
    "outages between the scrapes, for an hour": Situation(
        [state for number in range(30) for state in unseen_outage(number)], "QuorumLost"
    ),
    "the sidecars of one lease are locked out": Situation(
        [(20, LOCKED_OUT)], "CandidatesBlocked", ["ClientsRefused", "SidecarStale"]
    ),
    "shards refused on hosts": Situation([(20, {**system(has_operator=False), **SHARDS_REFUSED})], "SetBlocked"),
}


def _samples(name: str, steps: Sequence[State]) -> str:
    is_counter = name.partition("{")[0].endswith(("_total", "_bucket")) and "acceptors_total" not in name
    samples, value = [], 0.0
    for state in steps:
        value = (value if is_counter else 0.0) + state.get(name, 0)
        samples.append(f"{value:f}" if name in state else "stale")
    return " ".join(samples)


def _paging() -> str:
    """Return the query for the alerts that page. Alertmanager's matchers are also selectors of Prometheus."""

    def firing(matchers: Sequence[str]) -> str:
        return f'ALERTS{{alertstate="firing", {", ".join(matchers)}}}'

    inhibited = (
        f"({firing(rule['target_matchers'])} and on ({', '.join(rule['equal'])}) {firing(rule['source_matchers'])})"
        for rule in yaml.safe_load(block("monitoring.md", "yaml", "inhibit_rules"))["inhibit_rules"]
    )
    return " unless ".join([firing(['severity="critical"']), *inhibited])


def _expect(expression: str, alerts: Sequence[str], steps: int) -> dict[str, object]:
    samples = [{"labels": f'{{alertname="LeaderLease{alert}"}}', "value": 1} for alert in alerts if alert]
    return {"expr": expression, "eval_time": f"{(steps - 1) * STEP_S}s", "exp_samples": samples}


@pytest.mark.slow
@pytest.mark.parametrize("situation", SITUATIONS.values(), ids=SITUATIONS)
def test_fault_pages_at_most_once_and_fires_only_its_own_alerts(situation: Situation, tmp_path: Path) -> None:
    """Two minutes of health come first. An alert that ends and fires again pages twice."""
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    start = system(has_operator=named("reconcile_is_active", OPERATOR) in situation.states[-1][1])
    steps = [state for minutes, state in ((2, start), *situation.states) for _ in range(int(minutes * 60 / STEP_S))]
    records = [{"record": "paging", "expr": _paging()}]
    records.append({"record": "page", "expr": f"paging unless paging offset {STEP_S}s"})
    (tmp_path / "pages.json").write_text(json.dumps({"groups": [{"name": "pages", "rules": records}]}))
    rules = CHART_FILES / "rules.yaml"
    fired = [situation.page, *situation.others]
    test = {
        "interval": f"{STEP_S}s",
        "input_series": [{"series": name, "values": _samples(name, steps)} for name in sorted(set().union(*steps))],
        "promql_expr_test": [
            _expect("sum by (alertname) (count_over_time(page[1d]))", [situation.page], len(steps)),
            _expect('group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))', fired, len(steps)),
        ],
    }
    content = {
        "rule_files": [str(rules), "pages.json"],
        "group_eval_order": [*(group["name"] for group in yaml.safe_load(rules.read_text())["groups"]), "pages"],
        "evaluation_interval": f"{STEP_S}s",
        "tests": [test],
    }
    file = tmp_path / "tests.json"
    file.write_text(json.dumps(content))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
