"""The lease follows the application: who is asked to hand over, when, and to whom."""

from typing import Any

import msgspec
import pytest

from leaderlease.controller.kube.resource import Pod, pod_of
from leaderlease.controller.leases.handover import (
    ASK_AGAIN_S,
    HUNG_S,
    SILENT_S,
    START_SPREAD_S,
    START_TOGETHER_MAX_S,
    STARTING_S,
    Decision,
    Handover,
    Known,
    decide,
    successor,
)
from leaderlease.controller.link.quorum_view import LeaseHistory, Term
from leaderlease.errors import LeaderLeaseError, LeaseRefused, NotHolder
from leaderlease.paxos.lease import Holder
from support.observations import AT_MS, HEALTHY, held, observed, pod

NOW_S = 1_767_225_610.0
"""Ten seconds after ``AT_MS`` of the observations."""
SELECTED = {"candidates": {"podSelector": {"matchLabels": {"app": "billing"}}}}
QUARANTINE = {"app": "quarantine"}


def candidate(number: int, **changes: Any) -> Pod:
    """Return a pod that campaigns."""
    return pod(f"billing-{number}", injected=frozenset({"billing"}), **changes)


UNREADY, STANDBY = candidate(0, is_ready=False), candidate(1)


class World:
    """A namespace whose first pod holds the lease."""

    def __init__(self, *pods: Pod, spec: Any = None, **changes: Any) -> None:
        self.pods = list(pods)
        self.spec = spec
        self.changes = changes
        self.history = held()
        self._decision = Decision(Known())
        self._now_s = 100.0

    def after(self, seconds: float) -> str | None:
        """Decide after a while; return the successor if the holder is asked, empty for any."""
        self._now_s += seconds
        seen = observed(self.history, self.spec, pods=tuple(self.pods), **self.changes)
        self._decision = decide(seen, self.pods, self._decision.known, now_s=self._now_s, unix_s=NOW_S)
        return self._decision.successor if self._decision.reason else None

    @property
    def pause_s(self) -> float | None:
        """The time until the next decision."""
        return self._decision.pause_s


def test_one_that_has_not_started_hands_over_soon_to_one_that_was_ready() -> None:
    """It is asked once, and again after a while."""
    world = World(UNREADY, STANDBY)
    assert (world.after(0), world.pause_s) == (None, STARTING_S)
    assert [world.after(seconds) for seconds in (STARTING_S, 1, ASK_AGAIN_S)] == ["billing-1", None, "billing-1"]


@pytest.mark.parametrize("start_s", [1, 60])
def test_the_first_holder_of_pods_that_start_together_stays(start_s: float) -> None:
    """Its probe passes a whole period after that of another pod."""
    world = World(candidate(0, is_ready=False, probe_period_s=10), candidate(1, is_ready=False))
    assert world.after(0) is None
    world.pods[1] = STANDBY
    assert [world.after(start_s), world.after(10)] == [None, None]
    world.pods[0] = candidate(0)
    assert (world.after(1), world.pause_s) == (None, None)


@pytest.mark.parametrize(("period_s", "wait_s"), [(6, 6 + START_SPREAD_S), (600, START_TOGETHER_MAX_S)])
def test_one_that_starts_slower_than_the_others_hands_over(period_s: int, wait_s: float) -> None:
    """The wait begins when another pod is ready."""
    world = World(candidate(0, is_ready=False, probe_period_s=period_s), candidate(1, is_ready=False))
    assert world.after(0) is None
    world.pods[1] = STANDBY
    assert (world.after(5), world.pause_s) == (None, wait_s)
    assert world.after(wait_s) == "billing-1"


def test_one_that_hangs_is_given_time() -> None:
    """It has served under this term: a probe that failed may pass again. Earlier restarts do not count."""
    world = World(candidate(0, restarts=2), STANDBY)
    assert (world.after(0), world.pause_s) == (None, None)
    world.pods[0] = candidate(0, restarts=2, is_ready=False)
    assert (world.after(1), world.pause_s) == (None, HUNG_S)
    assert [world.after(HUNG_S - 1), world.after(1)] == [None, "billing-1"]


@pytest.mark.parametrize("changes", [{"has_exited": True}, {"restarts": 1}], ids=["down", "already restarted"])
def test_one_whose_application_has_exited_hands_over_at_once(changes: Any) -> None:
    """No probe can pass again before the application has started."""
    world = World(candidate(0), STANDBY)
    assert world.after(0) is None
    world.pods[0] = candidate(0, is_ready=False, **changes)
    assert world.after(0) == "billing-1"


def test_one_that_is_deleted_hands_over_at_once() -> None:
    """While it serves still, and to a pod of the new template: the others of its own are deleted next."""
    old, new = {"pod-template-hash": "old"}, {"pod-template-hash": "new"}
    world = World(candidate(0, is_terminating=True, labels=old), candidate(1, labels=old), candidate(2, labels=new))
    assert world.after(0) == "billing-2"


