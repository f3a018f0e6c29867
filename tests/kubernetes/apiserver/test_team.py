"""A team with rights in one namespace: the plugin's ``get``, ``why`` and ``transfer``, and the operator's answers."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.cli.plugin.copies import COPY
from leaderlease.client.blocking.client import connect
from leaderlease.client.blocking.lease import Lease
from leaderlease.controller.leases.transfer import ANNOTATION_TRANSFER, ANNOTATION_TRIED, Outcome, annotation
from support.admission import Admission, refuse, resource_of
from support.apiserver import ApiServer, binary
from support.commands import PLUGIN, Ran
from support.mirror import GROUP, World, declared, holder, start
from support.operators import Replica, condition
from support.prerequisites import require
from support.processes import Quorum
from support.program import Program
from support.refusals import refused
from support.seals import MERGE
from support.waiting import PATIENCE_S, until
from support.writes import REQUESTS

pytestmark = pytest.mark.timeout(180)

RBAC = "/apis/rbac.authorization.k8s.io/v1"
MANIFEST = Path(__file__).parents[3] / "manifests" / "install.yaml"
BUILT_IN = "system:aggregate-to-{}"
PARTS = {"view": ("view",), "admin": ("view", "edit", "admin")}
"""The labels whose ClusterRoles a controller manager would aggregate into each role. None runs here."""
PATIENT = (f"--timeout={PATIENCE_S:g}s",)


def rules_of(api: ApiServer, role: str) -> list[Any]:
    """Return the rules of ``view`` or ``admin`` in a cluster that has the chart."""
    charts = [one for one in yaml.safe_load_all(MANIFEST.read_text()) if one and one["kind"] == "ClusterRole"]
    roles = [*charts, *(api.get(f"{RBAC}/clusterroles/{BUILT_IN.format(part)}") for part in PARTS[role])]
    labels = {f"rbac.authorization.k8s.io/aggregate-to-{part}" for part in PARTS[role]}
    return [rule for one in roles if labels & one["metadata"]["labels"].keys() for rule in one["rules"]]


class Team:
    """A namespace in which billing-0 holds the lease ``billing``, and the commands of its users."""

    def __init__(self, world: World, quorum: Quorum, home: Path, stack: ExitStack) -> None:
        self.world, self._quorum, self._home, self._stack = world, quorum, home, stack
        self.name = f"{world.namespace}/billing"
        self.pool = stack.enter_context(ThreadPoolExecutor())
        world.apply()
        until("declared", lambda: declared(world))
        self.lease = self.campaign("billing-0").result()
        until("billing-0 is in the status", lambda: holder(world) == "billing-0")
        self.admin = self.account("owner", rules_of(world.api, "admin"))

    def campaign(self, identity: str, *, ready: bool = True) -> Future[Lease]:
        """Start a candidate, and wait until it holds the lease or waits for it."""
        client = self._stack.enter_context(connect(self._quorum.endpoints))
        won = self.pool.submit(client.acquire, self.name, identity, ready=ready)
        until("it asks", lambda: won.done() or identity in getattr(client.get(self.name), "candidates", ()))
        return won

    def account(self, name: str, rules: list[Any], namespace: str = "") -> Path:
        """Return the kubeconfig of a new ServiceAccount that has these rights in a namespace, by default the team's."""
        api, namespace = self.world.api, namespace or self.world.namespace
        accounts, metadata = f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": name}}
        subject = {"kind": "ServiceAccount", "name": name, "namespace": namespace}
        api.request("POST", accounts, metadata)
        api.request("POST", f"{RBAC}/namespaces/{namespace}/roles", {**metadata, "rules": rules})
        binding = {**metadata, "roleRef": {"kind": "Role", "name": name}, "subjects": [subject]}
        api.request("POST", f"{RBAC}/namespaces/{namespace}/rolebindings", binding)
        config = yaml.safe_load(api.kubeconfig.read_text())
        token = api.request("POST", f"{accounts}/{name}/token", {"spec": {}})["status"]["token"]
        config["users"][0]["user"] = {"token": token}
        config["contexts"][0]["context"]["namespace"] = namespace
        path = self._home / f"{name}.kubeconfig"
        path.write_text(yaml.safe_dump(config))
        question = ["kubectl", f"--kubeconfig={path}", "auth", "can-i", "list", "leaderleases"]
        until("the binding applies", lambda: subprocess.run(question, capture_output=True).returncode == 0)
        return path

    def run(self, *arguments: str, user: Path | None = None) -> Ran:
        """Run the plugin, by default as the namespace's admin."""
        done = subprocess.run(
            [PLUGIN, *arguments, f"--kubeconfig={user or self.admin}"], capture_output=True, text=True
        )
        return Ran(done.returncode, done.stdout, done.stderr)

    def launch(self, *arguments: str) -> Program:
        """Start the plugin as the namespace's admin."""
        program = Program(arguments[0], self._home / f"{arguments[0]}.log")
        program.launch([str(PLUGIN), *arguments, f"--kubeconfig={self.admin}"], dict(os.environ))
        self._stack.callback(program.kill)
        return program

    def hand_over(self, *options: str, user: Path | None = None) -> Ran:
        """Run ``transfer``, and let the holder follow it."""
        command = self.pool.submit(self.run, "transfer", "billing", *PATIENT, *options, user=user)
        until("the holder is asked", lambda: self.lease.step_down_requested.is_set() or command.done())
        self.lease.release(self.lease.successor)
        return command.result()

    def annotate(self, value: str) -> None:
        """Write a request by hand."""
        self.patch({"annotations": {ANNOTATION_TRANSFER: value}})

    def patch(self, metadata: dict[str, Any]) -> None:
        """Change the metadata of the LeaderLease."""
        path = f"{GROUP}/namespaces/{self.world.namespace}/leaderleases/billing"
        self.world.api.request("PATCH", path, {"metadata": metadata}, content=MERGE)

    def expect(self, *outcomes: Outcome) -> None:
        """Wait until the operator has given exactly these answers, and no request is left."""

        def answers() -> tuple[str, ...]:
            return tuple(one for one in self.world.reasons() if one in Outcome)

        until("the operator has answered", lambda: len(answers()) >= len(outcomes))
        assert answers() == outcomes
        assert annotation(self.world.lease()) is None


