"""The one list of members that ``status`` and the page show."""

import pytest
from msgspec.structs import replace

from leaderlease.cli.status import summarize
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.diagnosis.members import describe_members
from leaderlease.wire.session.members import MemberEndpoint
from leaderlease.wire.standing import Standing
from leaderlease.wire.tolerance import link_warning
from unit.cli.test_findings import OTHER, changed, founded, voter

THREE = founded("abc")


def silent(endpoint: str) -> NodeFacts:
    return NodeFacts(endpoint, failure="connection refused")


def listed(*answers: NodeFacts) -> list[tuple[str, str, str]]:
    return [(row.name, row.answer.endpoint, row.state) for row in describe_members(answers)]


def missing(disk: str, answer: NodeFacts) -> NodeFacts:
    """Return the answer of a node that does not reach one member."""
    peers = tuple((name, member, member != disk, ms) for name, member, _, ms in answer.status.peers)
    return replace(answer, status=replace(answer.status, peers=peers))


def test_removed_member_is_not_listed_although_one_node_has_missed_the_removal() -> None:
    before = founded("abcd")
    after = changed(before, "abc")
    rows = describe_members([voter("a", after), voter("b", after), voter("c", before, works=False)])
    assert [row.name for row in rows] == ["a", "b", "c"]
    assert "check its network" in rows[2].reason


def test_each_cluster_has_its_own_latest_epoch() -> None:
    other = changed(founded("x", origin=OTHER), "xy")
    assert [row[0] for row in listed(voter("a", THREE), voter("x", other))] == ["a", "x", "b", "c", "y"]


def test_only_silent_endpoint_is_the_only_missing_member() -> None:
    *_, row = describe_members([voter("a", THREE), missing("c", voter("b", THREE)), silent("10.0.0.3:7400")])
    assert (row.name, row.member, row.answer.endpoint) == ("c", "c", "10.0.0.3:7400")
    assert (row.state, row.seen_by, row.missed_by) == ("seen by peers", ("a",), ("b",))


def test_host_tells_one_member_and_leaves_only_the_other() -> None:
    assert listed(voter("a", THREE, works=False), silent("10.0.0.3:7400"), silent("b.nodes.svc:7400"))[1:] == [
        ("c", "10.0.0.3:7400", "unreachable"),
        ("b", "b.nodes.svc:7400", "unreachable"),
    ]


def test_announced_address_tells_the_member_on_a_shared_host() -> None:
    announced = (MemberEndpoint("b", "127.0.0.1:7410"), MemberEndpoint("c", "127.0.0.1:7420"))
    alone = replace(voter("a", THREE, works=False), announced=announced)
    assert [row[0] for row in listed(alone, silent("localhost:7420"), silent("127.0.0.1:7410"))] == ["a", "c", "b"]
    *_, found, misspelt = describe_members([alone, silent("localhost:7420"), silent("127.0.0.1:7419")])
    assert (found.reason, misspelt.name, "127.0.0.1:7410" in misspelt.reason) == ("connection refused", "b", True)


def test_misspelt_endpoint_hides_no_member_of_a_healthy_quorum() -> None:
    assert listed(voter("a", THREE), silent("localhost:1"))[1:] == [
        ("", "localhost:1", "unreachable"),
        ("b", "", "seen by peers"),
        ("c", "", "seen by peers"),
    ]


@pytest.mark.parametrize(
    ("tunnels", "works", "state"), [(1, False, "unreachable"), (2, False, "unreachable"), (2, True, "seen by peers")]
)
def test_members_that_cannot_be_told_apart_have_one_row_each(tunnels: int, works: bool, state: str) -> None:
    rows = describe_members([voter("a", THREE, works=works), *(silent(f"localhost:{n}") for n in range(tunnels))])
    assert [(row.name, row.label, row.state) for row in rows[1:]] == [("", "b or c", state)] * 2


def test_endpoint_keeps_the_member_that_has_answered_there() -> None:
    answers = [voter("a", THREE), silent("10.0.0.2:7400"), silent("10.0.0.3:7400")]
    rows = describe_members(answers, {"10.0.0.3:7400": voter("b", THREE).status})
    assert [(row.name, row.state) for row in rows[1:]] == [("c", "seen by peers"), ("b", "seen by peers")]


@pytest.mark.parametrize("told", ["c", ""], ids=["certificate", "token"])
def test_lost_member_is_told_from_the_learner_that_has_its_name(told: str) -> None:
    """A node that cannot check a token yet does not tell its name, so only the member's row can have it."""
    learner = NodeFacts("c:7400", standing=Standing(told, "", "C" if told else "", "learning"))
    rows = describe_members([missing("c", voter("a", THREE)), missing("c", voter("b", THREE)), learner])
    assert (rows[2].name, rows[2].state) == ("c", "learning")
    lost = "no node that has answered reaches the member that had this name with another disk"
    assert [row.reason for row in rows[3:]] == ([lost] if told else [])


def test_link_to_a_member_that_is_too_old_is_not_blamed_on_the_network() -> None:
    upgraded = missing("c", voter("a", THREE, warnings=(link_warning(("a", "c")),)))
    answers = [upgraded, voter("b", THREE)]
    assert summarize([*answers, silent("c:7400")])["warnings"] == [link_warning(("a", "c"))]
    (warning,) = summarize([*answers, replace(silent("c:7400"), is_too_old=True)])["warnings"]
    assert warning.startswith("the release of c is too old")