@pytest.mark.parametrize("changes", [{}, {"is_ready": False}, {"labels": QUARANTINE}], ids=str)
def test_one_that_drains_leads_until_its_application_has_ended(changes: Any) -> None:
    """Many applications fail their probe as soon as they get SIGTERM."""
    world = World(candidate(0, is_terminating=True, drains=True, **changes), STANDBY, spec=SELECTED)
    assert [world.after(0), world.after(ASK_AGAIN_S)] == [None, None]


def test_drain_does_not_protect_a_pod_that_is_not_terminating() -> None:
    """It says only how a shutdown ends."""
    world = World(candidate(0, is_ready=False, drains=True), STANDBY)
    assert [world.after(0), world.after(STARTING_S)] == [None, "billing-1"]


ORDINAL = {"preference": {"policy": "Ordinal"}}


@pytest.mark.parametrize(
    "changes",
    [
        {"quorum": msgspec.structs.replace(HEALTHY, is_available=False)},
        {"holder_pod": msgspec.structs.replace(UNREADY, keeps=True)},
        {"spec": ORDINAL},
        {"spec": {"mode": "Paused"}},
    ],
    ids=["no majority", "it says so", "preference with unknown readiness", "paused"],
)
def test_some_are_left_alone(changes: Any) -> None:
    """Whoever wants today's behaviour, and what the nodes would undo."""
    world = World(UNREADY, STANDBY, **changes)
    assert [world.after(0), world.after(ASK_AGAIN_S), world.pause_s] == [None, None, None]


def test_a_preference_gives_way() -> None:
    """Nodes that are told who is ready do not ask for the lease back before the preferred one is."""
    world = World(UNREADY, STANDBY, spec=ORDINAL, quorum=msgspec.structs.replace(HEALTHY, knows_ready=True))
    assert [world.after(0), world.after(STARTING_S)] == [None, "billing-1"]


@pytest.mark.parametrize(
    ("holder", "spec"),
    [
        (candidate(0, labels=QUARANTINE), SELECTED),
        (candidate(0, labels=QUARANTINE, keeps=True), SELECTED | ORDINAL),
        (candidate(0, account="old"), {"candidates": {"serviceAccountNames": ["new"]}}),
    ],
    ids=["labels", "regardless of readiness", "ServiceAccount"],
)
def test_one_that_is_no_longer_admitted_is_asked_at_once(holder: Pod, spec: Any) -> None:
    """With or without a successor, but only when the nodes would not elect it again."""
    assert World(holder, candidate(1, account="new"), spec=spec).after(0) == "billing-1"
    assert World(holder, spec=spec).after(0) == ""
    assert World(holder, spec=spec, declared=None).after(0) is None


def test_one_that_the_nodes_admit_anyway_is_asked_in_one_term_only() -> None:
    """Nodes without authentication elect it again."""
    world = World(candidate(0, labels=QUARANTINE), spec=SELECTED)
    assert [world.after(0), world.after(1), world.after(ASK_AGAIN_S)] == ["", None, ""]
    world.history = LeaseHistory((Term(2, Holder("billing-0", "uid-billing-0", "2" * 32), AT_MS),))
    assert [world.after(1), world.after(ASK_AGAIN_S)] == [None, None]
    world.pods[0] = candidate(0)
    assert world.after(1) is None
    world.pods[0] = candidate(0, labels=QUARANTINE)
    assert world.after(1) == ""


def test_a_pod_that_is_not_admitted_is_no_successor() -> None:
    """The nodes would refuse it, and elect the unready holder again."""
    world = World(UNREADY, candidate(1, labels=QUARANTINE), spec=SELECTED)
    assert [world.after(0), world.after(ASK_AGAIN_S)] == [None, None]


async def test_a_request_that_failed_is_repeated() -> None:
    """The pause between two requests begins only with one that was delivered."""
    failures, asked = [LeaderLeaseError("no majority")], []

    async def ask(quorum: str, name: str, decision: Decision) -> None:
        if failures:
            raise failures.pop()
        asked.append((quorum, name, decision.successor))

    pods = (candidate(0, is_terminating=True), STANDBY)
    handover, seen = Handover(lambda namespace: pods, ask), observed(held(), pods=pods)
    with pytest.raises(LeaderLeaseError):
        await handover.check(seen)
    assert await handover.check(seen) == ASK_AGAIN_S
    await handover.check(seen)
    assert asked == [("default", "shop/billing", "billing-1")]


async def test_a_successor_that_does_not_answer_is_replaced_by_the_next() -> None:
    asked = []

    async def ask(quorum: str, name: str, decision: Decision) -> None:
        asked.append((decision.successor, decision.term))
        raise LeaseRefused("it does not answer")

    pods = (candidate(0, is_terminating=True), STANDBY, msgspec.structs.replace(STANDBY, name="billing-2"))
    handover, seen = Handover(lambda namespace: pods, ask), observed(held(), pods=pods)
    assert [await handover.check(seen) for _ in range(2)] == [0, 0]
    assert 0 < await handover.check(seen) <= SILENT_S
    assert asked == [("billing-1", seen.history.term), ("billing-2", seen.history.term)]
    assert seen.history.term > 0


