"""Tests for how nodes learn of unready pods and rank those candidates last."""

import pytest

from leaderlease.node.engine.grants.preferences import FAILBACK_CHECK_MS
from leaderlease.node.engine.grants.readiness import VALID_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Ping
from leaderlease.wire import session as wire
from support.nodes import KEY, Client, Cluster, declare, renew_for
from support.refusals import refused

DURATION_MS = 1_000


@pytest.fixture
def cluster() -> Cluster:
    """Return an empty, connected three-node cluster."""
    return Cluster()


def pod(number: int) -> Holder:
    """Return a holder identity with a pod name and UID."""
    return Holder(f"db-{number}", f"uid-{number}", str(number) * 32)


def report(cluster: Cluster, *numbers: int, at: int = 1) -> Client:
    """Report the unready pods to one node, as the operator does."""
    operator = cluster[at].client("operator")
    operator.tell(wire.StatusRequest(1, tuple(f"uid-{number}" for number in numbers)))
    cluster.run(10)
    return operator


def ask(cluster: Cluster, number: int, at: int, *, is_unready: bool = False) -> Client:
    """Request the lease for a pod on the given node."""
    client = cluster[at].client(f"db-{number}")
    client.acquire(pod(number), is_unready=is_unready)
    cluster.run(10)
    return client


def test_readiness_report_reaches_every_node_and_expires(cluster: Cluster) -> None:
    """The node status shows the number of unready pods. After the report expires, all pods count as ready."""
    report(cluster, 1, 2, at=2)
    assert [cluster[n].sessions.readiness.unready for n in (1, 2, 3)] == [frozenset({"uid-1", "uid-2"})] * 3
    looking = cluster[3].client()
    looking.tell(wire.StatusRequest(1))
    assert looking.got(wire.NodeStatus)[0].unready == 2
    cluster.run(VALID_MS // 2)
    report(cluster, 2, at=3)
    cluster.run(VALID_MS - 100)
    assert cluster[1].sessions.readiness.unready == {"uid-2"}
    cluster.run(100)
    assert not any(cluster[n].sessions.readiness.unready for n in (1, 2, 3))


@pytest.mark.parametrize("preference", ["None", "Ordinal", "Priority", "NewestReplicaSet"])
@pytest.mark.parametrize("ready_at", [1, 2, 3])
def test_released_lease_goes_to_ready_candidate_before_unready_ones(
    cluster: Cluster, preference: str, ready_at: int
) -> None:
    """The ready candidate wins even if it arrived last, ranks last and waits on another node."""
    declare(cluster, wire.Spec(DURATION_MS, preference=preference))
    holding = ask(cluster, 0, at=1)
    report(cluster, 1, 2)
    unready = [ask(cluster, 1, at=1), ask(cluster, 2, at=2)]
    ready = ask(cluster, 3, at=ready_at)
    holding.release(pod(0))
    cluster.run(100)
    assert ready.got(wire.Granted)
    assert not any(client.got(wire.Granted) for client in unready)


@pytest.mark.parametrize("preference", ["None", "Ordinal"])
def test_expired_lease_goes_to_ready_candidate_before_unready_one(cluster: Cluster, preference: str) -> None:
    declare(cluster, wire.Spec(DURATION_MS, preference=preference))
    ask(cluster, 0, at=2)
    report(cluster, 1)
    unready, ready = ask(cluster, 1, at=1), ask(cluster, 2, at=3)
    cluster.run(DURATION_MS + 100)
    assert ready.got(wire.Granted)
    assert not unready.got(wire.Granted)


def test_unready_candidate_is_elected_immediately_if_none_is_ready(cluster: Cluster) -> None:
    """Some applications become ready only as leader. The preference decides among the unready candidates."""
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 3, at=1)
    report(cluster, 1, 2, 3)
    second, first = ask(cluster, 2, at=1), ask(cluster, 1, at=1)
    holding.release(pod(3))
    cluster.run(100)
    assert first.got(wire.Granted)
    assert not second.got(wire.Granted)


def test_queue_is_reordered_when_readiness_changes(cluster: Cluster) -> None:
    """A candidate that becomes ready moves ahead of the unready ones, which keep their relative order."""
    ask(cluster, 0, at=1)
    report(cluster, 1, 2)
    for number in (1, 2, 3):
        ask(cluster, number, at=1)
    assert [who.holder.name for who in cluster[1].leases.states[KEY].queue] == ["db-3", "db-1", "db-2"]
    report(cluster, 1, 3)
    assert [who.holder.name for who in cluster[1].leases.states[KEY].queue] == ["db-2", "db-3", "db-1"]
    cluster.run(VALID_MS)
    assert not any(who.info.is_unready for who in cluster[1].leases.states[KEY].queue)


