"""What the nodes, ``status`` and the LeaderQuorum say about broken links, stalled disks and nodes that are down."""

from collections.abc import Iterable
from itertools import combinations, permutations

import pytest
from msgspec.structs import replace

from leaderlease.cli.status import summarize
from leaderlease.controller.actions import PatchStatus, Post
from leaderlease.controller.connections.quorum_view import QuorumView, view_of, with_tolerance
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.specs import QuorumSpec
from leaderlease.controller.quorums.nodes import NodePod, NodeSet, failures_tolerated
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.controller.quorums.rebalance import is_calm
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.node.engine.members.changes import WATCH_MS
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.tolerance import judge, link_warning, tolerance_of
from support.nodes import Cluster
from support.observations import NOW


def ping(cluster: Cluster, times: int = 2) -> None:
    for _ in range(times):
        for node in cluster.nodes.values():
            if not node.ports.is_over:
                node.ping()
        cluster.run()


def troubled(size: int = 3, *, cut: str = "", stalled: str = "", down: str = "") -> Cluster:
    """Return a cluster in trouble. In ``cut``, "12" means that node 1 cannot reach node 2."""
    cluster = Cluster(size)
    for source, target in cut.split():
        cluster[source].driver.peer_changed(target, False)
    for name in stalled:
        cluster[name].driver.reports_stall = lambda: True
    for name in down:
        cluster.crash(name)
    ping(cluster)
    return cluster


def statuses(cluster: Cluster) -> list[NodeStatus]:
    return [node.sessions.status() for node in cluster.nodes.values() if not node.ports.is_over]


def status_says(answers: Iterable[NodeStatus]) -> Json:
    return summarize([NodeFacts(one.name, one) for one in answers])


def operator_sees(cluster: Cluster, polled: int) -> QuorumView:
    return with_tolerance(view_of(cluster[polled].sessions.status(), QuorumView()), statuses(cluster))


def resource_says(view: QuorumView) -> tuple[Json, list[str]]:
    """Return the status of the LeaderQuorum, and the reasons of its Events."""
    body = {"kind": "LeaderQuorum", "metadata": {"name": "default", "uid": "1", "resourceVersion": "1"}}
    actions = plan_quorum(body, QuorumSpec(replicas=view.total), view, NOW)
    [status] = [dict(one.status) for one in actions if isinstance(one, PatchStatus)]
    return status, [one.body["reason"] for one in actions if isinstance(one, Post)]


def on_hosts(hosts: str) -> NodeSet:
    pods = (NodePod(str(i), "", host, "new", True, 1.0, False, False) for i, host in enumerate(hosts, 1))
    return NodeSet("node", len(hosts), "new", 0, 5, tuple(pods))


@pytest.mark.parametrize(
    ("size", "trouble", "healthy", "can_lose"),
    [
        (3, {}, 3, 1),
        (3, {"cut": "12 21"}, 2, 0),
        (3, {"cut": "12"}, 2, 0),
        (3, {"cut": "12 21 13 31"}, 2, 0),
        (3, {"stalled": "1"}, 2, 0),
        (3, {"down": "1"}, 2, 0),
        (3, {"stalled": "1", "down": "2"}, 1, 0),
        (5, {}, 5, 2),
        (5, {"cut": "12 21"}, 4, 1),
        (5, {"cut": "21"}, 4, 1),
        (5, {"cut": "12 21 34 43"}, 4, 1),
        (5, {"cut": "12 13"}, 3, 0),
        (5, {"stalled": "12"}, 3, 0),
        (5, {"cut": "12 21", "down": "3"}, 3, 0),
        (5, {"cut": "12 21", "stalled": "3"}, 3, 0),
        (5, {"cut": "12 21", "stalled": "1"}, 3, 0),
    ],
    ids=str,
)
def test_status_resource_and_metrics_agree_on_the_tolerance(
    size: int, trouble: dict[str, str], healthy: int, can_lose: int
) -> None:
    cluster = troubled(size, **trouble)
    said = status_says(statuses(cluster))
    assert (said["members_healthy"], said["can_lose"], said["is_available"]) == (healthy, can_lose, True)
    resource, _ = resource_says(operator_sees(cluster, size))
    assert (resource["healthy"], resource["nodeFailuresTolerated"]) == (healthy, can_lose)
    assert min(one.can_lose for one in statuses(cluster) if one.can_lose >= 0) == can_lose


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("cut", ["12 21", "12"])
def test_any_nodes_are_enough_to_see_a_broken_link(size: int, cut: str) -> None:
    cluster = troubled(size, cut=cut)
    for count in range(1, size + 1):
        for asked in combinations(statuses(cluster), count):
            assert status_says(asked)["can_lose"] == size // 2 - 1
    assert {node.sessions.tolerance().broken_links for node in cluster.nodes.values()} == {(("1", "2"),)}
    assert status_says(statuses(cluster))["warnings"] == [link_warning(("1", "2"))]


