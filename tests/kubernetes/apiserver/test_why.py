"""The operator and the plugin explain a migration, with a real API server, policy, nodes and Lease endpoint.

No kubelet runs here, so the plugin reads an empty log. ``diagnosis/test_endpoints.py`` covers reports and logs.
"""

import asyncio
import contextlib
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from leaderlease import blocking
from leaderlease.cli.connection import Connection
from leaderlease.cli.plugin import commands
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.cli.plugin.why import explain_in_cluster
from leaderlease.controller.injection.inject import inject
from leaderlease.controller.kube.lease_status import lease_status
from leaderlease.controller.leases.facts import cause_in
from support.apiserver import TABLE, binary
from support.commands import PLUGIN
from support.endpoints import LeaseEndpoint, LeaseEndpoints, lease_path
from support.mirror import GROUP, World
from support.operators import Replica
from support.pods import INJECTION, make
from support.prerequisites import require
from support.processes import Quorum
from support.program import free_ports
from support.seals import MERGE, Migrating
from support.singleton_pods import RUNNING, backing_off, singleton_body
from support.waiting import PATIENCE_S, until

RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces/{}"
VIEW = [
    {"apiGroups": ["", "apps", "leaderlease.dev"], "verbs": ["get", "list"], "resources": resources}
    for resources in (["pods", "pods/log"], ["deployments", "statefulsets", "daemonsets"], ["leaderleases"])
]
"""What ``why`` uses of the role ``view``. No controller aggregates the real one here."""


class Readers:
    """An administrator, a user who may only view the namespace, and the operator's condition."""

    def __init__(self, app: Migrating, quorum: Quorum, home: Path) -> None:
        self.app = app
        self.nodes = quorum.endpoints
        self.endpoints = LeaseEndpoints(home, quorum.endpoints)
        self.tenant = app.api.write_kubeconfig(home / "tenant.kubeconfig", "tenant")
        self.grant("view", VIEW, "tenant")

    def grant(self, role: str, rules: list[Any], user: str) -> None:
        """Give a user rights in the namespace."""
        rbac = RBAC.format(self.app.world.namespace)
        binding = {"roleRef": {"kind": "Role", "name": role}, "subjects": [{"kind": "User", "name": user}]}
        self.app.api.request("POST", f"{rbac}/roles", {"metadata": {"name": role}, "rules": rules})
        self.app.api.request("POST", f"{rbac}/rolebindings", {"metadata": {"name": role}, **binding})

    def start_pod(self, name: str, *options: str, **variables: str) -> LeaseEndpoint:
        """Start an endpoint, and create the pod that leads to it."""
        app = self.app
        (port,) = free_ports(1)
        args = ["lease-endpoint", "--lease", app.name, "--serve-as", app.replaces, f"--listen-pod=:{port}"]
        containers = [{"name": "app", "image": "app"}, {"name": "leaderlease", "image": "agent", "args": args}]
        metadata = {"name": name, "labels": {"leaderlease.dev/inject": "billing"}}
        pods = f"/api/v1/namespaces/{app.world.namespace}/pods"
        made = app.api.request("POST", pods, {"metadata": metadata, "spec": {"containers": containers}})
        options += ("--sealed", "--pod-uid", made["metadata"]["uid"], "--listen-pod", f"127.0.0.1:{port}")
        endpoint = self.endpoints.make(name, app.name, *options, serve_as=app.replaces)
        endpoint.variables |= variables
        endpoint.start()
        running = {"state": {"running": {"startedAt": "2020-01-01T00:00:00Z"}}, "image": "any", "imageID": ""}
        status = {
            "phase": "Running",
            "podIP": "127.0.0.1",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [
                {"name": one["name"], "ready": True, "restartCount": 0, **running} for one in containers
            ],
        }
        app.api.request("PATCH", f"{pods}/{name}/status", {"status": status}, content=MERGE)
        return endpoint

    def written(self) -> tuple[str, str]:
        """Return the cause and the message of the condition ``LeaderElected``."""
        status = self.app.world.status()
        conditions = status.get("conditions", ())
        found = next((one for one in conditions if one["type"] == "LeaderElected"), {"status": "", "message": ""})
        cause = cause_in(lease_status({"status": status}))
        return "Held" if found["status"] == "True" else cause.reason if cause else "", found["message"]

    def answers(self) -> list[dict[str, Any]]:
        """Return the answers for the administrator, who reaches the nodes, and for the tenant."""

        @contextlib.asynccontextmanager
        async def connect(_: str) -> AsyncIterator[Connection]:
            yield Connection(tuple(self.nodes), None, PATIENCE_S)

        kubectl = Kubectl(kubeconfig=str(self.app.api.kubeconfig))
        administrators = msgspec.to_builtins(asyncio.run(explain_in_cluster(kubectl, self.app.name, connect)))
        command = [PLUGIN, "why", self.app.name, f"--kubeconfig={self.tenant}"]
        ran = subprocess.run([*command, "-o", "json"], capture_output=True, text=True)
        tenants = json.loads(ran.stdout)
        assert ran.returncode == (0 if tenants["reason"] in ("Held", "Healthy") else 77), tenants
        return [administrators, tenants]

    def expect(self, reason: str, words: str) -> None:
        """Wait until the operator names a cause, and check that both users get it too."""
        until(f"the condition says {reason}", lambda: self.written()[0] == reason or print(self.written()))
        table = self.app.api.request("GET", f"{GROUP}/namespaces/{self.app.world.namespace}/leaderleases", accept=TABLE)
        assert table["rows"][0]["cells"][8] == (None if reason == "Held" else reason), "the column CAUSE"
        assert words in self.written()[1]
        for answer in self.answers():
            assert (answer["reason"], words in answer["message"]) == (reason, True), answer
            assert reason == "Held" or "kubectl " in answer["advice"]


