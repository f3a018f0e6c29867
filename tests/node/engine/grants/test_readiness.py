"""Candidates whose pods are not ready go last: how nodes hear of them, and what that changes."""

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
    """Three members, connected, blank."""
    return Cluster()


def pod(number: int) -> Holder:
    """Return a candidate with a pod."""
    return Holder(f"db-{number}", f"uid-{number}", str(number) * 32)


def report(cluster: Cluster, *numbers: int, at: int = 1) -> Client:
    """Tell one node, as an operator does, which pods are not ready."""
    operator = cluster[at].client("operator")
    operator.tell(wire.StatusRequest(1, tuple(f"uid-{number}" for number in numbers)))
    cluster.run(10)
    return operator


def ask(cluster: Cluster, number: int, at: int, *, is_unready: bool = False) -> Client:
    """Let a pod wait for the lease at a node."""
    client = cluster[at].client(f"db-{number}")
    client.acquire(pod(number), is_unready=is_unready)
    cluster.run(10)
    return client


def test_a_report_reaches_every_node_and_ends(cluster: Cluster) -> None:
    """One node is told, all know it, and say how many; without another report everybody counts as ready."""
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
def test_a_ready_candidate_is_next(cluster: Cluster, preference: str, ready_at: int) -> None:
    """It came last, ranks last, and may wait at another node: it gets the lease all the same."""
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
def test_a_ready_candidate_follows_a_crash(cluster: Cluster, preference: str) -> None:
    """Also where nobody released the lease."""
    declare(cluster, wire.Spec(DURATION_MS, preference=preference))
    ask(cluster, 0, at=2)
    report(cluster, 1)
    unready, ready = ask(cluster, 1, at=1), ask(cluster, 2, at=3)
    cluster.run(DURATION_MS + 100)
    assert ready.got(wire.Granted)
    assert not unready.got(wire.Granted)


def test_where_nobody_is_ready_somebody_leads(cluster: Cluster) -> None:
    """At once: some applications are ready only as leader. The preference decides among them."""
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 3, at=1)
    report(cluster, 1, 2, 3)
    second, first = ask(cluster, 2, at=1), ask(cluster, 1, at=1)
    holding.release(pod(3))
    cluster.run(100)
    assert first.got(wire.Granted)
    assert not second.got(wire.Granted)


def test_queues_follow_the_reports(cluster: Cluster) -> None:
    """Who becomes ready while it waits goes before those that are not, in the order in which they came."""
    ask(cluster, 0, at=1)
    report(cluster, 1, 2)
    for number in (1, 2, 3):
        ask(cluster, number, at=1)
    assert [who.holder.name for who in cluster[1].leases.states[KEY].queue] == ["db-3", "db-1", "db-2"]
    report(cluster, 1, 3)
    assert [who.holder.name for who in cluster[1].leases.states[KEY].queue] == ["db-2", "db-3", "db-1"]
    cluster.run(VALID_MS)
    assert not any(who.info.is_unready for who in cluster[1].leases.states[KEY].queue)


def test_a_preferred_one_takes_nothing_before_it_is_ready(cluster: Cluster) -> None:
    """A holder is asked to make room for a lower ordinal when that one can serve, and not before."""
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 1, at=1)
    report(cluster, 0)
    ask(cluster, 0, at=2)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert not holding.got(wire.StepDownRequested)
    report(cluster)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert [asked.successor for asked in holding.got(wire.StepDownRequested)] == ["db-0"]


def test_an_unready_holder_is_not_asked_by_nodes(cluster: Cluster) -> None:
    """It has its time, which the operator counts: a node names only those that are preferred."""
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 1, at=1)
    report(cluster, 1)
    ask(cluster, 2, at=2)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert not holding.got(wire.StepDownRequested)


def test_earlier_versions_take_part(cluster: Cluster) -> None:
    """A member that says nothing of pods that are not ready, and one that hears nothing, are as before."""
    cluster.loses = lambda source, target, message: isinstance(message, Ping) and target == "3"
    report(cluster, 1)
    assert not cluster[3].sessions.readiness.unready
    unready = ask(cluster, 1, at=1)
    assert unready.got(wire.Granted)
    assert wire.NodeStatus(1, "n", "m", "c", 1, 1, "0.1.0", 1, 0.0, 0, 0, 3, 3, 1, True, ()).unready is None


@pytest.mark.parametrize("pods", [("",), ("x" * 65,), ("u",) * (wire.UNREADY_MAX + 1)], ids=["empty", "long", "many"])
def test_a_report_that_is_none_is_refused(cluster: Cluster, pods: tuple[str, ...]) -> None:
    """With the field, and what is allowed."""
    operator = cluster[1].client("operator")
    operator.tell(wire.StatusRequest(1, pods))
    (failed,) = operator.got(wire.Failed)
    refused(failed, "invalid", ("unready", "64"))
    assert not cluster[1].sessions.readiness.unready


def test_a_new_declaration_keeps_a_candidate_unready(cluster: Cluster) -> None:
    """Its description is made again."""
    report(cluster, 1)
    ask(cluster, 0, at=1)
    ask(cluster, 1, at=1)
    declare(cluster, wire.Spec(DURATION_MS))
    assert [who.info.is_unready for who in cluster[1].leases.states[KEY].queue] == [True]


def test_the_largest_report_reaches_every_node(cluster: Cluster) -> None:
    """The limits are inclusive."""
    pods = ("x" * 64, *map(str, range(wire.UNREADY_MAX - 1)))
    cluster[1].client("operator").tell(wire.StatusRequest(1, pods))
    cluster.run()
    assert cluster[2].sessions.readiness.unready == set(pods)


@pytest.mark.parametrize("preference", ["None", "Ordinal"])
@pytest.mark.parametrize("ready_at", [1, 2, 3])
@pytest.mark.parametrize("end", ["release", "expiry"])
def test_a_candidate_that_says_it_is_unready_goes_last_without_any_report(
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


def test_no_report_and_no_declaration_makes_ready_who_says_it_is_not(cluster: Cluster) -> None:
    ask(cluster, 0, at=1)
    ask(cluster, 1, at=1, is_unready=True)
    report(cluster, 1)
    report(cluster)
    declare(cluster, wire.Spec(DURATION_MS))
    assert [who.info.is_unready for who in cluster[1].leases.states[KEY].queue] == [True]


def test_a_preferred_candidate_that_says_it_is_unready_replaces_no_holder(cluster: Cluster) -> None:
    declare(cluster, wire.Spec(DURATION_MS, preference="Ordinal"))
    holding = ask(cluster, 1, at=1)
    ask(cluster, 0, at=2, is_unready=True)
    renew_for(cluster, holding, 3 * FAILBACK_CHECK_MS, period_ms=100)
    assert not holding.got(wire.StepDownRequested)
