"""Tests that a membership change requires a connected majority of the new members and reports its result (F11)."""

import pytest

from leaderlease.errors import QuorumUnavailable
from leaderlease.node.connections.connection import Connection
from leaderlease.node.connections.server import SessionServer
from leaderlease.node.engine.members.changes import INTRODUCE_MAX_MS, RECONNECT_MAX_MS, STEP_MS, why_divided
from leaderlease.paxos.membership import first_configuration
from leaderlease.paxos.messages import FollowRequest
from leaderlease.wire.session import AcquireRequest, GoAway, own_hello
from leaderlease.wire.session.members import Endpoints, MemberEndpoint, Members, MembersRequest
from support.bare import bare_server
from support.core import ALICE
from support.holder_fixtures import virtual_time
from support.nodes import CLUSTER, NAME, Cluster, between, nowhere, of_kind
from support.traffic import Traffic

__all__ = ["virtual_time"]


def set_link(cluster: Cluster, one: str, other: str, *, is_up: bool) -> None:
    cluster.loses = nowhere if is_up else between(one + other)
    cluster[one].driver.peer_changed(other, is_up)
    cluster[other].driver.peer_changed(one, is_up)


@pytest.mark.parametrize(
    ("reaches", "is_divided"),
    [
        ({"a": "bc", "b": "ac", "c": "ab", "d": "", "e": ""}, False),
        ({"a": "bcde", "b": "a", "c": "a", "d": "a", "e": "a"}, True),
        ({"a": "bc", "b": "ac", "c": "a", "d": "", "e": ""}, True),
        ({"a": "bc", "b": None, "d": "", "e": ""}, False),
        ({"a": "b", "b": None, "d": "", "e": ""}, True),
    ],
    ids=["a majority", "a star", "one direction", "no reports", "only one side reports"],
)
def test_membership_change_requires_mutually_reachable_majority(
    reaches: dict[str, str | None], is_divided: bool
) -> None:
    target = first_configuration(CLUSTER, {name: (name, f"{name}:7401") for name in "abcde"})
    assert bool(why_divided(target, "abcde", reaches)) == is_divided


def test_member_removal_is_rejected_if_remaining_members_cannot_reach_each_other() -> None:
    cluster = Cluster()
    set_link(cluster, "2", "3", is_up=False)
    with pytest.raises(QuorumUnavailable, match="2 cannot reach 3"):
        cluster.change(1, remove="1")
    assert [node.membership.known.epoch for node in cluster.nodes.values()] == [1, 1, 1]
    with pytest.raises(QuorumUnavailable, match="2 cannot reach 3"):
        cluster[1].changes.answer(MembersRequest(1, remove=("1",), is_dry_run=True))
    assert cluster.change(1, remove="3").epoch == 2


def test_dry_run_ignores_connection_failures_that_a_member_reported_before_restarting() -> None:
    cluster = Cluster()
    cluster[2].driver.peer_changed("3", False)
    cluster[1].ping()
    cluster.run()
    cluster.restart(2)
    assert cluster[1].changes.answer(MembersRequest(1, remove=("1",), is_dry_run=True)).step == ""


def test_membership_change_waits_for_members_to_reconnect() -> None:
    cluster = Cluster()
    set_link(cluster, "2", "3", is_up=False)
    assert cluster.change(1, remove="1", run_ms=RECONNECT_MAX_MS // 2).step == "copying"
    set_link(cluster, "2", "3", is_up=True)
    assert cluster.change(1, remove="1").epoch == 2


def test_replacement_is_rejected_if_remaining_member_cannot_reach_learner() -> None:
    """The learner can reach the member. A single learner gets no extra time to connect."""
    cluster = Cluster(2)
    cluster.add_learner(3)
    cluster[2].driver.peer_changed("3", False)
    with pytest.raises(QuorumUnavailable, match="2 cannot reach 3"):
        cluster.change(1, add="3", remove="1", run_ms=RECONNECT_MAX_MS + 2 * STEP_MS)
    with pytest.raises(QuorumUnavailable, match="2 cannot reach 3"):
        cluster[1].changes.answer(MembersRequest(1, ("3",), ("1",), is_dry_run=True))


def test_learners_added_together_are_sent_each_others_addresses() -> None:
    cluster = Cluster(1)
    for name in "23":
        cluster.add_learner(name)
    sent = Traffic(cluster, of_kind(FollowRequest, target="2"))
    cluster.change(1, add="23", run_ms=0)
    assert [learner.address for learner in sent.messages[0].learners] == ["2:7401", "3:7401"]


def test_membership_change_waits_limited_time_for_learners_to_reach_each_other() -> None:
    cluster = Cluster(1)
    for name in "23":
        cluster.add_learner(name)
    set_link(cluster, "2", "3", is_up=False)
    cluster[1].ping()
    cluster.run()
    assert cluster[1].changes.answer(MembersRequest(1, ("2", "3"), ("1",), is_dry_run=True)).epoch == 1
    assert cluster.change(1, add="23", remove="1", run_ms=INTRODUCE_MAX_MS - 500).step == "copying"
    with pytest.raises(QuorumUnavailable, match="2 cannot reach 3"):
        cluster.change(1, add="23", remove="1")


def connect(server: SessionServer) -> Connection:
    """Return a client connection without a socket. Messages that the node sends accumulate in ``_out``."""
    connection = server.accept()
    server.on_made(connection)
    server.on_hello(connection, own_hello("client"))
    return connection


def server_of(cluster: Cluster) -> SessionServer:
    return bare_server(cluster[1].sessions, lambda: own_hello("node"), cluster[1].authenticator)


@pytest.mark.usefixtures("virtual_time")
async def test_removed_node_reports_the_result_of_its_removal_before_redirecting_the_caller() -> None:
    """A client that holds a lease is redirected immediately, because the removed node can no longer renew it."""
    cluster, request = Cluster(), MembersRequest(1, remove=("1",))
    server = server_of(cluster)
    caller, holder, bystander = connect(server), connect(server), connect(server)
    server.on_message(holder, AcquireRequest(2, 1, NAME, ALICE, 60_000, True))
    for connection in (caller, holder):
        server.on_message(connection, request)
    cluster.run(2_000)
    server.leave(is_member=False)
    assert [type(one._out[-1]) for one in (caller, holder, bystander)] == [Members, GoAway, GoAway]
    server.on_message(caller, request)
    outcome, farewell = caller._out[-2:]
    assert (outcome.epoch, outcome.step, type(farewell)) == (2, "", GoAway)


async def test_endpoints_are_sent_to_present_and_later_clients() -> None:
    server, endpoints = server_of(Cluster()), Endpoints((MemberEndpoint("1", "a:7400"),))
    early = connect(server)
    server.announce(endpoints)
    late = connect(server)
    assert [one._out[1:] for one in (early, late)] == [[endpoints], [endpoints]]
