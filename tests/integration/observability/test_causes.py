"""For each reason of ``why``, an alert fires if it leaves a wanted lease without a leader.

Each scene gives the metrics of the real code in that state. promtool holds them for 20 minutes under the chart's rules.
A row has one scene for each part that can see the cause, because Prometheus may not scrape the others.
"""

import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from prometheus_client import generate_latest

from leaderlease.client.core.clock import system_clock
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.demand import pods_without_leader
from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.kube.resource import LABEL_OPERATOR, LEADER_LEASE, LEADER_QUORUM, POD
from leaderlease.controller.metrics import Metrics
from leaderlease.controller.web import lease_labels
from leaderlease.conventions.endpoint import Code
from leaderlease.diagnosis import causes
from leaderlease.endpoint.api import metrics as endpoint_metrics
from leaderlease.endpoint.messages import STATUS, ElectionStatus
from leaderlease.node.metrics import registry_of
from leaderlease.sidecar.api import metrics as sidecar_metrics
from leaderlease.sidecar.health import HealthMonitor
from leaderlease.sidecar.view import View
from leaderlease.wire.session import Spec, Transition
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED
from support.controller import Listener, empty_cache
from support.core import ALICE, BOB
from support.dashboard import CHART_FILES, metrics_of
from support.eras import recover
from support.jobs import ask
from support.nodes import NAME, Cluster, declare, holding
from support.observations import HEALTHY
from support.prerequisites import require
from support.scrapes import scrape_node