@pytest.mark.parametrize(("add", "remove", "can_lose"), [("4", "3", 1), ("4 5", "", 2)], ids=["replace", "grow"])
def test_new_member_counts_although_its_last_report_is_from_its_time_as_a_learner(
    add: str, remove: str, can_lose: int
) -> None:
    cluster = Cluster(3)
    for learner in add.split():
        cluster.add_learner(learner)
    cluster.run(WATCH_MS)
    ping(cluster)
    cluster.change(1, add=add.replace(" ", ""), remove=remove, run_ms=200)
    found = [cluster[name].sessions.tolerance() for name in ("1", "2", *add.split())]
    assert {(one.total, one.can_lose, one.broken_links) for one in found} == {(2 * can_lose + 1, can_lose, ())}


def test_every_node_knows_of_a_stalled_disk_until_it_answers_again() -> None:
    cluster = troubled(stalled="1")
    assert [status_says([one])["can_lose"] for one in statuses(cluster)] == [0, 0, 0]
    assert {node.sessions.tolerance().stalled for node in cluster.nodes.values()} == {("1",)}
    cluster.restart(1)
    assert [one.can_lose for one in statuses(cluster)] == [1, 1, 1]


def test_tolerated_failures_leave_every_remaining_majority_intact() -> None:
    """This covers all combinations of up to three broken directions between five nodes."""
    for count in range(4):
        for cut in combinations(permutations("12345", 2), count):
            missed = {name: {target for source, target in cut if source == name} for name in "12345"}
            can_lose = judge(5, missed, set()).can_lose
            serving = [names for names in missed.values() if len(names) <= 2]
            assert all(len(names.union(lost)) <= 2 for names in serving for lost in combinations("12345", can_lose))


def test_node_that_has_just_started_or_failed_is_no_broken_link() -> None:
    cluster = troubled(down="1")
    cluster.restart(1)
    assert [one.can_lose for one in statuses(cluster)] == [1, 1, 1]
    ping(cluster)
    cluster[3].driver.peer_changed("1", False)
    ping(cluster, 1)
    assert [cluster[name].sessions.tolerance().broken_links for name in "23"] == [(), ()]


def test_repaired_link_is_forgotten_after_one_ping() -> None:
    cluster = troubled(cut="12")
    cluster[1].driver.peer_changed("2", True)
    ping(cluster, 1)
    assert [one.can_lose for one in statuses(cluster)] == [1, 1, 1]


def test_link_is_named_if_it_costs_the_majority() -> None:
    said = status_says(statuses(troubled(cut="12 21", down="3")))
    assert (said["is_available"], said["can_lose"], said["warnings"]) == (False, -1, [link_warning(("1", "2"))])


def test_status_says_that_nothing_is_granted_if_the_majority_needs_a_stalled_disk() -> None:
    for cluster in (troubled(stalled="1", down="2"), troubled(1, stalled="1")):
        assert "none is granted" in status_says(statuses(cluster))["summary"]


def test_node_of_an_earlier_epoch_does_not_lower_the_tolerance() -> None:
    current = [replace(one, epoch=2) for one in statuses(troubled(5))]
    assert tolerance_of([statuses(troubled(down="1"))[0], *current]).can_lose == 2


@pytest.mark.parametrize("polled", [1, 2, 3])
@pytest.mark.parametrize(
    ("trouble", "reason", "words", "health"),
    [
        ({"cut": "12 21"}, "LinkBroken", "between 1 and 2", ["Unknown", "Unknown", "Healthy"]),
        ({"stalled": "2"}, "DiskStalled", "disk of 2", ["Healthy", "Unknown", "Healthy"]),
    ],
)
def test_resource_names_the_cause_whichever_node_the_operator_polls(
    polled: int, trouble: dict[str, str], reason: str, words: str, health: list[str]
) -> None:
    view = operator_sees(troubled(**trouble), polled)
    status, events = resource_says(view)
    assert (find(status, "Impaired")["reason"], events, status["summary"]) == (reason, ["Impaired"], "2/3")
    assert words in find(status, "Impaired")["message"]
    assert [member["health"] for member in status["members"]] == health
    assert failures_tolerated(on_hosts("abc"), view) == 0
    assert not is_calm(on_hosts("aab"), view, 1_000.0)


def test_resource_names_a_node_that_is_down_without_an_event() -> None:
    """Every rolling update takes nodes down."""
    status, events = resource_says(operator_sees(troubled(down="1"), 3))
    assert find(status, "Available")["message"].endswith("reaches 1")
    assert (find(status, "Impaired"), events) == ({}, [])


@pytest.mark.parametrize(("hosts", "cut", "expected"), [("aabcd", "", 1), ("aabcd", "45 54", 0), ("abcde", "45", 1)])
def test_tolerated_host_failures_are_those_of_the_weakest_node(hosts: str, cut: str, expected: int) -> None:
    view = operator_sees(troubled(5, cut=cut), 1)
    assert failures_tolerated(on_hosts(hosts), view) == expected
    assert failures_tolerated(on_hosts(hosts), replace(view, is_known=False, is_available=False)) == 0
