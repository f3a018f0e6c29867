"""What keeps Kubernetes from removing the chart's pods, or from putting the operator's replicas on one host."""

import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from chart.test_render import pods
from support.helm import CHART, KUBE_VERSION, NAMESPACE, PRODUCTION, Helm, pick, read
from support.tables import first_in_ci

Objects = list[dict[str, Any]]
CRITICAL = "system-cluster-critical"
NOT_READY, UNREACHABLE = "node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"
NODES, OPERATOR = "StatefulSet leaderlease-node", "Deployment leaderlease-operator"
RENEWAL = "CronJob leaderlease-certificates"
BY_REVISION = ["pod-template-hash"]


def production(helm: Helm, values: dict[str, Any], *options: str) -> Objects:
    """Render the production values with the user's on top, and without the pod of ``helm test``."""
    return read(helm.text(values, "--values", str(PRODUCTION), "--skip-tests", *options))


def classes_with_quota(objects: Objects) -> list[str]:
    """Return the PriorityClasses that the ResourceQuotas permit."""
    quotas = [one["spec"] for one in objects if one["kind"] == "ResourceQuota"]
    return [name for quota in quotas for one in quota["scopeSelector"]["matchExpressions"] for name in one["values"]]


def seconds_on_failed_host(pod: dict[str, Any]) -> dict[str, int]:
    return {one["key"]: one["tolerationSeconds"] for one in pod["tolerations"] if "tolerationSeconds" in one}


def test_production_pods_are_critical_and_have_a_quota_for_that(helm: Helm) -> None:
    objects = production(helm, {})
    assert [spec["priorityClassName"] for name, spec in pods(objects) if name != RENEWAL] == [CRITICAL] * 4
    assert classes_with_quota(objects) == [CRITICAL]


@pytest.mark.parametrize("mode", ["job", "selfSigned"])
def test_periodic_certificate_job_has_no_priority_with_which_to_preempt_pods(helm: Helm, mode: str) -> None:
    assert "priorityClassName" not in dict(pods(production(helm, {"tls": {"mode": mode}})))[RENEWAL]


def test_defaults_leave_priority_and_tolerations_to_the_cluster(helm: Helm) -> None:
    objects = helm.objects("defaults")
    assert {key for _, spec in pods(objects) for key in spec} & {"priorityClassName", "tolerations"} == set()
    assert classes_with_quota(objects) == []


@pytest.mark.parametrize(
    ("values", "expected"),
    first_in_ci(
        [
            ({"rbac": {"create": False}}, []),
            ({"rbac": {"priorityClassQuota": False}}, []),
            ({"node": {"priorityClassName": "mine"}, "operator": {"priorityClassName": ""}}, []),
            ({"node": {"priorityClassName": "system-node-critical"}}, [CRITICAL, "system-node-critical"]),
            ({"tls": {"job": {"priorityClassName": "system-node-critical"}}}, [CRITICAL, "system-node-critical"]),
        ]
    ),
    ids=["no permission", "turned off", "own classes", "both system classes", "class of the CronJob"],
)
def test_quota_exists_only_if_it_is_needed_and_allowed(helm: Helm, values: dict[str, Any], expected: list[str]) -> None:
    assert classes_with_quota(production(helm, values)) == expected


def test_rollout_pod_and_certificate_jobs_run_where_the_operator_may_run(helm: Helm) -> None:
    terms = [{"matchExpressions": [{"key": "pool", "operator": "In", "values": ["system"]}]}]
    hosts = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    own = {"priorityClassName": "mine", "nodeSelector": {"rack": 7}, "tolerations": [{"key": "dedicated"}]}
    values = {"operator": {**own, "affinity": hosts}, "tls": {"job": {"priorityClassName": "mine"}}}
    found = dict(pods(production(helm, values)))
    del found[NODES]
    expected = {key: value for key, value in found.pop(OPERATOR).items() if key in own} | {"affinity": hosts}
    assert [{key: spec[key] for key in expected} for spec in found.values()] == [expected] * 3