@pytest.fixture
def team(
    world: World, own_operator: Replica, quorum: Quorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Team]:
    kubectl = binary("kubectl")
    require(kubectl, "no kubectl")
    monkeypatch.setenv("PATH", f"{Path(str(kubectl)).parent}:{os.environ['PATH']}")
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    with ExitStack() as stack:
        yield Team(world, quorum, tmp_path, stack)


def test_admin_of_a_namespace_gets_explains_and_transfers_its_lease(team: Team) -> None:
    team.campaign("billing-1")
    team.campaign("billing-2")
    listed = team.run("get", "-o", "json")
    (lease,) = json.loads(listed.out)["items"]
    assert (lease["name"], lease["holder"]["name"], lease["term"]) == (team.name, "billing-0", 1)
    assert (listed.code, listed.err) == (0, f"{COPY}\n")
    assert json.loads(team.run("why", "billing", "-o", "json").out)["reason"] == "Held"
    done = team.hand_over("--to", "billing-2", "-o", "json")
    assert (done.code, done.err) == (0, "")
    assert json.loads(done.out) == {"name": team.name, "from": "billing-0", "to": "billing-2", "term": 2}
    team.expect(Outcome.REQUESTED)


def test_admin_of_another_namespace_is_refused(team: Team, api: ApiServer) -> None:
    team.campaign("billing-1")
    other = f"{team.world.namespace}-other"
    api.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": other}}, "/api/v1/namespaces")
    own = team.world
    stranger = team.account("stranger", rules_of(api, "admin"), other)
    for command in (("get", "-n", own.namespace), ("why", team.name), ("transfer", team.name)):
        refused(team.run(*command, user=stranger), 77, ("stranger", "leaderleases", own.namespace))
    refused(team.run("get", "-A", user=stranger), 77, ("stranger", "list leaderleases", "cluster"))
    assert annotation(own.lease(), ANNOTATION_TRIED) is None
    assert not team.lease.step_down_requested.is_set()


