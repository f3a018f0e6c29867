"""Under ``dev``, the first call of a job declares its set of keys. In the quorum of a test, an acquire does too."""

from typing import Any

import pytest

from leaderlease.conventions.sets import AutoSets
from leaderlease.errors import CauseCode
from leaderlease.node.engine.requests.auth import ADMIN, Principal
from leaderlease.node.engine.requests.key_sets import KEYS
from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import Recorded
from support.core import ALICE
from support.nodes import Client, Cluster

SET = "shop/jobs"
JOB = "shop/jobs/report"
POD = Principal(False, "shop", "default", "web-0", "uid-0")


def _dev(auto_sets: AutoSets = AutoSets.OF_JOBS) -> Cluster:
    cluster = Cluster()
    for node in cluster.nodes.values():
        node.sessions.job_records.sets.auto_sets = auto_sets
    return cluster


def _ask(cluster: Cluster, message: Any, *, node: int = 1, principal: Principal = ADMIN) -> Client:
    client = cluster[node].client()
    client.session = cluster[node].sessions.open(client, "caller", principal)
    client.tell(message)
    return client


def _answer(cluster: Cluster, message: Any, *, principal: Principal = ADMIN) -> Any:
    client = _ask(cluster, message, principal=principal)
    cluster.run(1_000)
    return client.inbox[0]


def _call(cluster: Cluster, *, principal: Principal = ADMIN) -> Any:
    return _answer(cluster, wire.PeriodRequest(1, JOB, start_s=60), principal=principal)


def _declared(cluster: Cluster) -> wire.Spec | None:
    return cluster[2].engine.declarations.declared.get(SET)


def test_first_calls_at_all_nodes_at_once_declare_the_set_once() -> None:
    cluster = _dev()
    callers = [_ask(cluster, wire.PeriodRequest(1, JOB, start_s=60), node=node) for node in (1, 1, 2, 3)]
    cluster.run(1_000)
    assert [type(caller.inbox[0]) for caller in callers] == [Recorded] * 4
    assert _declared(cluster) == KEYS
    assert cluster[2].engine.declarations.generation(SET) == 1


def test_other_nodes_refuse_the_job_even_with_auto_declare() -> None:
    cluster = Cluster()
    assert _call(cluster).cause == CauseCode.NOT_DECLARED
    assert _declared(cluster) is None


def test_pod_cannot_declare_a_set_by_calling_a_job() -> None:
    cluster = _dev()
    assert _call(cluster, principal=POD).cause == CauseCode.NOT_DECLARED
    assert _declared(cluster) is None


def test_read_of_a_record_and_acquire_of_a_part_declare_nothing() -> None:
    cluster = _dev()
    _answer(cluster, wire.PeriodRequest(1, JOB))
    cluster[1].client().acquire(ALICE, name=f"{SET}/0")
    cluster.run(1_000)
    assert _declared(cluster) is None


def test_first_acquires_at_the_nodes_of_a_test_declare_the_set_once_and_are_granted() -> None:
    cluster = _dev(AutoSets.ALL)
    clients = [cluster[node].client() for node in (1, 1, 2, 3)]
    for key, client in enumerate(clients):
        client.acquire(ALICE, name=f"{SET}/{key}")
    cluster.run(1_000)
    assert [type(client.inbox[0]) for client in clients] == [wire.Granted] * 4
    assert _declared(cluster) == KEYS
    assert cluster[2].engine.declarations.generation(SET) == 1


def test_undeclared_single_lease_does_not_become_a_set() -> None:
    cluster = _dev()
    cluster[2].client().acquire(ALICE, name=SET)
    cluster.run()
    assert _call(cluster).cause == CauseCode.NOT_DECLARED
    assert _declared(cluster) is None


@pytest.mark.parametrize("spec", [None, wire.Spec(1_000), wire.Spec(1_000, shards=2), wire.Spec(1_000, keys=True)])
def test_withdrawal_or_declaration_that_the_node_has_missed_is_kept(spec: wire.Spec | None) -> None:
    cluster = _dev()
    cluster.loses = lambda source, target, message: target == "1"
    for one in (spec or KEYS, spec):
        _ask(cluster, wire.DeclareRequest(1, SET, one), node=2)
        cluster.run(1_000)
    cluster.loses = lambda source, target, message: False
    assert not cluster[1].engine.declarations.generation(SET)
    assert isinstance(_call(cluster), Recorded) == (spec is not None and spec.keys)
    assert _declared(cluster) == spec
