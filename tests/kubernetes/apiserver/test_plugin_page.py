"""``kubectl leaderlease ui`` and ``why`` as programs, with a real API server, kubectl and nodes.

No kubelet runs here. So a script in front of kubectl answers ``port-forward`` with the port of the pod's node.
"""

import json
import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease import blocking
from support.apiserver import ApiServer, binary
from support.commands import PLUGIN
from support.mirror import GROUP, QUORUM, World, announce
from support.operators import Replica
from support.prerequisites import require
from support.processes import Quorum
from support.seals import MERGE
from support.ui import Tab, Ui
from support.waiting import PATIENCE_S, until

KUBECTL = """#!/bin/sh
case "$*" in
{forwards}
*) exec {kubectl} "$@" ;;
esac
"""
FORWARD = '*port-forward*pod/{pod}*) echo "Forwarding from {endpoint} -> 7400"; exec sleep 600 ;;'
INJECT = "leaderlease.dev/inject"


@pytest.fixture(autouse=True)
def kubectl(api: ApiServer, quorum: Quorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = binary("kubectl")
    require(real, "no kubectl")
    forwards = "\n".join(FORWARD.format(pod=node.name, endpoint=node.endpoint) for node in quorum.nodes)
    script = tmp_path / "bin" / "kubectl"
    script.parent.mkdir()
    script.write_text(KUBECTL.format(forwards=forwards, kubectl=shlex.quote(str(real))))
    script.chmod(0o755)
    monkeypatch.setenv("PATH", f"{script.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))


def add_pod(world: World, name: str, **metadata: dict[str, str]) -> None:
    pods = f"/api/v1/namespaces/{world.namespace}/pods"
    spec = {"containers": [{"name": "app", "image": "app"}]}
    world.api.request("POST", pods, {"metadata": {"name": name, **metadata}, "spec": spec})
    world.api.request("PATCH", f"{pods}/{name}/status", {"status": {"phase": "Running"}}, content=MERGE)


@pytest.fixture
def page(world: World, quorum: Quorum, tmp_path: Path) -> Iterator[Ui]:
    """The page of the test's namespace. The nodes have pods there, and the LeaderQuorum leads to them."""
    for node in quorum.nodes:
        add_pod(world, node.name, labels={"app": "node"})
    access = {"namespace": world.namespace, "statefulSet": "node", "podSelector": "app=node", "port": 7400}
    access["audience"] = "leaderlease"
    world.api.request("PATCH", f"{GROUP}/leaderquorums/{QUORUM}/status", {"status": {"access": access}}, content=MERGE)
    with Ui(tmp_path, [], "-n", world.namespace, program=(PLUGIN,)) as made:
        yield made


def test_page_lists_its_namespace_and_finds_the_causes_in_pods(page: Ui, world: World, client: blocking.Client) -> None:
    client.declare("elsewhere/billing")
    tab = Tab(page)
    tab.until("live", lambda: [node["state"] for node in tab.state["nodes"]] == ["reachable"] * 3)
    assert [node["endpoint"] for node in tab.state["nodes"]] == ["node-0", "node-1", "node-2"]
    assert tab.leases == {}
    assert "LeaderLease" in tab.state["first_step"]["advice"]

    mistakes = {
        "billing": ("LabelTypo", {"labels": {INJECT: "biling"}}),
        "reports": ("InjectAsAnnotation", {"annotations": {INJECT: "reports"}}),
        "mailer": ("InjectionMissed", {"labels": {INJECT: "mailer"}}),
    }
    for lease, (_, metadata) in mistakes.items():
        world.apply(lease)
        client.declare(f"{world.namespace}/{lease}", duration="10m")
        add_pod(world, f"{lease}-0", **metadata)
    for lease, (reason, _) in mistakes.items():
        answer = page.why(f"{world.namespace}/{lease}", reason)
        assert [one["name"] for one in answer["candidates"]] == [f"{lease}-0"]
        assert answer["command"].startswith(f"kubectl -n {world.namespace} ")
        subprocess.run(shlex.split(answer["command"]), check=True, timeout=PATIENCE_S)

    name = f"{world.namespace}/mailer"
    client.acquire(name, "alice")
    tab.until("live", lambda: tab.holder(name) == "alice")
    assert page.why(name, "Held")["holder"]["name"] == "alice"


def test_status_that_has_outlived_an_uninstallation_names_no_leader(
    world: World, quorum: Quorum, operator: Replica, client: blocking.Client, request: pytest.FixtureRequest
) -> None:
    request.addfinalizer(lambda: announce(quorum, world.api, QUORUM))
    name = f"{world.namespace}/billing"
    world.apply(leaseDuration="10m")
    until("the lease is declared", lambda: client.declaration(name).spec)
    client.acquire(name, "alice")
    until("the status names the holder", lambda: world.status().get("holder"))
    operator.process.kill()
    operator.process.wait()
    world.api.request("DELETE", f"{GROUP}/leaderquorums/{QUORUM}")

    ran = subprocess.run([PLUGIN, "why", name, "-o", "json"], capture_output=True, text=True, timeout=PATIENCE_S)
    answer = json.loads(ran.stdout)
    assert (ran.returncode, answer["reason"], answer["holder"]) == (69, "QuorumNotFound", None)
    subprocess.run(shlex.split(answer["command"]), check=True, timeout=PATIENCE_S)