def test_refused_request_that_is_put_back_does_not_act_later(team: Team) -> None:
    team.annotate("1 billing-1")
    team.expect(Outcome.NO_SUCCESSOR)
    team.campaign("billing-1")
    team.annotate("1 billing-1")
    team.expect(Outcome.NO_SUCCESSOR, Outcome.REFUSED)
    assert not team.lease.step_down_requested.is_set()
    assert team.hand_over().code == 0


@pytest.mark.slow
def test_user_with_view_reads_but_cannot_transfer(team: Team, api: ApiServer) -> None:
    viewer = team.account("viewer", rules_of(api, "view"))
    team.world.apply("carts", shards=4)
    team.world.apply("unused")
    until("declared", lambda: declared(team.world, "unused"))
    shown = team.run("get", "billing", user=viewer)
    assert shown.out.splitlines()[1].split()[:6] == [team.name, "held", "billing-0", "1", "1m", "-"]
    assert (shown.code, shown.err) == (0, f"{COPY}\n")
    assert "4 shards" in team.run("get", user=viewer).out
    assert team.run("why", "billing", user=viewer).code == 0
    refused(team.run("get", "unused", user=viewer), 1, "unused")
    refused(team.run("get", "absent", user=viewer), 1, "absent")
    refused(team.run("get", "carts", user=viewer), 77, "carts")
    refused(team.run("get", "billing", "--quorum=west", user=viewer), 2, ("--quorum", "west"))
    refused(team.run("transfer", "billing", user=viewer), 77, ("viewer", "patch leaderleases"))


@pytest.mark.slow
def test_each_refusal_has_its_exit_code(team: Team) -> None:
    transfer = ("transfer", "billing", *PATIENT)
    refused(team.run(*transfer), 1, ANNOTATION_TRANSFER)
    team.campaign("billing-1")
    refused(team.run(*transfer, "--to", "typo"), 1, ("typo", "billing-1"))
    refused(team.run(*transfer, "--to", "billing-0"), 2, "billing-0")
    refused(team.run(*transfer, "--to", "a b"), 2, ("--to", "a b"))
    team.world.apply(mode="Paused")
    refused(team.run(*transfer), 77, ("spec.mode", "Paused"))
    team.annotate("x" * 200_000)
    team.expect(Outcome.NO_SUCCESSOR, Outcome.NO_SUCCESSOR, Outcome.INVALID, Outcome.REFUSED, Outcome.INVALID)
    assert not team.lease.step_down_requested.is_set()
    team.world.apply("lost", quorum="absent")
    until("it has a status", lambda: team.world.status("lost"))
    refused(team.run("transfer", "lost"), 69, "absent")


@pytest.mark.slow
def test_holder_that_continues_is_reported_with_and_without_waiting(team: Team) -> None:
    team.campaign("billing-1")
    done = team.run("transfer", "billing", "--wait=0", "-o", "json", *PATIENT)
    assert (done.code, json.loads(done.out)["to"]) == (0, None)
    refused(team.run("transfer", "billing", "--wait=1s", *PATIENT), 75, ("billing-0", "--wait"))


@pytest.mark.slow
def test_watch_shows_a_transfer_to_a_candidate_that_waits_but_is_not_ready(team: Team) -> None:
    team.campaign("billing-1", ready=False)
    watch = team.launch("get", "-w")
    until("the watch has begun", lambda: "billing-0" in watch.output)
    assert team.hand_over("--to", "billing-1").code == 0
    until("the watch shows the successor", lambda: "billing-1" in watch.output)
    assert watch.output.count(COPY) == 1