@pytest.fixture
def readers(world: World, quorum: Quorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Readers]:
    kubectl = binary("kubectl")
    require(kubectl, "no kubectl")
    monkeypatch.setenv("PATH", f"{Path(str(kubectl)).parent}:{os.environ['PATH']}")
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    made = Readers(Migrating(world), quorum, tmp_path)
    yield made
    made.endpoints.close()


def test_each_stage_of_a_migration_is_explained(policy: None, readers: Readers, operator: Replica) -> None:
    app = readers.app
    assert app.elect("old")
    app.apply(leaseDuration="11m")
    readers.expect("ApiServerElects", app.replaces)

    endpoint = readers.start_pod("new")
    endpoint.ask("GET", lease_path("shop/other"))
    readers.expect("WaitingForHolder", "'old'")

    assert app.elect("")
    readers.expect("OtherLease", "shop/other")

    endpoint.until_accepted("program")
    readers.expect("Held", app.replaces)

    app.world.delete()
    assert ["being deleted" in answer["message"] for answer in readers.answers()] == [True, True]
    endpoint.until_accepted("")
    app.delete_pod("new")
    until("the LeaderLease is gone", lambda: not app.world.lease())


@pytest.mark.slow
def test_faults_of_the_program_and_a_missing_operator_are_explained(
    policy: None, readers: Readers, operator: Replica
) -> None:
    app = readers.app
    app.apply(mode="Paused")
    readers.expect("ApiServerElects", "Paused")
    app.apply(mode="Active")
    endpoint = readers.start_pod("new")
    readers.expect("EndpointUnused", "never asked")
    endpoint.until_answer((422, "DurationTooShort"), "program", 15)
    readers.expect("DurationUnfit", "16s")
    app.apply(leaseDuration="16s")
    readers.expect("Electing", "new")
    app.delete_pod("new")
    readers.expect("ApiServerElects", app.replaces)

    operator.stop()
    readers.start_pod("newer")
    for answer in readers.answers():
        assert (answer["reason"], "operator is running" in answer["advice"]) == ("NotSealed", True)


