"""The chart rejects unsupported upgrades before applying anything, and names the value to correct."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.wire.session.handshake import RELEASE_MIN
from support.apiserver import ApiError, ApiServer
from support.helm import CHART, NAMESPACE, Helm, kubectl, pick, read
from support.releases import RELEASES, Release, unpack
from support.tables import first_in_ci

NAME = "kept"
OTHER_UID = "11111111-2222-4333-8444-555555555555"
VALUES: dict[str, Any] = {"crds": {"enabled": False}, "quorum": {"name": NAME}, "tests": {"enabled": False}}


@pytest.fixture(scope="module")
def release(helm: Helm, api: ApiServer) -> Iterator[None]:
    """A Helm release and the LeaderQuorum that its operator would apply."""
    helm.upgrade(api, NAME, NAMESPACE, VALUES)
    objects = read(kubectl(api, "get", "configmap", "-n", NAMESPACE, f"{NAME}-leaderlease-operator", "-o", "yaml"))
    quorum = yaml.safe_load(pick(objects, "ConfigMap")["data"]["quorum.yaml"])
    del quorum["metadata"]["ownerReferences"]
    kubectl(api, "apply", "-f", "-", stdin=yaml.safe_dump(quorum))
    yield
    kubectl(api, "delete", "leaderquorum", NAME)
    helm.uninstall(api, NAME, NAMESPACE)


@pytest.mark.usefixtures("release")
@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"quorum": {"name": "other"}}, ("quorum.name", f"quorum.name={NAME}")),
        ({"quorum": {"name": NAME, "clusterUID": OTHER_UID}}, ("quorum.clusterUID", "remove the value")),
        ({"node": {"persistence": {"size": "2Gi"}}}, ("node.persistence.size", "1Gi")),
        ({"node": {"persistence": {"enabled": False}}}, ("node.persistence.enabled", "true")),
        ({"node": {"persistence": {"storageClassName": "fast"}}}, ("node.persistence.storageClassName", "fast")),
        ({"node": {"replicas": 5}, "operator": {"replicas": 0}}, ("node.replicas", "3")),
    ],
    ids=["quorum", "cluster", "size", "no disks", "class", "nodes without an operator"],
)
def test_upgrade_that_changes_immutable_value_is_rejected(
    helm: Helm, api: ApiServer, changes: Any, told: tuple[str, ...]
) -> None:
    """Changing an immutable value would make the upgrade fail halfway, or would withdraw the lease declarations."""
    where = ("--namespace", NAMESPACE, "--kubeconfig", str(api.kubeconfig))
    found = helm.run("upgrade", NAME, str(CHART), *where, values={**VALUES, **changes})
    assert found.returncode != 0
    assert all(one in found.stderr for one in told), found.stderr


@pytest.mark.slow
@pytest.mark.usefixtures("release")
def test_upgrade_accepts_same_volume_size_in_different_unit(helm: Helm, api: ApiServer) -> None:
    helm.upgrade(api, NAME, NAMESPACE, {**VALUES, "node": {"persistence": {"size": "1024Mi"}}})


@pytest.mark.slow
@pytest.mark.usefixtures("release")
def test_second_helm_release_must_use_different_quorum_name_and_disable_crds(helm: Helm, api: ApiServer) -> None:
    """LeaderQuorums are cluster-scoped, and only one Helm release can own the CRDs."""
    kubectl(api, "create", "namespace", "second")
    where = ("--namespace", "second", "--kubeconfig", str(api.kubeconfig))
    found = helm.run("install", "second", str(CHART), *where, values={"quorum": {"name": NAME}})
    assert found.returncode != 0
    assert all(one in found.stderr for one in (NAMESPACE, "quorum.name", "crds.enabled=false")), found.stderr
    helm.upgrade(api, "second", "second", {"quorum": {"name": "second"}, "crds": {"enabled": False}})


@pytest.mark.usefixtures("release")
def test_upgrade_leaves_resizing_to_the_operator(helm: Helm, api: ApiServer) -> None:
    """Helm must not stop or restart members. It only passes the new replica count to the operator."""

    def get(kind: str, part: str) -> Any:
        return yaml.safe_load(kubectl(api, "get", kind, f"{NAME}-leaderlease-{part}", "-n", NAMESPACE, "-o", "yaml"))

    before = get("statefulset", "node")["spec"]
    helm.upgrade(api, NAME, NAMESPACE, {**VALUES, "node": {"replicas": 1}})
    assert get("statefulset", "node")["spec"] == before
    assert yaml.safe_load(get("configmap", "operator")["data"]["quorum.yaml"])["spec"]["replicas"] == 1


@pytest.mark.usefixtures("release")
@pytest.mark.parametrize(
    ("members", "strategy", "is_accepted"),
    [
        (["0.13.0 Healthy", "0.14.0 Healthy", "0.14.0 Healthy"], "RollingUpdate", False),
        (["0.1.0 Unknown", "0.9.0 Unknown", "0.15.0 Unknown"], "RollingUpdate", False),
        (["0.13.0 Healthy"] * 3, "OnDelete", True),
        (["0.13.0 Unreachable", "0.14.0 Healthy", "0.100.0 Healthy"], "RollingUpdate", True),
        (["0.14.0rc1 Healthy", "build-0.1 Healthy", "2027.01.05 Healthy", " Healthy"], "RollingUpdate", True),
    ],
    ids=["one runs", "outage", "all at once", "one is dead", "other versions"],
)
def test_upgrade_from_a_release_that_is_too_old_is_rejected(
    helm: Helm, api: ApiServer, members: list[str], strategy: str, is_accepted: bool
) -> None:
    def set_members(found: list[dict[str, str]]) -> None:
        patch = json.dumps({"status": {"members": found}})
        kubectl(api, "patch", "leaderquorum", NAME, "--subresource=status", "--type=merge", "-p", patch)

    pairs = enumerate(one.split(" ") for one in members)
    set_members([{"name": f"node-{n}", "version": version, "health": health} for n, (version, health) in pairs])
    where = ("--namespace", NAMESPACE, "--kubeconfig", str(api.kubeconfig), "--dry-run=server")
    values = {**VALUES, "node": {"updateStrategy": {"type": strategy}}}
    found = helm.run("upgrade", NAME, str(CHART), *where, values=values)
    set_members([])
    assert (found.returncode == 0) == is_accepted, found.stderr
    told = (f"node-0 runs {members[0].split()[0]}", f"works only with {RELEASE_MIN} or later", "OnDelete")
    assert is_accepted or all(one in found.stderr for one in told), found.stderr


@pytest.mark.slow
@pytest.mark.parametrize("first", [RELEASES[0], RELEASES[-1]], ids=str)
def test_values_that_were_reused_through_every_release_give_the_same_objects_as_a_new_installation(
    helm: Helm, api: ApiServer, first: Release
) -> None:
    """Helm stores the reused values again, so the defaults of the first chart outlive all upgrades."""
    name = f"since-{first.name.replace('.', '-')}"
    values = {**VALUES, "quorum": {"name": name}, "tls": {"mode": "job"}}
    where = ("--namespace", name, "--kubeconfig", str(api.kubeconfig))

    def upgrade(chart: Path, option: str, given: dict[str, Any]) -> Any:
        done = helm.run("upgrade", "--install", name, str(chart), *where, "--create-namespace", option, values=given)
        assert done.returncode == 0, done.stderr
        # The name of the Job changes with every revision.
        return [one for one in read(helm.manifest(api, name, name)) if one["kind"] != "Job"]

    oldest, *later = (unpack(one).root / "charts" / "leaderlease" for one in RELEASES[RELEASES.index(first) :])
    upgrade(oldest, "--reset-values", values)
    for chart in later:
        upgrade(chart, "--reuse-values", {})
    assert upgrade(CHART, "--reuse-values", {}) == upgrade(CHART, "--reset-values", values)


@pytest.mark.slow
def test_helm_release_name_may_start_with_a_digit_only_if_kubernetes_allows_it(helm: Helm, api: ApiServer) -> None:
    """Kubernetes 1.36 and later accept Service names that start with a digit.

    On older versions, the chart fails and suggests fullnameOverride.
    """
    kubectl(api, "create", "namespace", "digit")
    values = {**VALUES, "quorum": {"name": "digit"}, "operator": {"replicas": 0}}
    service = {"metadata": {"name": "1st"}, "spec": {"ports": [{"port": 80}]}}
    try:
        api.request("POST", "/api/v1/namespaces/digit/services?dryRun=All", service)
    except ApiError:
        with pytest.raises(AssertionError, match="set fullnameOverride"):
            helm.upgrade(api, "1st", "digit", values)
    else:
        assert "STATUS: deployed" in helm.upgrade(api, "1st", "digit", values)


@pytest.mark.parametrize(
    ("replicas", "ready", "is_last_ready", "is_accepted"),
    first_in_ci(
        [(3, 2, True, False), (5, 3, False, False), (3, 2, False, True), (3, 0, False, True), (5, 4, True, True)]
    ),
    ids=["bare majority", "two are down", "the next to restart is down", "all are down", "one to spare"],
)
def test_upgrade_without_an_operator_is_rejected_if_the_quorum_could_lose_its_majority(
    helm: Helm, api: ApiServer, replicas: int, ready: int, is_last_ready: bool, is_accepted: bool
) -> None:
    """Upgrades that do not endanger the majority must be allowed, so that users can repair nodes that fail to start."""
    name = f"alone-{replicas}-{ready}-{int(is_last_ready)}"
    values = {**VALUES, "fullnameOverride": "alone", "quorum": {"name": name}, "tls": {"mode": "job"}}
    values |= {"node": {"replicas": replicas}, "operator": {"replicas": 0}}
    kubectl(api, "create", "namespace", name)
    helm.upgrade(api, name, name, values)

    def set_status(target: str, status: dict[str, Any]) -> None:
        patch = json.dumps({"status": status})
        kubectl(api, "patch", target, "-n", name, "--subresource=status", "--type=merge", "-p", patch)

    last = f"alone-node-{replicas - 1}"
    account = json.dumps({"spec": {"serviceAccountName": "alone-node"}})
    kubectl(api, "run", last, "-n", name, "--image=agent", f"--overrides={account}")
    set_status(f"pod/{last}", {"conditions": [{"type": "Ready", "status": str(is_last_ready)}]})
    set_status("statefulset/alone-node", {"replicas": replicas, "readyReplicas": ready})
    found = helm.run("upgrade", name, str(CHART), "-n", name, "--kubeconfig", str(api.kubeconfig), values=values)
    assert (found.returncode == 0, "OnDelete" in found.stderr) == (is_accepted, not is_accepted), found.stderr
