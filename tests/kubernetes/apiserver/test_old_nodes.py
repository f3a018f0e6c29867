"""An operator beside real nodes of a release that is too old, after the earlier operator has gone."""

from pathlib import Path

import pytest

from leaderlease import __version__
from support.apiserver import ApiServer
from support.mirror import GROUP
from support.operators import Replica, condition
from support.processes import Quorum
from support.releases import CURRENT, V0_13_0, unpack
from support.stateful_set import Controller
from support.waiting import until

NAME = "old"
PATH = f"{GROUP}/leaderquorums/{NAME}"
OLD = V0_13_0.reported_version


@pytest.mark.timeout(300)
def test_operator_is_not_ready_and_touches_no_node_until_a_majority_runs_this_release(
    api: ApiServer, namespace: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    quorum = Quorum(tmp_path / "quorum", is_on_hosts=True)
    for node in quorum.nodes:
        node.code = unpack(V0_13_0)
    controller = Controller(api, namespace)
    controller.start()
    request.addfinalizer(controller.stop)
    with quorum:
        body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "metadata": {"name": NAME}}
        api.apply({**body, "spec": {"endpoints": quorum.endpoints}}, f"{GROUP}/leaderquorums")
        options = ("--lease-quorum", NAME, "--nodes", "node", "--namespace", namespace)
        earlier = Replica(api, tmp_path, "earlier", options, code=unpack(V0_13_0))
        request.addfinalizer(earlier.stop)

        def versions() -> list[str]:
            return [one.get("version") for one in api.get(PATH).get("status", {}).get("members", ())]

        until("the status is written", lambda: versions() == [OLD] * 3 and condition(api.get(PATH), "NodesUpdated")[0])
        earlier.stop()
        before = api.get(PATH)["status"]
        controller.roll_out("two")
        operator = Replica(api, tmp_path, "later", options)
        request.addfinalizer(operator.stop)
        until("it reports the outage", lambda: condition(api.get(PATH), "NodesUpdated") == ("False", "Waiting"))
        assert condition(api.get(PATH), "Available") == ("False", "Unreachable")
        assert condition(api.get(PATH), "AcceptorAmnesia") == ("", "")
        for _ in range(2):
            assert f"node-0 last ran {OLD}" in operator.http("/readyz")
        assert controller.revisions() == ["one"] * 3

        for node in quorum.nodes:
            node.stop()
        for node in quorum.nodes[1:]:
            node.code = CURRENT
            quorum.launch(node)
        until("it is ready", lambda: operator.http("/readyz") == "ok\n")
        until("it corrects the status", lambda: versions() == [OLD, __version__, __version__])
        after = api.get(PATH)["status"]
        assert [one["uid"] for one in after["members"]] == [one["uid"] for one in before["members"]]
        assert (after["clusterUID"], after["epoch"]) == (before["clusterUID"], before["epoch"])
        assert (tmp_path / "later.log").read_text().count("injects no sidecars") == 1