def test_a_successor_that_did_not_answer_is_named_again_later() -> None:
    pods = (candidate(0, is_terminating=True), STANDBY)
    seen = observed(held(), pods=pods)
    known = Known(seen.history.holder.nonce, silent=((STANDBY.name, 50.0),))
    assert [decide(seen, pods, known, now_s=now_s, unix_s=0).successor for now_s in (49.0, 50.0)] == ["", STANDBY.name]


async def test_a_term_that_has_ended_before_the_request_is_no_failure() -> None:
    async def ask(quorum: str, name: str, decision: Decision) -> None:
        raise NotHolder("its term is 2")

    pods = (candidate(0, is_terminating=True), STANDBY)
    assert await Handover(lambda namespace: pods, ask).check(observed(held(), pods=pods)) == ASK_AGAIN_S


def read(sidecar: Any = None, app: Any = None, statuses: Any = ()) -> Pod:
    """Return what the operator reads of a pod with a sidecar, an application and a log shipper."""
    containers = [{"name": "app", **(app or {})}, {"name": "logs"}]
    spec = {"initContainers": [{"name": "leaderlease", **(sidecar or {})}], "containers": containers}
    metadata = {"namespace": "shop", "name": "billing-0", "uid": "0"}
    return pod_of({"metadata": metadata, "spec": spec, "status": {"containerStatuses": statuses}})


@pytest.mark.parametrize(
    ("status", "has_exited"),
    [
        ({"state": {"terminated": {"exitCode": 0}}}, True),
        ({"state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 137}}}, True),
        ({"state": {"waiting": {}}}, False),
        ({"state": {"running": {}}, "lastState": {"terminated": {"exitCode": 137}}}, False),
    ],
)
def test_only_the_exit_of_the_application_counts(status: Any, has_exited: bool) -> None:
    """A log shipper that exits makes the pod unready, and no more."""
    found = read(statuses=[{"name": "app", "restartCount": 3, **status}])
    assert (found.has_exited, found.restarts) == (has_exited, 3)
    found = read(statuses=[{"name": "logs", "restartCount": 3, **status}, {"name": "app", "state": {"running": {}}}])
    assert (found.has_exited, found.restarts) == (False, 0)


@pytest.mark.parametrize(
    ("sidecar", "drains"),
    [
        ({"args": ["sidecar", "--drain", "health", "--drain-timeout", "25"]}, True),
        ({"args": ["sidecar", "--drain=tcp://127.0.0.1:8080"]}, True),
        ({"name": "elector", "command": ["sh", "-c", "exec leaderlease sidecar --drain 'health'"]}, True),
        ({"env": [{"name": "LEADERLEASE_DRAIN", "value": "health"}]}, True),
        ({"env": [{"name": "LEADERLEASE_DRAIN", "valueFrom": {}}]}, True),
        ({"args": ["sidecar", "--drain", "None"], "env": [{"name": "LEADERLEASE_DRAIN", "value": "health"}]}, False),
        ({"args": ["sidecar", "--drain-timeout", "25"]}, False),
        ({"name": "proxy", "args": ["--drain", "5s"]}, False),
    ],
)
def test_drain_is_read_from_the_sidecar(sidecar: Any, drains: bool) -> None:
    """An annotation would miss the chart's defaults, and sidecars that people wrote."""
    assert read(sidecar).drains == drains


def test_the_slowest_probes_count_also_those_of_the_sidecar() -> None:
    """A readiness probe begins when the startup probe has passed."""
    sidecar = {"startupProbe": {"periodSeconds": 1}, "readinessProbe": {"periodSeconds": 5}}
    assert read(sidecar).probe_period_s == 6
    assert read(sidecar, {"readinessProbe": {"tcpSocket": {"port": 80}, "successThreshold": 2}}).probe_period_s == 20


@pytest.mark.parametrize(
    ("pods", "found"),
    [
        ((UNREADY, STANDBY), "billing-1"),
        ((UNREADY, candidate(1, is_ready=False)), ""),
        ((UNREADY, candidate(1, is_terminating=True)), ""),
        ((UNREADY, pod("billing-1")), ""),
        ((UNREADY, candidate(2), candidate(3)), "billing-3"),
    ],
    ids=["ready", "not ready either", "going", "no candidate", "led a moment ago"],
)
def test_only_a_pod_that_serves_gets_it(pods: tuple[Pod, ...], found: str) -> None:
    """Where there is none, somebody leads all the same: some applications are ready only as leader."""
    history = [
        {"term": 3, "holder": "billing-0"},
        {"term": 2, "holder": "billing-2", "endTime": "2026-01-01T00:00:05.000Z"},
        {"term": 1, "holder": "billing-1", "endTime": "2025-12-31T23:00:00.000Z"},
    ]
    better = successor(UNREADY, pods, "billing", history, NOW_S)
    assert (better.name if better else "") == found
