"""What the operator does about nodes of a release that is too old."""

import pytest
from msgspec.structs import replace

from leaderlease import __version__
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.quorum_status import QuorumStatus, quorum_status
from leaderlease.controller.quorums.nodes import next_restart
from leaderlease.controller.quorums.old_nodes import too_old, why_held_back
from leaderlease.wire.session.handshake import RELEASE_MIN, is_too_old
from unit.controller.quorums.test_nodes import NAMES, NOW_S, WHOLE, Quorum, node, nodes, view

OLD = "0.13.0"
SILENT = QuorumView(error="refused")


def running(seen: QuorumView, *versions: str) -> QuorumView:
    """Return the view in which each member has told its version, or nothing."""
    members = (replace(one, version=version) for one, version in zip(seen.members, versions, strict=True))
    return replace(seen, members=tuple(members))


def written(*versions: str) -> Quorum:
    """Return a LeaderQuorum whose status an earlier operator has written."""
    quorum = Quorum()
    quorum.check(running(view(), *versions), WHOLE)
    return quorum


@pytest.mark.parametrize("version", ["0.1.0", "0.9.0", OLD, "0.13.9+vendor.1"])
def test_release_before_the_minimum_is_too_old(version: str) -> None:
    assert is_too_old(version)


@pytest.mark.parametrize("version", [RELEASE_MIN, f"{RELEASE_MIN}rc1", "0.100.0", "1.0.0", "", "build-0.1", "0"])
def test_later_release_prerelease_and_custom_version_are_not_too_old(version: str) -> None:
    assert not is_too_old(version)


def test_operator_is_held_back_only_if_the_old_members_leave_no_majority() -> None:
    why = why_held_back(quorum_status(written(OLD, OLD, __version__).body), SILENT)
    assert all(one in why for one in (NAMES[0], NAMES[1], OLD, RELEASE_MIN))
    assert NAMES[2] not in why
    assert not why_held_back(quorum_status(written(OLD, __version__, __version__).body), SILENT)
    assert not why_held_back(QuorumStatus(), SILENT)


def test_majority_that_answers_counts_more_than_the_status_and_corrects_it() -> None:
    quorum = written(OLD, OLD, OLD)
    restarted = running(view("node-0"), "", "", __version__)
    assert not why_held_back(quorum_status(quorum.body), restarted)
    quorum.check(restarted, WHOLE)
    assert too_old(quorum_status(quorum.body)) == {"node-0": OLD}


@pytest.mark.parametrize("seen", [SILENT, running(view("node-0", "node-1"), "", "", __version__)], ids=["none", "one"])
def test_new_operator_that_reports_the_outage_stays_held_back_and_names_the_release(seen: QuorumView) -> None:
    quorum = written(OLD, OLD, OLD)
    quorum.check(seen, nodes(node(0), node(1), node(2, "new")))
    assert why_held_back(quorum_status(quorum.body), seen)
    assert quorum.condition("NodesUpdated") == ("False", "Waiting")
    assert f"node-1 last ran {OLD}" in find(quorum.body["status"], "NodesUpdated")["message"]


def test_member_that_replaces_an_old_one_does_not_inherit_its_version() -> None:
    quorum = written(OLD, __version__, __version__)
    first, *others = view("node-0").members
    quorum.check(replace(view("node-0"), members=(replace(first, uid="another"), *others)), WHOLE)
    assert not too_old(quorum_status(quorum.body))


def test_old_member_restarts_first_because_no_updated_node_accepts_it() -> None:
    quorum = written(OLD, RELEASE_MIN, RELEASE_MIN)
    seen, pods = running(view(), "", RELEASE_MIN, __version__), nodes(node(0), node(1), node(2, "new"))
    quorum.check(seen, pods)
    assert next_restart(pods, seen, NOW_S, too_old(quorum_status(quorum.body))).pod == node(0)


def test_update_that_waits_because_of_an_old_member_names_its_release() -> None:
    quorum = written(OLD, RELEASE_MIN, RELEASE_MIN)
    seen = running(view("node-0"), "", RELEASE_MIN, __version__)
    pods = nodes(node(0), node(1), node(2, "new"), update_from=1)
    quorum.check(seen, pods, next_restart(pods, seen, NOW_S))
    assert quorum.condition("NodesUpdated") == ("False", "Waiting")
    assert f"node-0 last ran {OLD}" in find(quorum.body["status"], "NodesUpdated")["message"]
