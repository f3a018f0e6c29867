"""The plugin with the real kubectl and an API server without nodes: settings, the choice of a quorum, and errors."""

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.cli.plugin.access import connect
from leaderlease.cli.plugin.kubectl import Kubectl, Unavailable
from leaderlease.cli.plugin.quorums import choose_quorum
from leaderlease.errors import ConnectionFailed
from support.apiserver import ApiServer, binary
from support.commands import PLUGIN, Cli, Ran
from support.prerequisites import require
from support.refusals import raises, refused

API = "/apis/leaderlease.dev/v1alpha1"


@pytest.fixture
def kubeconfig(api: ApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """An administrator's kubeconfig, which kubectl uses. The cluster has no LeaderQuorum."""
    kubectl = binary("kubectl")
    require(kubectl, "no kubectl")
    path = api.write_kubeconfig(tmp_path / "kubeconfig", "boss", "system:masters")
    monkeypatch.setenv("PATH", f"{Path(str(kubectl)).parent}:{os.environ['PATH']}")
    monkeypatch.setenv("KUBECONFIG", str(path))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    yield path
    api.request("DELETE", f"{API}/leaderquorums")


@pytest.fixture
def plugin(kubeconfig: Path) -> Cli:
    def run(*arguments: str) -> Ran:
        done = subprocess.run([PLUGIN, *arguments], capture_output=True, text=True)
        return Ran(done.returncode, done.stdout, done.stderr)

    return run


def change(kubeconfig: Path, part: str, **fields: Any) -> None:
    """Set fields of the kubeconfig's only cluster, user or context."""
    body = yaml.safe_load(kubeconfig.read_text())
    body[f"{part}s"][0][part] |= fields
    kubeconfig.write_text(yaml.safe_dump(body))


def add_quorum(api: ApiServer, name: str, access: dict[str, Any] | None = None) -> None:
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "metadata": {"name": name}}
    made = api.apply({**body, "spec": {"endpoints": ["node.invalid:7400"]}}, f"{API}/leaderquorums")
    if access is not None:
        api.request("PUT", f"{API}/leaderquorums/{name}/status", {**made, "status": {"access": access}})


def test_unknown_context_is_a_usage_error(plugin: Cli) -> None:
    refused(plugin("get", "--context", "nope"), 2, ("nope", "get-contexts"))
    refused(plugin("status", "--context", "nope"), 2, ("nope", "get-contexts"))