@pytest.mark.slow
def test_program_that_elects_on_another_lease_through_the_endpoint_is_explained(
    policy: None, readers: Readers, operator: Replica, tmp_path: Path
) -> None:
    app, api = readers.app, readers.app.api
    app.apply()
    other = Migrating(app.world, "other")
    assert other.elect("program")
    core = f"/api/v1/namespaces/{app.world.namespace}"
    api.request("POST", f"{core}/serviceaccounts", {"metadata": {"name": "app"}})
    token = api.request("POST", f"{core}/serviceaccounts/app/token", {"spec": {}})["status"]["token"]
    role = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get"]}
    readers.grant("elector", [role], f"system:serviceaccount:{app.world.namespace}:app")
    account = tmp_path / "account"
    account.mkdir()
    shutil.copy(api.home / "ca.crt", account)
    (account / "token").write_text(token)
    (account / "namespace").write_text(app.world.namespace)
    endpoint = readers.start_pod(
        "new",
        f"--pass-through={tmp_path / 'served'}",
        KUBERNETES_SERVICE_HOST="127.0.0.1",
        KUBERNETES_SERVICE_PORT=api.url.rpartition(":")[2],
        LEADERLEASE_SERVICE_ACCOUNT_DIR=str(account),
    )
    app.wait_for("QuorumElects")
    read = urllib.request.Request(f"https://127.0.0.1:{endpoint.port}{other.path}")
    read.add_header("Authorization", f"Bearer {token}")
    with urllib.request.urlopen(read, context=ssl.create_default_context(cafile=tmp_path / "served/ca.crt")) as answer:
        assert json.load(answer)["spec"]["holderIdentity"] == "program"
    readers.expect("OtherLease", "still elects at the API server")


@pytest.mark.slow
def test_refusals_of_the_operator_are_explained(readers: Readers, operator: Replica) -> None:
    app = readers.app
    app.apply()
    readers.expect("PolicyMissing", "1.30")
    for replaces, reason, words in (
        ("kube-system/kube-scheduler", "SealNotAllowed", "leaseEndpoint.allow"),
        (f"{app.world.namespace}/mirrored", "LeaseTaken", "mirror"),
    ):
        app.world.delete()
        until("the LeaderLease is gone", lambda: not app.world.lease())
        app.world.apply("mirrored")
        until("the mirror exists", lambda: app.world.mirror("mirrored"))
        app.apply(replaces=replaces)
        readers.expect(reason, words)


@pytest.mark.slow
def test_pod_that_needs_no_sidecar_is_not_said_to_lack_one(readers: Readers, world: World, operator: Replica) -> None:
    world.apply()
    world.api.request(
        "POST",
        f"/api/v1/namespaces/{world.namespace}/pods",
        inject(make("billing", {"serviceAccountName": "default"}, sidecar="false"), INJECTION),
    )
    readers.expect("ProgramNotRunning", "not running")


def test_singleton_is_explained_from_a_missed_webhook_to_a_crash_loop(
    readers: Readers, world: World, operator: Replica
) -> None:
    pods = f"/api/v1/namespaces/{world.namespace}/pods"

    def report(number: int, app: Any, **changes: Any) -> None:
        status = singleton_body(number, {**app, "state": {"running": None, **app["state"]}}, **changes)["status"]
        world.api.request("PATCH", f"{pods}/billing-{number}/status", {"status": status}, content=MERGE)

    def create(number: int, app: Any, **changes: Any) -> str:
        body = singleton_body(number, app, namespace=world.namespace, **changes)
        uid: str = world.api.request("POST", pods, body)["metadata"]["uid"]
        report(number, app, **changes)
        return uid

    world.apply(leaseDuration="10m")
    create(2, backing_off(128, "StartError"), is_ready=False, is_missed=True)
    readers.expect("InjectionMissed", "its program cannot start")
    world.api.request("DELETE", f"{pods}/billing-2")

    first, second = create(0, RUNNING, is_ready=False), create(1, RUNNING)
    name = readers.app.name
    with blocking.connect(readers.nodes, timeout=PATIENCE_S, pod_uid=first) as client:
        lease = client.acquire(name, "billing-0")
        until("the condition says that it starts", lambda: "still starting" in str(world.status().get("conditions")))
        assert ["still starting" in answer["message"] for answer in readers.answers()] == [True, True]
        lease.release()
    report(0, backing_off(3), is_ready=False)
    with blocking.connect(readers.nodes, timeout=PATIENCE_S, pod_uid=second) as client:
        lease = client.acquire(name, "billing-1")
        until("the condition names the exit in term 2", lambda: "term 2, but" in readers.written()[1])
        readers.expect("Held", "billing-0 has a program that exited with code 3")
        lease.release()
    report(1, backing_off(3), is_ready=False)
    until("the condition names both pods", lambda: "also billing-1" in readers.written()[1])
    readers.expect("ProgramNotRunning", "code 3")
    assert world.reasons().count("ProgramExited") == 2
    assert "WriteFailed" not in world.reasons()


