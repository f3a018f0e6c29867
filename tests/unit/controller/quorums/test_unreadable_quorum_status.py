"""No status of a LeaderQuorum stops one of its readers, whether another release or a person wrote it."""

import contextlib
from typing import Any

import pytest
from msgspec.structs import fields, replace

from leaderlease.cli.plugin.kubectl import Unavailable
from leaderlease.cli.plugin.quorums import quorum_of
from leaderlease.controller.actions import Action, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import MemberView, QuorumView
from leaderlease.controller.kube.conditions import status_patch
from leaderlease.controller.kube.quorum_status import Access, quorum_status
from leaderlease.controller.kube.specs import QuorumSpec
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from support.observations import HEALTHY, NOW, of
from support.statuses import check_shape, edits, schema_of

SCHEMA = schema_of("leaderquorums")
WORKS = replace(HEALTHY, cluster="5f0c1c2e", epoch=4, members=(MemberView("node-0", "uid-0", "Healthy"),))
ACCESS = Access(namespace="system", stateful_set="node", pod_selector="app=node", port=7400, ca="PEM")


def body_with(status: Any) -> dict[str, Any]:
    metadata = {"name": "default", "uid": "uid", "resourceVersion": "1"}
    return {"kind": "LeaderQuorum", "metadata": metadata, "status": status}


def planned(status: Any, view: QuorumView, nodes: NodeSet | None = None) -> list[Action]:
    return plan_quorum(body_with(status), QuorumSpec(), view, NOW, nodes)


STATUS = of(PatchStatus, planned({}, WORKS, NodeSet("node", 3, "one", None, 0, access=ACCESS)))[0].status


@pytest.mark.parametrize("view", [WORKS, QuorumView()], ids=["available", "unreachable"])
def test_operator_repairs_the_status_with_one_write_and_keeps_the_cluster(view: QuorumView) -> None:
    for place, stored in edits(STATUS):
        actions = planned(stored, view)
        assert not [one for one in of(Post, actions) if ".." in one.body["metadata"]["name"]], place
        for patch in of(PatchStatus, actions):
            check_shape(patch.status, SCHEMA)
            assert status_patch(patch.status, stored)
            assert planned(patch.status, view) == [], place
            assert place in ((), ("clusterUID",)) or patch.status["clusterUID"] == WORKS.cluster, place


def test_edit_of_one_field_changes_no_other() -> None:
    before = quorum_status(body_with(STATUS))
    for place, stored in edits(STATUS):
        after = quorum_status(body_with(stored))
        changed = [one.encode_name for one in fields(before) if getattr(after, one.name) != getattr(before, one.name)]
        assert not place or changed in ([], [place[0]]), place


def test_member_without_a_uid_does_not_count_as_replaced() -> None:
    assert of(Post, planned({**STATUS, "members": [{"name": "node-0"}]}, WORKS)) == []


def test_plugin_finds_the_nodes_unless_the_access_was_edited() -> None:
    for place, stored in edits(STATUS):
        if place and place[0] != "access":
            assert quorum_of(body_with(stored)).access == ACCESS
        else:
            with contextlib.suppress(Unavailable):
                quorum_of(body_with(stored))


@pytest.mark.parametrize("change", [{"ca": None}, {"ca": ["PEM"]}, {"viewer": "--as=admin"}])
def test_plugin_refuses_an_access_that_it_cannot_read_whole(change: dict[str, Any]) -> None:
    with pytest.raises(Unavailable):
        quorum_of(body_with({**STATUS, "access": {**STATUS["access"], **change}}))
