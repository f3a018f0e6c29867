"""The commands that ``adopt`` prints work as printed. No kubelet runs here, so the tests create pods and Leases."""

import json
import shutil
from pathlib import Path

import pytest
import yaml

from apiserver.test_plugin import add_quorum, kubeconfig, plugin
from support.adoption import CONTAINERS, LABELS, commands_in, lease, workload
from support.apiserver import ApiServer
from support.commands import Cli
from support.documented import type_in
from support.helm import Helm, helm, kubectl
from support.mirror import GROUP, LEASES
from support.prerequisites import require
from support.refusals import refused
from support.tables import first_in_ci
from support.waiting import until

__all__ = ["helm", "kubeconfig", "plugin"]


def deploy(api: ApiServer, namespace: str, *, kind: str = "Deployment", name: str = "x", held: str = "") -> str:
    """Create a workload with a pod that holds a Lease, and return the workload's path."""
    path = f"/apis/apps/v1/namespaces/{namespace}/{kind.lower()}s"
    api.request("POST", path, workload(kind, name, namespace))
    pod = {"metadata": {"name": f"x-{namespace}", "labels": LABELS}, "spec": {"containers": CONTAINERS}}
    api.request("POST", f"/api/v1/namespaces/{namespace}/pods", pod)
    body = lease(held or f"{namespace}/lock", f"x-{namespace}_5f0c")
    api.request("POST", LEASES.format(body["metadata"]["namespace"]), body)
    return f"{path}/{name}"


NAMES = {"Deployment": "1e3", "StatefulSet": "y", "DaemonSet": "long." * 12 + "name"}


@pytest.mark.parametrize("kind", first_in_ci(NAMES))
def test_commands_create_the_leaderlease_and_mark_the_pods(
    api: ApiServer, plugin: Cli, namespace: str, kind: str
) -> None:
    add_quorum(api, "default")
    add_quorum(api, "west")
    path = deploy(api, namespace, kind=kind, name=NAMES[kind])
    adopt = ("adopt", f"{kind}/{NAMES[kind]}", "-n", namespace, "--quorum=west")
    since = api.audit_end()
    ran = plugin(*adopt)
    assert (ran.code, ran.err) == (0, "")
    assert {one["verb"] for one in api.audit(since) if one["user"]["username"] == "boss"} <= {"get", "list"}

    apply, _, patch, _ = commands_in(ran.out)
    type_in(f"{apply}\n{apply}\n{patch}")
    leader_leases = f"{GROUP}/namespaces/{namespace}/leaderleases"
    (made,) = api.get(leader_leases)["items"]
    assert made["spec"].items() >= {"quorum": "west", "leaseDuration": "141s", "replaces": f"{namespace}/lock"}.items()
    template = api.get(path)["spec"]["template"]["metadata"]
    assert template["labels"] == LABELS | {"leaderlease.dev/inject": made["metadata"]["name"]}
    assert template["annotations"] == {"leaderlease.dev/lease-endpoint": f"{namespace}/lock"}
    refused(plugin(*adopt), 1, ("already adopted", "kubectl leaderlease why"))
    api.request("DELETE", leader_leases)


@pytest.mark.slow
def test_user_with_rights_in_one_namespace_is_told_what_was_searched(
    api: ApiServer, plugin: Cli, namespace: str
) -> None:
    deploy(api, namespace)
    adopt = ("adopt", "deploy/x", "-n", namespace, "--as=tenant", "-o", "json")
    refused(plugin(*adopt), 77, ("tenant", "deployments"))
    resources = "--resource=deployments,pods,leases,leaderleases"
    kubectl(api, "create", "role", "read", "-n", namespace, "--verb=get,list", resources)
    kubectl(api, "create", "rolebinding", "read", "-n", namespace, "--role=read", "--user=tenant")
    ran = until("the API server knows the binding", lambda: (one := plugin(*adopt)).code != 77 and one)
    assert json.loads(ran.out)["spec"]["replaces"] == f"{namespace}/lock"
    assert f"searched only {namespace}." in ran.err


@pytest.mark.slow
def test_lease_of_a_pod_with_the_same_name_is_skipped(api: ApiServer, plugin: Cli, namespace: str) -> None:
    add_quorum(api, "default")
    deploy(api, namespace, kind="StatefulSet", held=f"default/{namespace}")
    assert plugin("adopt", "sts/x", "-n", namespace).code == 0
    kubectl(api, "run", f"x-{namespace}", "-n", "default", "--image=app")
    refused(plugin("adopt", "sts/x", "-n", namespace), 1, "no Lease")


@pytest.mark.slow
def test_bad_input_is_named(api: ApiServer, plugin: Cli, namespace: str) -> None:
    deploy(api, namespace)
    for text in ("x", "job/x", "deploy/", "deploy/a/b"):
        refused(plugin("adopt", text), 2, (text, "deploy/NAME"))
    refused(plugin("adopt", "deploy/x", "-A"), 2, "-A")
    refused(plugin("adopt", "deploy/nope"), 1, "nope")
    refused(plugin("adopt", "deploy/x", "-n", namespace, "--quorum=nope"), 1, "nope")


@pytest.mark.slow
@pytest.mark.parametrize("others", [[], [{"leaderLease": "a/b", "lease": "c/d"}]])
def test_permission_keeps_the_other_pairs_and_values(
    api: ApiServer, plugin: Cli, helm: Helm, namespace: str, tmp_path: Path, others: list[dict[str, str]]
) -> None:
    """The chart has no templates, because the command waits for pods."""
    require(shutil.which("jq"), "no jq")
    chart = tmp_path / "charts" / "leaderlease"
    chart.mkdir(parents=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: leaderlease, version: 1.0.0}")
    (chart / "values.yaml").write_text("{leaseEndpoint: {allow: []}, untouched: 1}")
    given = {"kept": True} | ({"leaseEndpoint": {"allow": others}} if others else {})
    type_in(f"echo '{json.dumps(given)}' | helm install mine {chart} -n {namespace} -f -")
    selector = "a=b,app.kubernetes.io/instance=mine"
    add_quorum(api, "default", {"namespace": namespace, "statefulSet": "node", "podSelector": selector, "port": 7400})
    deploy(api, namespace, held=f"kube-system/{namespace}")

    allow, *_ = commands_in(plugin("adopt", "deploy/x", "-n", namespace).out)
    type_in(f"{allow}\n{allow}\nhelm get values mine -n {namespace} -o yaml > values", tmp_path)
    pairs = [*others, {"leaderLease": f"{namespace}/x", "lease": f"kube-system/{namespace}"}]
    assert yaml.safe_load((tmp_path / "values").read_text()) == {"kept": True, "leaseEndpoint": {"allow": pairs}}