def test_cluster_that_does_not_answer_is_named(plugin: Cli, kubeconfig: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        change(kubeconfig, "cluster", server=f"https://{address}")
        refused(plugin("status"), 69, address)


def test_missing_quorum_is_named(api: ApiServer, plugin: Cli) -> None:
    refused(plugin("status"), 69, "not installed")
    add_quorum(api, "default")
    refused(plugin("status", "--quorum", "nope"), 69, ("LeaderQuorum nope", "kubectl get leaderquorums"))


async def test_unknown_resource_means_that_leaderlease_is_not_installed(kubeconfig: Path) -> None:
    with raises(Unavailable, "not installed"):
        await Kubectl().json("get", "leaderleases.absent.example.com")


def test_quorum_without_access_is_external_or_has_no_operator(api: ApiServer, plugin: Cli) -> None:
    add_quorum(api, "outside")
    refused(plugin("get"), 69, ("outside", "status.access", "has not started", "--endpoints"))


def test_quorum_without_a_running_pod_is_named(api: ApiServer, plugin: Cli, namespace: str) -> None:
    add_quorum(api, "default", {"namespace": namespace, "statefulSet": "node", "podSelector": "a=b", "port": 7400})
    refused(plugin("status"), 69, ("no node pod", namespace, "a=b"))


def test_several_quorums_without_a_default_need_the_flag(api: ApiServer, plugin: Cli) -> None:
    add_quorum(api, "east")
    add_quorum(api, "west")
    refused(plugin("status"), 2, ("--quorum", "east, west"))


async def test_quorum_is_that_of_the_leaderlease_or_else_the_default(
    api: ApiServer, kubeconfig: Path, namespace: str, capsys: pytest.CaptureFixture[str]
) -> None:
    add_quorum(api, "default")
    add_quorum(api, "west")
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": "billing"}}
    api.apply({**body, "spec": {"quorum": "west"}}, f"{API}/namespaces/{namespace}/leaderleases")
    assert await choose_quorum(Kubectl(), namespace=namespace, lease="billing") == "west"
    assert await choose_quorum(Kubectl(), namespace=namespace) == "west"
    assert capsys.readouterr().err == ""
    assert await choose_quorum(Kubectl(), namespace=namespace, lease="other") == "default"
    assert "west" in capsys.readouterr().err
    api.request("DELETE", f"{API}/namespaces/{namespace}/leaderleases")


def test_name_without_a_namespace_is_a_key_only_if_there_is_such_a_set(
    api: ApiServer, plugin: Cli, kubeconfig: Path, namespace: str
) -> None:
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": "jobs"}}
    api.apply({**body, "spec": {"keys": True}}, f"{API}/namespaces/{namespace}/leaderleases")
    answer = json.loads(plugin("why", "jobs/report-42", "-n", namespace, "-o", "json").out)
    assert answer["name"] == f"{namespace}/jobs/report-42"
    refused(plugin("verify", "shop/billing", "7", "-n", namespace), 2, ("shop/billing", namespace, "-n"))
    change(kubeconfig, "context", namespace=namespace)
    assert f"-n {namespace}" in plugin("why", "jobs/report-42").err
    api.request("DELETE", f"{API}/namespaces/{namespace}/leaderleases")


def test_name_that_begins_with_the_chosen_namespace_is_a_full_name(plugin: Cli, namespace: str) -> None:
    name = f"{namespace}/{namespace}/2027.csv"
    assert json.loads(plugin("why", name, "-n", namespace, "-o", "json").out)["name"] == name


async def test_namespace_is_that_of_the_context(kubeconfig: Path) -> None:
    assert await Kubectl().namespace() == "default"
    change(kubeconfig, "context", namespace="shop")
    assert await Kubectl().namespace() == "shop"


def test_prompt_of_a_credential_plugin_is_shown_while_kubectl_waits(kubeconfig: Path) -> None:
    script = "echo open the login page >&2; read -r answer; exit 1"
    body = yaml.safe_load(kubeconfig.read_text())
    version = "client.authentication.k8s.io/v1"
    login = {"apiVersion": version, "command": "sh", "interactiveMode": "Never"}
    fifo = kubeconfig.with_name("login")
    os.mkfifo(fifo)
    login["args"] = ["-c", f"[ -p {fifo} ] || exit 1; {{ {script}; }} < {fifo}"]
    body["users"][0]["user"] = {"exec": login}
    kubeconfig.write_text(yaml.safe_dump(body))
    with subprocess.Popen([PLUGIN, "status"], stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        with fifo.open("w"):
            assert process.stderr.readline() == b"open the login page\n"
            fifo.unlink()
        assert b"credentials" in process.stderr.read()
    assert process.returncode == 69


def add_nodes(api: ApiServer, namespace: str, *pods: str, **changes: str) -> None:
    """Add a LeaderQuorum with the ``status.access`` of the chart, its accounts, and running pods."""
    core = f"/api/v1/namespaces/{namespace}"
    access = {"namespace": namespace, "statefulSet": "ll-node", "podSelector": "a=b", "port": 7400}
    access |= {"audience": "leaderlease", "viewer": "ll-viewer", "administrator": "ll-administrator", **changes}
    for account in (access["viewer"], access["administrator"]):
        api.request("POST", f"{core}/serviceaccounts", {"metadata": {"name": account}})
    for name in pods:
        spec = {"containers": [{"name": "node", "image": "node"}]}
        api.request("POST", f"{core}/pods", {"metadata": {"name": name, "labels": {"a": "b"}}, "spec": spec})
        running = {"status": {"phase": "Running"}}
        api.request("PATCH", f"{core}/pods/{name}/status", running, content="application/merge-patch+json")
    add_quorum(api, "default", access)


def requested(api: ApiServer, namespace: str, subresource: str) -> set[str]:
    """Return the names of the objects whose subresource was requested."""
    objects = (entry.get("objectRef") or {} for entry in api.audit())
    return {
        one["name"] for one in objects if (one.get("namespace"), one.get("subresource")) == (namespace, subresource)
    }


@pytest.mark.parametrize(
    ("field", "value"),
    [("viewer", "deployer"), ("viewer", "ll-administrator-x"), ("administrator", "argo-administrator")],
)
def test_account_that_the_chart_cannot_produce_gets_no_token(
    api: ApiServer, plugin: Cli, namespace: str, field: str, value: str
) -> None:
    add_nodes(api, namespace, "ll-node-0", **{field: value})
    refused(plugin("status"), 69, (f"status.access.{field}", value, f"ll-{field}"))
    assert requested(api, namespace, "token") == set()


@pytest.mark.parametrize("audience", ["", "https://kubernetes.default.svc.cluster.local"])
def test_no_pod_gets_a_token_that_the_api_server_accepts(
    api: ApiServer, plugin: Cli, namespace: str, audience: str
) -> None:
    add_nodes(api, namespace, "ll-node-0", audience=audience)
    refused(plugin("status"), 69, ("status.access.audience", audience, "auth.audience"))
    assert requested(api, namespace, "portforward") == set()


async def test_only_pods_of_the_nodes_get_a_token_with_any_other_audience(
    api: ApiServer, kubeconfig: Path, namespace: str
) -> None:
    add_nodes(api, namespace, "ll-node-0", "ll-node-0-copy", "web", audience="https://leases.example.com")
    with pytest.raises(ConnectionFailed) as failure:  # These pods have no host.
        async with connect(Kubectl(), "default"):
            pass
    assert set(failure.value.reasons) == {"ll-node-0"}
    assert requested(api, namespace, "token") == {"ll-viewer"}
