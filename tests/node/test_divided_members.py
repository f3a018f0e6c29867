"""A change of members needs a next majority that can work together (F11), and its caller learns the outcome."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.errors import QuorumUnavailable
from leaderlease.node.engine.member_changes import INTRODUCE_MAX_MS, RECONNECT_MAX_MS, why_divided
from leaderlease.paxos.membership import first_configuration
from leaderlease.paxos.messages import Following, Pong
from leaderlease.wire.members import Members, MembersRequest
from leaderlease.wire.session import GoAway
from support.nodes import CLUSTER, Cluster, between, holding, nowhere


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
    ids=["a majority", "a star", "one direction", "no reports", "a report against one that reports nothing"],
)
def test_a_majority_must_reach_each_other_in_both_directions(reaches: dict[str, str | None], is_divided: bool) -> None:
    target = first_configuration(CLUSTER, {name: (name, f"{name}:7401") for name in "abcde"})
    assert bool(why_divided(target, "abcde", reaches)) == is_divided


def test_removing_the_member_that_joins_the_others_is_refused() -> None:
    cluster = Cluster()
    set_link(cluster, "2", "3", is_up=False)
    with pytest.raises(QuorumUnavailable, match="2 does not reach 3"):
        cluster.change(1, remove="1")
    assert [node.membership.known.epoch for node in cluster.nodes.values()] == [1, 1, 1]
    with pytest.raises(QuorumUnavailable, match="2 does not reach 3"):
        cluster[1].changes.answer(MembersRequest(1, remove=("1",), is_dry_run=True))
    assert cluster.change(1, remove="3").epoch == 2


def test_a_change_waits_for_a_connection_that_returns() -> None:
    cluster = Cluster()
    set_link(cluster, "2", "3", is_up=False)
    assert cluster.change(1, remove="1", run_ms=RECONNECT_MAX_MS // 2).step == "copying"
    set_link(cluster, "2", "3", is_up=True)
    assert cluster.change(1, remove="1").epoch == 2


def test_several_learners_have_time_to_connect_to_each_other() -> None:
    cluster = Cluster(1)
    for name in "23":
        cluster.add_learner(name)
    set_link(cluster, "2", "3", is_up=False)
    cluster[1].ping()
    cluster.run()
    assert cluster[1].changes.answer(MembersRequest(1, ("2", "3"), ("1",), is_dry_run=True)).epoch == 1
    assert cluster.change(1, add="23", remove="1", run_ms=INTRODUCE_MAX_MS - 500).step == "copying"
    with pytest.raises(QuorumUnavailable, match="2 does not reach 3"):
        cluster.change(1, add="23", remove="1")


def test_members_of_earlier_releases_report_nothing_and_block_no_change(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    send = cluster.send

    def without_report(source: str, target: str, message: Any) -> None:
        send(source, target, replace(message, reaches=None) if isinstance(message, Following | Pong) else message)

    monkeypatch.setattr(cluster, "send", without_report)
    assert cluster.change(1, remove="1").epoch == 2


def test_a_removed_node_keeps_the_caller_until_it_has_the_outcome() -> None:
    """A caller with a lease leaves at once, because this node renews nothing any more."""
    cluster, request = Cluster(), MembersRequest(1, remove=("1",))
    caller, holder = cluster[1].client(), holding(cluster)
    for client in (caller, holder):
        client.tell(request)
    assert [client.session.only_awaits_change() for client in (caller, holder)] == [True, False]
    cluster.run(2_000)
    caller.tell(request)
    outcome, farewell = caller.inbox[-2:]
    assert (type(outcome), outcome.epoch, outcome.step, type(farewell)) == (Members, 2, "", GoAway)