def test_holder_is_asked_to_step_down_only_after_preferred_candidate_becomes_ready(cluster: Cluster) -> None:
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 1, at=1)
    report(cluster, 0)
    ask(cluster, 0, at=2)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert not holding.got(wire.StepDownRequested)
    report(cluster)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert [asked.successor for asked in holding.got(wire.StepDownRequested)] == ["db-0"]


def test_node_does_not_ask_holder_to_step_down_for_being_unready(cluster: Cluster) -> None:
    """The operator handles unready holders. Nodes ask a holder to step down only for a preferred candidate."""
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 1, at=1)
    report(cluster, 1)
    ask(cluster, 2, at=2)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert not holding.got(wire.StepDownRequested)


def test_lease_is_granted_when_one_member_has_no_readiness_data(cluster: Cluster) -> None:
    cluster.loses = lambda source, target, message: isinstance(message, Ping) and target == "3"
    report(cluster, 1)
    assert not cluster[3].sessions.readiness.unready
    unready = ask(cluster, 1, at=1)
    assert unready.got(wire.Granted)


@pytest.mark.parametrize("pods", [("",), ("x" * 65,), ("u",) * (wire.UNREADY_MAX + 1)], ids=["empty", "long", "many"])
def test_invalid_readiness_report_is_rejected(cluster: Cluster, pods: tuple[str, ...]) -> None:
    """The error names the field and its limits."""
    operator = cluster[1].client("operator")
    operator.tell(wire.StatusRequest(1, pods))
    (failed,) = operator.got(wire.Failed)
    refused(failed, "invalid", ("unready", "64"))
    assert not cluster[1].sessions.readiness.unready


def test_candidate_stays_unready_after_lease_is_redeclared(cluster: Cluster) -> None:
    """Redeclaring a lease rebuilds each candidate's ``CandidateInfo``."""
    report(cluster, 1)
    ask(cluster, 0, at=1)
    ask(cluster, 1, at=1)
    declare(cluster, wire.Spec(DURATION_MS))
    assert [who.info.is_unready for who in cluster[1].leases.states[KEY].queue] == [True]


def test_readiness_report_of_maximum_size_reaches_every_node(cluster: Cluster) -> None:
    pods = ("x" * 64, *map(str, range(wire.UNREADY_MAX - 1)))
    cluster[1].client("operator").tell(wire.StatusRequest(1, pods))
    cluster.run()
    assert cluster[2].sessions.readiness.unready == set(pods)


@pytest.mark.parametrize("preference", ["None", "Ordinal"])
@pytest.mark.parametrize("ready_at", [1, 2, 3])
@pytest.mark.parametrize("end", ["release", "expiry"])
def test_candidate_that_reports_itself_unready_loses_to_a_ready_candidate(
    cluster: Cluster, preference: str, ready_at: int, end: str
) -> None:
    declare(cluster, wire.Spec(DURATION_MS, preference=preference))
    holding = ask(cluster, 0, at=1)
    unready = [ask(cluster, number, at=number, is_unready=True) for number in (1, 2, 3)]
    ready = ask(cluster, 4, at=ready_at)
    if end == "release":
        holding.release(pod(0))
    renew_for(cluster, ready, 100 if end == "release" else DURATION_MS + 100, period_ms=100)
    assert ready.got(wire.Granted)
    assert not any(client.got(wire.Granted) for client in unready)


def test_operator_does_not_override_a_candidate_that_reports_itself_unready(cluster: Cluster) -> None:
    ask(cluster, 0, at=1)
    ask(cluster, 1, at=1, is_unready=True)
    report(cluster, 1)
    report(cluster)
    declare(cluster, wire.Spec(DURATION_MS))
    assert [who.info.is_unready for who in cluster[1].leases.states[KEY].queue] == [True]


def test_preferred_candidate_that_reports_itself_unready_does_not_replace_holder(cluster: Cluster) -> None:
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 1, at=1)
    ask(cluster, 0, at=2, is_unready=True)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert not holding.got(wire.StepDownRequested)


def test_node_applies_the_last_of_several_consecutive_readiness_reports(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.node.engine.core.background.STEP_ITEMS", 1)
    for number in range(3):
        ask(cluster, number, at=1)
    leaving = cluster[1].client()
    leaving.acquire(pod(3), name="shop/other")
    cluster.run()
    for uid in ("uid-1", "uid-2", "uid-2"):
        cluster[1].sessions.readiness.report((uid,))
    leaving.cut()
    cluster.run()
    assert [who.holder.name for who in cluster[1].leases.states[KEY].queue if who.info.is_unready] == ["db-2"]