@pytest.mark.slow
def test_editor_without_a_token_or_events_transfers_but_an_unreachable_quorum_is_not_hidden(
    team: Team, api: ApiServer, own_operator: Replica
) -> None:
    """The quorum of these tests has no pods. The operator is frozen while its status has the access of the chart."""
    team.campaign("billing-1")
    rights = {"apiGroups": ["leaderlease.dev"], "resources": ["leaderleases"], "verbs": ["get", "list", "patch"]}
    editor = team.account("editor", [rights])
    name = team.world.namespace
    reader = {**rights, "resources": ["leaderquorums"], "verbs": ["get", "list"]}
    api.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": name}, "rules": [reader]})
    subject = {"kind": "ServiceAccount", "name": "editor", "namespace": name}
    binding = {"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [subject]}
    api.request("POST", f"{RBAC}/clusterrolebindings", binding)
    until("the plugin misses the nodes", lambda: team.run("get", "billing", user=editor).code == 69)

    access = {"namespace": "default", "statefulSet": "ll-node", "podSelector": "a=b", "port": 7400}
    access |= {"audience": "leaderlease", "viewer": "ll-viewer", "administrator": "ll-administrator"}
    status = f"{GROUP}/leaderquorums/{team.world.quorum}/status"
    own_operator.signal(signal.SIGSTOP)
    try:
        api.request("PATCH", status, {"status": {"access": access}}, content=MERGE)
        command = team.pool.submit(team.hand_over, user=editor)
        until("the request is written", lambda: annotation(team.world.lease()) or command.done())
    finally:
        own_operator.signal(signal.SIGCONT)
    done = command.result()
    assert (done.code, "billing-1" in done.out, "events" in done.err) == (0, True, True), done


@pytest.mark.slow
def test_request_that_no_operator_takes_is_withdrawn_and_an_old_one_is_refused(
    team: Team, own_operator: Replica, api: ApiServer, replicas: list[Replica], tmp_path: Path
) -> None:
    team.campaign("billing-1")
    own_operator.stop()
    refused(team.run("transfer", "billing", "--timeout=1s"), 69, "--timeout")
    assert (annotation(team.world.lease()), annotation(team.world.lease(), ANNOTATION_TRIED)) == (None, "1")
    command = team.launch("transfer", "billing", *PATIENT)
    until("the request is written", lambda: annotation(team.world.lease()))
    command.signal(signal.SIGINT)
    assert (command.exit_code(), annotation(team.world.lease())) == (130, None)

    team.patch({"annotations": {ANNOTATION_TRANSFER: "1", ANNOTATION_TRIED: None}})
    entries = team.world.lease()["metadata"]["managedFields"]
    # The API server ignores a change of only the times.
    aged = [{**entry, "manager": f"old-{entry['manager']}", "time": "2020-01-01T00:00:00Z"} for entry in entries]
    team.patch({"managedFields": aged})
    start(api, replicas, tmp_path, "--watch-namespace", team.world.namespace)
    team.expect(Outcome.REFUSED)
    assert not team.lease.step_down_requested.is_set()


@pytest.mark.slow
def test_request_that_is_restored_with_its_leaderlease_is_refused(team: Team, api: ApiServer) -> None:
    team.campaign("billing-1")
    body = team.world.lease()
    team.world.delete()
    metadata = {"name": "billing", "annotations": {ANNOTATION_TRANSFER: "1"}}
    api.request("POST", f"{GROUP}/namespaces/{team.world.namespace}/leaderleases", {**body, "metadata": metadata})
    team.expect(Outcome.REFUSED)


def is_removal(request: dict[str, Any]) -> bool:
    return resource_of(request) == REQUESTS["transfer"].resource


@pytest.mark.slow
def test_request_that_cannot_be_removed_is_not_tried(team: Team, api: ApiServer) -> None:
    team.campaign("billing-1")
    with Admission(api) as admission, admission.applying(refuse, is_removal):
        team.annotate("1")
        until("it is reported", lambda: condition(team.world.lease(), "WriteFailed") == ("True", "Refused"))
        team.patch({"annotations": {ANNOTATION_TRANSFER: None}})
        team.expect(Outcome.FAILED)
    assert not team.lease.step_down_requested.is_set()


@pytest.mark.slow
def test_request_that_arrives_during_a_removal_replaces_the_first(team: Team, api: ApiServer) -> None:
    team.campaign("billing-1")
    team.campaign("billing-2")

    def overtake(request: dict[str, Any]) -> dict[str, Any]:
        if annotation(request["oldObject"]) == "1 billing-1":
            team.annotate("1 billing-2")
        return {"allowed": True}

    with Admission(api) as admission, admission.applying(overtake, is_removal):
        team.annotate("1 billing-1")
        team.expect(Outcome.REQUESTED)
    until("the holder is asked", team.lease.step_down_requested.is_set)
    assert team.lease.successor == "billing-2"