@pytest.mark.slow
def test_set_of_shards_is_explained_with_and_without_the_nodes(readers: Readers, operator: Replica) -> None:
    world, name = readers.app.world, readers.app.name

    def plugin(*words: str) -> subprocess.CompletedProcess[str]:
        command = [PLUGIN, f"--kubeconfig={readers.tenant}", *words]
        return subprocess.run(command, capture_output=True, text=True)

    world.apply(shards=1, leaseDuration="10m")
    until("the status shows no owner", lambda: world.status().get("held") == "0/1")
    assert [answer["reason"] for answer in readers.answers()] == ["NoCandidate"] * 2
    with blocking.connect(readers.nodes, timeout=PATIENCE_S) as client:
        client.acquire(f"{name}/0", "alice")
        until("the status shows the owner", lambda: world.status().get("held") == "1/1")
        assert [(one["reason"], "alice" in one["message"]) for one in readers.answers()] == [("Healthy", True)] * 2
    assert f"{name}/0: Unknown" in plugin("why", f"{name}/0").stdout
    assert f"{name}/0: Unknown" in plugin("why", "billing/0", "-n", world.namespace).stdout

    world.delete()
    until("the LeaderLease is gone", lambda: not world.lease())
    world.apply(shards=2)
    until("the status shows the conflict", lambda: world.status().get("cause") == "SetMismatch")
    assert [answer["reason"] for answer in readers.answers()] == ["SetMismatch"] * 2


def test_plugin_lists_the_jobs_of_a_set(
    readers: Readers, operator: Replica, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """No kubelet forwards ports here, so the plugin connects to the nodes directly."""
    world, name = readers.app.world, readers.app.name
    nodes = Connection(tuple(readers.nodes), None, PATIENCE_S)
    monkeypatch.setattr(commands, "connect", lambda *_, **__: contextlib.nullcontext(nodes))

    def plugin(*words: str) -> str:
        flags = (f"--kubeconfig={readers.app.api.kubeconfig}", "-n", world.namespace)
        commands.root.main([*words, *flags], commands.PROGRAM, standalone_mode=False)
        return capsys.readouterr().out

    world.apply(keys=True, leaseDuration="30s")
    until("the set is declared", lambda: [one["reason"] for one in readers.answers()] == ["Healthy"] * 2)
    job = ("run", "--endpoints", readers.nodes[0], "--lease", f"{name}/report", "--once-per", "24h", "--", "false")
    assert subprocess.run([sys.executable, "-m", "leaderlease", *job], timeout=PATIENCE_S).returncode == 1
    for words in (("get",), ("get", "billing"), ("why", "billing")):
        assert re.search(rf"{name}/report +Failed ", plugin(*words))
        assert json.loads(plugin(*words, "-o", "json"))["jobs"][f"{name}/report"]["result"] == "Failed"
    administrators, tenants = readers.answers()
    assert administrators["command"].startswith(f"kubectl leaderlease why {name}/report")
    assert (tenants["reason"], tenants["jobs"]) == ("Healthy", None)