def test_failed_host_loses_its_operator_soon_and_keeps_its_node_despite_own_tolerations(helm: Helm) -> None:
    own = {"key": "dedicated", "operator": "Exists"}
    found = dict(pods(production(helm, {"node": {"tolerations": [own]}, "operator": {"tolerations": [own]}})))
    for name, seconds in ((OPERATOR, 10), (NODES, 86_400)):
        assert found[name]["tolerations"][0] == own
        assert seconds_on_failed_host(found[name]) == {NOT_READY: seconds, UNREACHABLE: seconds}


@pytest.mark.parametrize(
    ("operator", "expected"),
    first_in_ci(
        [
            ({"tolerations": [{"key": UNREACHABLE, "operator": "Exists"}]}, {NOT_READY: 10}),
            ({"tolerations": [{"operator": "Exists"}]}, {}),
            ({"tolerations": [{"operator": "Exists", "effect": "NoSchedule"}]}, {NOT_READY: 10, UNREACHABLE: 10}),
            ({"tolerationSeconds": 0}, {NOT_READY: 0, UNREACHABLE: 0}),
        ]
    ),
    ids=["one taint", "all taints", "another effect", "at once"],
)
def test_own_toleration_of_a_failed_host_wins(helm: Helm, operator: dict[str, Any], expected: dict[str, int]) -> None:
    assert seconds_on_failed_host(dict(pods(production(helm, {"operator": operator})))[OPERATOR]) == expected


@pytest.mark.parametrize(("version", "keys"), [("1.29.0", None), ("1.31.0-gke.1", BY_REVISION)])
def test_new_operator_replicas_avoid_each_other_and_not_the_old_ones(helm: Helm, version: str, keys: Any) -> None:
    pod = dict(pods(production(helm, {}, "--kube-version", version)))[OPERATOR]
    host, zone = pod["topologySpreadConstraints"]
    assert (host["topologyKey"], host["whenUnsatisfiable"]) == ("kubernetes.io/hostname", "DoNotSchedule")
    assert host["nodeTaintsPolicy"] == "Honor", "a tainted control plane must not block the only other host"
    assert host["matchLabelKeys"] == zone["matchLabelKeys"] == BY_REVISION
    [preferred] = pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert preferred["podAffinityTerm"].get("matchLabelKeys") == keys


def test_build_metadata_of_the_chart_changes_no_object(helm: Helm, tmp_path: Path) -> None:
    """Flux with `reconcileStrategy: Revision` appends each commit to the version."""
    chart = shutil.copytree(CHART, tmp_path / "leaderlease")
    description = yaml.safe_load((chart / "Chart.yaml").read_text())

    def render(commit: str) -> Objects:
        versions = {key: f"{description[key]}+{commit}" for key in ("version", "appVersion")}
        (chart / "Chart.yaml").write_text(yaml.safe_dump(description | versions))
        values = {"tls": {"mode": "job"}, "images": {"agent": {"tag": "1"}, "operator": {"tag": "1"}}}
        done = helm.run("template", "leaderlease", str(chart), "--kube-version", KUBE_VERSION, values=values)
        assert done.returncode == 0, done.stderr
        return read(done.stdout)

    first = render("0123456789ab")
    assert render("ba9876543210") == first
    assert pick(first, "StatefulSet")["metadata"]["labels"]["helm.sh/chart"] == f"leaderlease-{description['version']}"


@pytest.mark.parametrize("priority", ["", CRITICAL])
def test_notes_warn_if_the_production_values_of_an_earlier_release_leave_the_nodes_without_a_priority(
    helm: Helm, priority: str
) -> None:
    values = f"--set=webhook.failurePolicy=Fail,node.priorityClassName={priority}"
    done = helm.run("install", "leaderlease", str(CHART), "--namespace", NAMESPACE, "--dry-run=client", values)
    assert done.returncode == 0, done.stderr
    assert ("can preempt the whole quorum" in done.stdout.partition("NOTES:")[2]) == (not priority)