NAMESPACE, LEASE = NAME.split("/")
HOUR_MS = 3_600_000
MINUTES = 20
JOB_FAILED = "JobFailed"
RULES = CHART_FILES / "rules.yaml"
QUERIED = metrics_of(RULES.read_text())
SAMPLE = re.compile(r"^(leaderlease_\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)

Scrapes = dict[str, str]
"""The metrics of each process, by the labels that Prometheus adds to them."""
Scene = Callable[[], Scrapes]

# --- nodes ---------------------------------------------------------------------------------------------------


def nodes(cluster: Cluster) -> Scrapes:
    running = {name: node for name, node in cluster.nodes.items() if not node.ports.is_over}
    return {f'quorum="default",pod="node-{name}"': scrape_node(node) for name, node in running.items()}


def asked(cluster: Cluster, duration_ms: int | None = HOUR_MS) -> Scrapes:
    cluster[1].client().acquire(BOB, duration_ms=duration_ms)
    cluster.run(3_000)
    return nodes(cluster)


def declared(spec: Spec | None, *, is_asked: bool = True) -> Scrapes:
    cluster = Cluster()
    cluster[1].sessions.declarations.is_automatic = False
    if spec is not None:
        declare(cluster, spec)
    return asked(cluster) if is_asked else nodes(cluster)


def held(*, is_released: bool = False) -> Scrapes:
    cluster = Cluster()
    client = holding(cluster)
    if is_released:
        client.release(ALICE)
    cluster.run(100)
    return nodes(cluster)


def in_lock_delay(*, is_asked: bool = True) -> Scrapes:
    cluster = Cluster()
    declare(cluster, Spec(1_000, lock_delay_ms=HOUR_MS))
    holding(cluster).cut()
    cluster.run(3_000)
    return asked(cluster) if is_asked else nodes(cluster)


def job_at(step: int) -> Scrapes:
    cluster = Cluster()
    declare(cluster, Spec(HOUR_MS, keys=True))
    assert ask(cluster, step, name=f"{NAME}/report").step == step
    return nodes(cluster)


def locks_waiting() -> Scrapes:
    cluster = Cluster()
    recover(cluster)
    return asked(cluster, duration_ms=None)


def never_elected() -> Scrapes:
    cluster = Cluster()
    declare(cluster, Spec(HOUR_MS))
    cluster.loses = lambda source, target, message: True
    return asked(cluster)


def without_majority() -> Scrapes:
    cluster = Cluster()
    cluster.crash(2)
    cluster.crash(3)
    return asked(cluster)


def not_begun(*, is_new_era: bool = False) -> Scrapes:
    """A node has no sessions while it lacks its disk, or waits for an era."""
    node: Any = SimpleNamespace(sessions=None, certificates=None, is_founding_new_era=is_new_era)
    return {'quorum="default",pod="node-1"': generate_latest(registry_of(node)).decode()}


# --- pods ----------------------------------------------------------------------------------------------------


def sidecar(*, is_connected: bool = True) -> Scrapes:
    """A sidecar that does not lead."""
    view = View(NAME, "web-0", float("inf") if is_connected else 0, system_clock()[0])
    page = sidecar_metrics.render(
        [view], HealthMonitor(None), is_connected=is_connected, responses={}, streams=0, shards={}
    )
    return {'pod="web-0"': page.decode()}


def endpoint(*refusals: Code, leads: bool = False) -> Scrapes:
    standing = ElectionStatus(phase="claimed", remaining_ms=5_000) if leads else ElectionStatus(phase="free")
    answers = {(STATUS[code], code.value): 1 for code in refusals}
    page = endpoint_metrics.render(NAME, standing, answers=answers, upstream_connections=None, refused_writes=None)
    return {f'pod="manager-{int(leads)}"': page.decode()}


def operator(
    *,
    label: str | None = LEASE,
    phase: str = "Running",
    quorum: str = "default",
    view: QuorumView = HEALTHY,
    sealed: SealReason | None = None,
    is_held: bool = False,
) -> Scrapes:
    """The active operator, which sees a LeaderLease, and a pod unless ``label`` is None."""

    def body(name: str, **metadata: Any) -> dict[str, Any]:
        return {"metadata": {"namespace": NAMESPACE, "name": name, "uid": name, "resourceVersion": "1", **metadata}}

    cache = empty_cache()
    cache.put(LEADER_QUORUM, body("theirs", namespace="", labels={LABEL_OPERATOR: "elsewhere"}))
    conditions = [{"type": "Sealed", "reason": sealed.value}] if sealed is not None else []
    cache.put(LEADER_LEASE, {**body(LEASE), "spec": {"quorum": quorum}, "status": {"conditions": conditions}})
    if label is not None:
        cache.put(POD, {**body("web-0", labels={"leaderlease.dev/inject": label}), "status": {"phase": phase}})
    watcher = QuorumWatcher("default", (), {}, Listener())
    watcher.settled_view = view
    if is_held:
        watcher._histories.take(watcher.client, Transition(1, NAME, "acquired", 1, ALICE, 1))
    metrics = Metrics()
    demand = partial(pods_without_leader, cache, {"default": watcher}, "leaderlease-system")
    metrics.leases(partial(lease_labels, cache, "default"), demand=demand, repeats=dict, shards=dict)
    return {'quorum="default",pod="operator"': generate_latest(metrics.registry).decode()}


def together(*scenes: Scene) -> Scene:
    return lambda: {labels: text for scene in scenes for labels, text in scene().items()}


# --- the table -----------------------------------------------------------------------------------------------

BLOCKED, NO_LEADER, REFUSING, LOST = "CandidatesBlocked", "NoLeader", "EndpointRefusing", "QuorumLost"
QUIET = ""
IDLE = partial(declared, Spec(HOUR_MS), is_asked=False)
IN_THE_POD = ((together(IDLE, sidecar), BLOCKED), (together(IDLE, operator), BLOCKED))
NO_CONNECTION = ((together(IDLE, partial(sidecar, is_connected=False)), BLOCKED), (operator, BLOCKED))
NO_SIDECAR = ((together(IDLE, operator), BLOCKED),)
SILENT_PROGRAM = ((together(IDLE, endpoint), BLOCKED), (partial(operator, sealed=SealReason.QUORUM_ELECTS), BLOCKED))
IDLE_KEYS = partial(declared, Spec(HOUR_MS, keys=True), is_asked=False)
NO_LABEL = ((together(IDLE, partial(operator, label=None)), QUIET),)
"""No pod has the label, so to every running part the lease looks like one that nobody wants."""


def refused_by_nodes(spec: Spec | None) -> tuple[tuple[Scene, str], ...]:
    return (partial(declared, spec), BLOCKED), (partial(endpoint, Code.NODE_REFUSED), REFUSING), *IN_THE_POD


def refused_by_endpoint(code: Code) -> tuple[tuple[Scene, str], ...]:
    return (partial(endpoint, code), REFUSING), (partial(operator, sealed=SealReason.QUORUM_ELECTS), BLOCKED)


def not_sealed(reason: SealReason) -> tuple[tuple[Scene, str], ...]:
    return (partial(endpoint, Code.NOT_OPEN), REFUSING), (partial(operator, sealed=reason), BLOCKED)


TABLE: dict[str, tuple[tuple[Scene, str], ...]] = {
    causes.HELD: (
        (together(held, sidecar, partial(operator, is_held=True)), QUIET),
        (together(held, sidecar), QUIET),
        (together(sidecar, partial(operator, is_held=True)), QUIET),
        (together(endpoint, partial(endpoint, leads=True)), QUIET),
    ),
    causes.NO_CANDIDATE: (
        (together(IDLE, partial(operator, label=None)), QUIET),
        (together(partial(held, is_released=True), partial(operator, phase="Succeeded")), QUIET),
        (partial(declared, Spec(HOUR_MS, mode="Paused"), is_asked=False), QUIET),
        (partial(in_lock_delay, is_asked=False), QUIET),
        (partial(operator, quorum="theirs"), QUIET),
    ),
    causes.HEALTHY: ((IDLE_KEYS, QUIET),),
    causes.FREE: ((IDLE_KEYS, QUIET),),
    # No lease is wanted between two runs. The manual has the user's own rule for a missed job.
    causes.JOB_SUCCEEDED: ((partial(job_at, SUCCEEDED), QUIET),),
    causes.JOB_NOT_STARTED: ((partial(job_at, SUCCEEDED), QUIET),),  # only another job of its set has run
    causes.JOB_ADDED: ((partial(job_at, NO_STEP), QUIET),),
    causes.JOB_FAILED: ((partial(job_at, FAILED), JOB_FAILED),),
    causes.JOBS_FAILING: ((partial(job_at, FAILED), JOB_FAILED), (partial(job_at, 1), QUIET)),
    causes.JOB_UNFINISHED: ((partial(job_at, 1), QUIET),),
    # To the metrics, it is a period like any other.
    causes.JOB_IN_FUTURE: (),
    # Their shards still have owners. ``test_situations.py`` has the warning about a drain.
    causes.OWNER_SILENT: (),
    causes.DRAIN_STUCK: (),
    causes.SET_MISMATCH: ((together(partial(declared, Spec(HOUR_MS, keys=True)), sidecar), BLOCKED),),
    causes.UNKNOWN: IN_THE_POD,
    causes.UNREACHABLE: (
        (partial(sidecar, is_connected=False), BLOCKED),
        (partial(operator, view=QuorumView(), is_held=True), BLOCKED),
    ),
    causes.NO_MAJORITY: ((together(without_majority, sidecar, operator), LOST),),
    causes.DISKS_LOST: ((together(not_begun, sidecar), LOST),),
    causes.WAITING_FOR_ERA: ((partial(not_begun, is_new_era=True), LOST),),
    causes.QUORUM_NOT_FOUND: ((partial(operator, quorum="missing"), BLOCKED),),
    causes.NOT_DECLARED: refused_by_nodes(None),
    causes.PAUSED: refused_by_nodes(Spec(HOUR_MS, mode="Paused")),
    causes.OBSERVE_ONLY: refused_by_nodes(Spec(HOUR_MS, mode="ObserveOnly")),
    causes.NOT_ADMITTED: refused_by_nodes(Spec(HOUR_MS, identities=("carol",))),
    causes.LOCK_DELAY: (
        (together(in_lock_delay, sidecar), NO_LEADER),
        (together(partial(in_lock_delay, is_asked=False), endpoint), BLOCKED),
    ),
    causes.LOCKS_WAITING: ((locks_waiting, NO_LEADER),),
    causes.ELECTING: ((never_elected, NO_LEADER), (partial(endpoint, Code.NO_MAJORITY), BLOCKED)),
    causes.WAITING: ((together(never_elected, sidecar, operator), NO_LEADER),),
    # An old pod leads at the API server.
    causes.API_SERVER_ELECTS: ((together(endpoint, partial(operator, sealed=SealReason.API_SERVER_ELECTS)), QUIET),),
    causes.WAITING_FOR_HOLDER: (
        (together(endpoint, partial(operator, sealed=SealReason.WAITING_FOR_HOLDER)), QUIET),
        (partial(endpoint, Code.NOT_OPEN), REFUSING),
    ),
    causes.SEAL_NOT_ALLOWED: not_sealed(SealReason.NOT_ALLOWED),
    causes.LEASE_TAKEN: not_sealed(SealReason.LEASE_TAKEN),
    causes.POLICY_MISSING: not_sealed(SealReason.POLICY_MISSING),
    causes.NOT_SEALED: not_sealed(SealReason.REQUEST_FAILED),
    causes.DELETING: not_sealed(SealReason.UNSEALING),
    causes.HEALTH_CHECK_FAILING: IN_THE_POD,
    causes.OTHER_CLUSTER: IN_THE_POD,
    causes.DNS_FAILURE: NO_CONNECTION,
    causes.UNTRUSTED_CA: NO_CONNECTION,
    causes.CERTIFICATE_REFUSED: NO_CONNECTION,
    causes.TOKEN_REFUSED: NO_CONNECTION,
    causes.CANNOT_CONNECT: NO_CONNECTION,
    causes.LABEL_TYPO: ((partial(operator, label=f"{LEASE}s"), BLOCKED),),
    causes.INJECTION_MISSED: NO_SIDECAR,
    causes.SIDECAR_NOT_RUNNING: ((partial(operator, phase="Pending"), BLOCKED),),
    causes.ENDPOINT_MISSING: IN_THE_POD,
    causes.REPLACES_MISMATCH: refused_by_endpoint(Code.OPEN_FOR_OTHER_LEASE),
    causes.OTHER_LEASE: (*refused_by_endpoint(Code.UNKNOWN_PATH), *SILENT_PROGRAM),
    causes.DURATION_UNFIT: refused_by_endpoint(Code.DURATION_TOO_SHORT),
    causes.REQUEST_REFUSED: refused_by_endpoint(Code.MALFORMED),
    causes.ENDPOINT_UNUSED: SILENT_PROGRAM,
    causes.PROGRAM_NOT_RUNNING: SILENT_PROGRAM,
    # Somebody leads, and Kubernetes reports the standbys that are not ready.
    causes.REVISION_ON_TRIAL: (),
    causes.REVISION_FAILED: (),
    causes.SERVICE_SELECTS_STANDBY: (),
    causes.OTHER_WORKLOAD: (),
    causes.NOT_COMPETING: NO_LABEL,
    causes.INJECT_AS_ANNOTATION: NO_LABEL,
    causes.LABEL_ON_WORKLOAD: NO_LABEL,
    causes.NO_PODS: NO_LABEL,
}
"""For each reason, its scenes and the one alert that reports the missing leader."""


def _series(scrapes: Scrapes) -> Iterator[dict[str, str]]:
    for added, text in scrapes.items():
        for name, own, value in SAMPLE.findall(text):
            # A program repeats its request.
            step = value if name == "leaderlease_endpoint_responses_total" else 0
            if name in QUERIED and not name.endswith("_bucket"):
                target = added.replace('quorum="default",', "") if "quorum=" in own else added
                yield {"series": f"{name}{{{target},{own}}}", "values": f"{float(value):f}+{step}x{MINUTES}"}


def _case(name: str, scene: Scene, alert: str) -> dict[str, Any]:
    # A quiet scene may fire nothing at all. The others may add warnings, such as SidecarStale.
    only = f',alertname=~"LeaderLease({BLOCKED}|{NO_LEADER}|{REFUSING}|{LOST}|{JOB_FAILED})"' if alert else ""
    query = {
        "expr": f'group by (alertname) (ALERTS{{alertstate="firing",alertname!="LeaderLeaseSidecarStale"{only}}})',
        "eval_time": f"{MINUTES}m",
        "exp_samples": [{"labels": f'{{alertname="LeaderLease{alert}"}}', "value": 1}] if alert else [],
    }
    # promtool prints the expression of a failure, but not its name.
    query["expr"] += f" # {name}"
    return {"interval": "1m", "input_series": list(_series(scene())), "promql_expr_test": [query]}


def test_every_reason_has_a_row() -> None:
    assert set(TABLE) == {value for name, value in vars(causes).items() if name.isupper() and isinstance(value, str)}


def test_each_reason_fires_its_alert(tmp_path: Path) -> None:
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    names = {row: f"{reason} {number}" for reason, rows in TABLE.items() for number, row in enumerate(rows)}
    tests = [_case(name, *row) for row, name in names.items()]
    file = tmp_path / "tests.json"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "4m", "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_operator_names_the_quorum_of_a_lease_unless_it_is_its_own() -> None:
    """Otherwise the outage of that quorum would page once more for each of its leases."""

    def labels(quorum: str) -> list[str]:
        (page,) = operator(quorum=quorum).values()
        return [own for name, own, _ in SAMPLE.findall(page) if name == "leaderlease_pods_without_leader"]

    assert labels("default") == [f'lease="{LEASE}",namespace="{NAMESPACE}"']
    assert labels("hosts") == [f'lease="{LEASE}",namespace="{NAMESPACE}",quorum="hosts"']
