"""The objects that the chart renders for each set of test values, and the values that it rejects."""

import base64
import importlib.util
import json
import math
import re
from pathlib import PurePosixPath
from typing import Any

import pytest
import trustme
import yaml

from leaderlease.diagnosis.candidates import EXCLUDED_BY_DEFAULT
from support.aging import SECRETS
from support.helm import CHART, KUBE_VERSION, NAMESPACE, ROOT, VALUES, Helm, pick, read
from support.tables import first_in_ci

_spec = importlib.util.spec_from_file_location("charts_render", ROOT / "charts" / "render.py")
assert _spec is not None
assert _spec.loader is not None
render = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(render)

CLUSTER_WIDE = re.compile("Cluster.*|CustomResourceDefinition|MutatingWebhookConfiguration|ValidatingAdmission.*")
"""Matches the cluster-scoped kinds, whose object names can be up to 253 characters long."""
EVERY = pytest.mark.parametrize("title", first_in_ci(VALUES))


def pods(objects: list[dict[str, Any]]) -> list[tuple[str, dict[str, Any]]]:
    """Return (name, spec) for every Pod and pod template in the objects."""
    found = []
    for one in objects:
        spec = one.get("spec", {})
        if one["kind"] == "CronJob":
            spec = spec["jobTemplate"]["spec"]
        if one["kind"] == "Pod":
            found.append((one["metadata"]["name"], spec))
        elif one["kind"] in ("StatefulSet", "Deployment", "Job", "CronJob"):
            found.append((f"{one['kind']} {one['metadata']['name']}", spec["template"]["spec"]))
    return found


@EVERY
def test_strict_helm_lint_passes(helm: Helm, title: str) -> None:
    found = helm.run("lint", "--strict", str(CHART), "--kube-version", KUBE_VERSION, values=VALUES[title])
    assert found.returncode == 0, found.stdout


@EVERY
def test_pods_run_unprivileged_and_do_not_automount_tokens(helm: Helm, title: str) -> None:
    found = pods(helm.objects(title))
    assert found
    for name, spec in found:
        assert spec["automountServiceAccountToken"] is False, name
        assert spec["enableServiceLinks"] is False, name
        assert spec["securityContext"]["runAsUser"] > 0, name
        for container in spec["containers"]:
            context = container["securityContext"]
            assert context["readOnlyRootFilesystem"] is True, name
            assert context["allowPrivilegeEscalation"] is False, name
            assert context["capabilities"] == {"drop": ["ALL"]}, name


@EVERY
def test_names_and_labels_fit_kubernetes_length_limits(helm: Helm, title: str) -> None:
    """StatefulSet and CronJob names are limited to 52 characters, to leave room for generated suffixes."""
    for one in helm.objects(title):
        name = one["metadata"]["name"]
        if not CLUSTER_WIDE.fullmatch(one["kind"]):
            assert len(name) <= (52 if one["kind"] in ("StatefulSet", "CronJob") else 63), (one["kind"], name)
        for value in (one["metadata"].get("labels") or {}).values():
            assert len(value) <= 63, (name, value)


@EVERY
def test_every_object_has_instance_label_and_expected_namespace(helm: Helm, title: str) -> None:
    """Users and tools select a Helm release's objects by the instance label."""
    for one in helm.objects(title):
        labels = one["metadata"]["labels"]
        assert labels["app.kubernetes.io/instance"] == "leaderlease", one["metadata"]["name"]
        if not CLUSTER_WIDE.fullmatch(one["kind"]):
            assert one["metadata"]["namespace"] in (NAMESPACE, "shop", "billing"), one["metadata"]["name"]


def test_custom_labels_do_not_override_selector_labels(helm: Helm) -> None:
    """This also checks that numbers and booleans in nodeSelector are rendered as strings."""
    objects = helm.objects("labels of ours")
    for kind in ("StatefulSet", "Deployment"):
        spec = pick(objects, kind)["spec"]
        labels = spec["template"]["metadata"]["labels"]
        assert spec["selector"]["matchLabels"].items() <= labels.items()
        assert labels["team"] == ("b" if kind == "StatefulSet" else "a")
    assert pick(objects, "StatefulSet")["spec"]["template"]["spec"]["nodeSelector"] == {
        "pool": "5",
        "zone": "1234567",
        "spot": "true",
    }


def test_default_user_and_group_ids_are_omitted_on_openshift(helm: Helm) -> None:
    """OpenShift rejects pods, including their sidecars, that request IDs outside the namespace's range."""
    where = ("--api-versions", "security.openshift.io/v1")
    objects = read(helm.text({"tls": {"mode": "job"}, "node": {"persistence": {"fixOwner": False}}}, *where))
    for name, spec in pods(objects):
        assert spec["securityContext"].keys() == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}, name
    [operator] = pick(objects, "Deployment")["spec"]["template"]["spec"]["containers"]
    told = {one["name"]: one.get("value", "") for one in operator["env"]}
    assert json.loads(told["LEADERLEASE_INJECT_DEFAULTS"]) == {"run-as-user": "pod"}
    own = read(helm.text({"podSecurityContext": {"runAsUser": 1000700000}}, *where))
    assert pick(own, "StatefulSet")["spec"]["template"]["spec"]["securityContext"]["runAsUser"] == 1000700000


def test_default_pod_settings_can_be_removed_by_setting_them_to_null(helm: Helm) -> None:
    """Helm merges user-supplied maps with the defaults, so only null can remove a default map."""
    removed = {"resources": None, "topologySpread": {"host": None, "zone": None}}
    values = {
        "node": {**removed, "preStopSleepSeconds": None, "minReadySeconds": None},
        "operator": removed,
        "metrics": {"dashboard": {"enabled": True, "labels": None}},
    }
    objects = read(helm.text(values))
    for kind in ("StatefulSet", "Deployment"):
        pod = pick(objects, kind)["spec"]["template"]["spec"]
        assert "topologySpreadConstraints" not in pod
        assert not {"resources", "lifecycle"} & pod["containers"][0].keys()
    assert not pick(objects, "StatefulSet")["spec"].get("minReadySeconds")
    assert "grafana_dashboard" not in pick(objects, "ConfigMap", "dashboard")["metadata"]["labels"]


def test_object_specific_labels_override_common_labels(helm: Helm) -> None:
    """Prometheus and Grafana use labels to discover the monitors, alert rules and dashboard."""
    labels = {"release": "prometheus", "app.kubernetes.io/name": "x", "app.kubernetes.io/component": "y"}
    for monitor, kind in (("podMonitor", "PodMonitor"), ("serviceMonitor", "ServiceMonitor")):
        metrics = {key: {"enabled": True, "labels": labels} for key in (monitor, "prometheusRule", "dashboard")}
        objects = read(helm.text({"commonLabels": {"release": "mine"}, "metrics": metrics}))
        found = [one for one in objects if one["kind"] in (kind, "PrometheusRule")]
        assert len(found) > 1
        for one in (*found, pick(objects, "ConfigMap", "dashboard")):
            assert labels.items() <= one["metadata"]["labels"].items()


def test_custom_labels_and_annotations_override_the_chart_defaults(helm: Helm) -> None:
    common = {"app.kubernetes.io/part-of": "platform", "app.kubernetes.io/version": "7"}
    annotations = {"kubectl.kubernetes.io/default-container": "proxy"}
    pod = {"podAnnotations": annotations}
    objects = read(helm.text({"commonLabels": common, "node": pod, "operator": pod}))
    for kind in ("StatefulSet", "Deployment"):
        found = pick(objects, kind)
        assert common.items() <= found["metadata"]["labels"].items()
        assert common.items() <= found["spec"]["template"]["metadata"]["labels"].items()
        assert annotations.items() <= found["spec"]["template"]["metadata"]["annotations"].items()


@pytest.mark.parametrize(("own", "expected"), first_in_ci([("cache, logs", "cache,logs,data"), ("data", "data")]))
def test_file_system_backups_skip_the_disks_of_the_nodes(helm: Helm, own: str, expected: str) -> None:
    key = "backup.velero.io/backup-volumes-excludes"
    nodes = pick(helm.objects("defaults"), "StatefulSet")["spec"]
    assert nodes["template"]["metadata"]["annotations"][key] == nodes["volumeClaimTemplates"][0]["metadata"]["name"]
    objects = read(helm.text({"node": {"podAnnotations": {key: own, "note": "x"}}}))
    found = pick(objects, "StatefulSet")["spec"]["template"]["metadata"]["annotations"]
    assert (found[key], found["note"]) == (expected, "x")


def test_every_pod_supports_custom_annotations(helm: Helm) -> None:
    """Users must be able to disable service mesh injection, or a Job or test pod may never complete."""
    pod = {"podAnnotations": {"sidecar.istio.io/inject": "false"}}
    objects = read(helm.text({"node": pod, "operator": pod, "tests": pod, "tls": {"mode": "job", "job": pod}}))
    templates = [pick(objects, kind)["spec"]["template"] for kind in ("StatefulSet", "Deployment", "Job")]
    templates += [pick(objects, "Deployment", "-rollout")["spec"]["template"]]
    templates += [pick(objects, "CronJob")["spec"]["jobTemplate"]["spec"]["template"], pick(objects, "Pod")]
    assert len(templates) == len(pods(objects))
    assert [one["metadata"]["annotations"]["sidecar.istio.io/inject"] for one in templates] == ["false"] * 6
    assert templates[-1]["metadata"]["annotations"]["helm.sh/hook"] == "test"


def test_node_selector_keeps_every_key(helm: Helm) -> None:
    """Dropping a key would allow the pods to run on unintended hosts."""
    selector = {"app.kubernetes.io/component": "system"}
    objects = read(helm.text({"node": {"nodeSelector": selector}, "operator": {"nodeSelector": selector}}))
    for kind in ("StatefulSet", "Deployment"):
        assert pick(objects, kind)["spec"]["template"]["spec"]["nodeSelector"] == selector


@pytest.mark.parametrize("names", [[" "], [","], ["\n", " ; "]])
def test_chart_rejects_a_namespace_list_that_contains_only_separators(helm: Helm, names: list[str]) -> None:
    """The operator would parse such a value as an empty list and watch all namespaces."""
    assert "operator.watchNamespaces" in helm.error({"operator": {"watchNamespaces": names}})


def test_every_container_has_resource_requests_and_limits(helm: Helm) -> None:
    """A ResourceQuota rejects a pod if any of its containers lacks requests or limits."""
    for title in ("root disks", "job certificates"):
        for name, spec in pods(helm.objects(title)):
            for container in (*spec.get("initContainers", ()), *spec["containers"]):
                assert {"requests", "limits"} <= container["resources"].keys(), (name, container["name"])


def test_certificate_cronjob_uses_operator_resource_limits(helm: Helm) -> None:
    objects = read(helm.text({"operator": {"resources": {"limits": {"cpu": 1}}}}))
    [container] = dict(pods(objects))["CronJob leaderlease-certificates"]["containers"]
    assert container["resources"]["limits"] == {"cpu": "1", "memory": "256Mi"}


def test_keep_option_removes_the_ttl_from_the_certificate_job(helm: Helm) -> None:
    """A GitOps tool would recreate the Job each time its TTL expired."""
    assert "ttlSecondsAfterFinished" in pick(helm.objects("job certificates"), "Job")["spec"]
    kept = read(helm.text({"tls": {"mode": "job", "job": {"keep": True}}}))
    assert "ttlSecondsAfterFinished" not in pick(kept, "Job")["spec"]
    assert "ttlSecondsAfterFinished" not in (ROOT / "manifests" / "install.yaml").read_text()


@pytest.mark.parametrize(("release", "version"), [("1st", "1.33.0"), ("team.leases", KUBE_VERSION)])
def test_release_name_that_is_not_a_valid_service_name_is_rejected(helm: Helm, release: str, version: str) -> None:
    """The error quotes the release name and suggests fullnameOverride."""
    told = helm.run("template", release, str(CHART), "--kube-version", version).stderr
    assert release in told
    assert "fullnameOverride" in told
    assert helm.run(
        "template", release, str(CHART), "--kube-version", KUBE_VERSION, values={"fullnameOverride": "x"}
    ).stdout


@pytest.mark.parametrize("replicas", [3, 5, 7, 9])
def test_disruption_budget_keeps_a_majority_of_nodes_available_at_every_size(helm: Helm, replicas: int) -> None:
    """The operator resizes the StatefulSet without Helm, and passes through the even sizes."""
    objects = read(helm.text({"node": {"replicas": replicas}, "tls": {"mode": "job"}}))
    budget = pick(objects, "PodDisruptionBudget", "-node")["spec"]
    percent = int(budget["minAvailable"].removesuffix("%"))
    sizes = range(1, 10)
    assert [math.ceil(size * percent / 100) for size in sizes] == [size // 2 + 1 for size in sizes]
    assert budget["selector"] == pick(objects, "StatefulSet")["spec"]["selector"]
    assert budget["unhealthyPodEvictionPolicy"] == "IfHealthyBudget", "unready nodes still hold promises"


@pytest.mark.parametrize(("replicas", "available"), [(3, 1), (9, 4)])
def test_disruption_budget_below_a_majority_is_rejected(helm: Helm, replicas: int, available: int) -> None:
    node = {"replicas": replicas, "podDisruptionBudget": {"minAvailable": available}}
    error = helm.error({"node": node, "tls": {"mode": "job"}})
    assert f"node.podDisruptionBudget.minAvailable: {available} of {replicas}" in error


def test_single_node_quorum_has_no_disruption_budget(helm: Helm) -> None:
    """A PodDisruptionBudget for a single node would block every drain."""
    names = [one["metadata"]["name"] for one in helm.objects("one node") if one["kind"] == "PodDisruptionBudget"]
    assert names == ["leaderlease-operator"]


def test_nodes_start_in_parallel_and_publish_unready_addresses(helm: Helm) -> None:
    """After all nodes crash, none can become ready until it reaches the others."""
    objects = helm.objects("defaults")
    nodes = pick(objects, "StatefulSet")["spec"]
    assert nodes["podManagementPolicy"] == "Parallel"
    service = next(
        one for one in objects if one["kind"] == "Service" and one["metadata"]["name"] == nodes["serviceName"]
    )
    assert service["spec"]["publishNotReadyAddresses"] is True
    assert service["spec"]["clusterIP"] == "None"


def test_chart_crds_match_manifests_and_are_kept_on_uninstall_by_default(helm: Helm) -> None:
    rendered = {one["metadata"]["name"]: one for one in helm.objects("defaults") if "Definition" in one["kind"]}
    for path in sorted((ROOT / "manifests" / "crd").glob("*.yaml")):
        source = yaml.safe_load(path.read_text())
        one = rendered.pop(source["metadata"]["name"])
        assert one["spec"] == source["spec"]
        assert one["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}
    assert not rendered
    gone = [one for one in helm.objects("definitions go") if "Definition" in one["kind"]]
    assert len(gone) == 2
    assert not any("annotations" in one["metadata"] for one in gone)


def test_every_secret_is_kept_on_uninstall_and_when_the_tls_mode_changes(helm: Helm) -> None:
    """Helm deletes an object that it no longer renders, but running pods trust these certificates."""
    secrets = [one["metadata"] for one in helm.objects("defaults") if one["kind"] == "Secret"]
    policies = {one["name"]: one["annotations"].get("helm.sh/resource-policy") for one in secrets}
    assert policies == {f"leaderlease-{name}": "keep" for name in SECRETS}


@pytest.mark.parametrize("title", ["defaults", "production"])
def test_nodes_store_their_data_on_claims_that_are_kept(helm: Helm, title: str) -> None:
    nodes = pick(helm.objects(title), "StatefulSet")["spec"]
    assert nodes["persistentVolumeClaimRetentionPolicy"] == {"whenDeleted": "Retain", "whenScaled": "Retain"}
    [claim] = nodes["volumeClaimTemplates"]
    [container] = nodes["template"]["spec"]["containers"]
    [mount] = [one for one in container["volumeMounts"] if one["name"] == claim["metadata"]["name"]]
    [data] = [one["value"] for one in container["env"] if one["name"] == "LEADERLEASE_DATA"]
    assert PurePosixPath(data).is_relative_to(mount["mountPath"])


def test_nodes_and_leaderquorum_get_the_same_cluster_uid(helm: Helm) -> None:
    uuids = set()
    for _ in range(2):
        objects = [one for one in yaml.safe_load_all(helm.text({})) if one]
        quorum = yaml.safe_load(pick(objects, "ConfigMap", "-operator")["data"]["quorum.yaml"])
        environ = {
            one["name"]: one.get("value")
            for one in pick(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["env"]
        }
        assert environ["LEADERLEASE_CLUSTER"] == quorum["spec"]["clusterUID"]
        assert environ["LEADERLEASE_BOOTSTRAP"] == "true"
        assert len(quorum["spec"]["endpoints"]) == 4, "the nodes, and the Service"
        uuids.add(environ["LEADERLEASE_CLUSTER"])
    assert len(uuids) == 1


@pytest.mark.parametrize(
    ("url", "link"),
    [
        ("", None),
        ("docs/runbooks", None),
        ("https://wiki.example.com/runbooks/", "https://wiki.example.com/runbooks/QuorumLost.md"),
    ],
    ids=["default", "default of 0.1.0", "own"],
)
def test_alerts_include_a_command_that_shows_their_runbook(helm: Helm, url: str, link: str | None) -> None:
    """The runbook command needs no access to the cluster. A link is added only if runbookURL is an absolute URL."""
    values = {
        "fullnameOverride": "elections",
        "metrics": {"prometheusRule": {"enabled": True, "runbookURL": url}},
    }
    groups = pick(read(helm.text(values)), "PrometheusRule")["spec"]["groups"]
    alerts = {rule["alert"]: rule["annotations"] for group in groups for rule in group["rules"] if "alert" in rule}
    found = alerts["LeaderLeaseQuorumLost"]
    command = "leaderlease help LeaderLeaseQuorumLost"
    assert (found["runbook"], found.get("runbook_url")) == (command, link)


def test_injection_webhook_selects_only_labelled_pods(helm: Helm) -> None:
    """An operator outage must not affect unrelated pods or the quorum's nodes."""
    [webhook, *_] = pick(helm.objects("defaults"), "MutatingWebhookConfiguration")["webhooks"]
    assert webhook["namespaceSelector"]["matchExpressions"][0]["values"] == list(EXCLUDED_BY_DEFAULT)
    assert webhook["failurePolicy"] == "Ignore"
    assert webhook["clientConfig"]["service"]["path"] == "/mutate"
    assert webhook["clientConfig"]["caBundle"]


def test_webhook_and_nodes_use_different_certificate_authorities(helm: Helm) -> None:
    """Any certificate signed by the node CA grants administrator access."""
    objects = helm.objects("defaults")
    node, webhook = (pick(objects, "Secret", f"-{name}-tls")["data"]["ca.crt"] for name in ("node", "webhook"))
    assert node != webhook
    assert pick(objects, "Secret", "-operator-tls")["data"]["ca.crt"] == node


def test_namespaced_permissions_are_granted_only_in_watched_namespaces(helm: Helm) -> None:
    objects = helm.objects("two namespaces")
    roles = [one for one in objects if one["kind"] == "Role" and one["metadata"]["namespace"] != NAMESPACE]
    assert [one["metadata"]["namespace"] for one in roles] == ["shop", "billing"]
    rules = pick(objects, "ClusterRole", "-operator")["rules"]
    groups = {group for rule in rules for group in rule.get("apiGroups", ())}
    assert groups == {"", "leaderlease.dev", "rbac.authorization.k8s.io", "events.k8s.io"}
    core = [rule for rule in rules if rule.get("apiGroups") == [""]]
    assert [(rule["resources"], rule.get("resourceNames"), rule["verbs"]) for rule in core] == [
        (["namespaces"], ["kube-system"], ["get"]),
        (["nodes"], None, ["get"]),
    ]
    assert not any("leaderleases" in rule.get("resources", ()) for rule in rules)


REFUSED: dict[str, tuple[dict[str, Any], str]] = {
    "an unknown key": ({"node": {"replica": 3}}, "additional properties 'replica' not allowed"),
    "an unknown key at the top": ({"nodes": {}}, "additional properties 'nodes' not allowed"),
    "two nodes": ({"node": {"replicas": 2}}, "node.replicas: 2"),
    "eleven nodes": ({"node": {"replicas": 11}}, "/node/replicas"),
    "a budget that requires all nodes": (
        {"node": {"podDisruptionBudget": {"minAvailable": 3}}},
        "node.podDisruptionBudget.minAvailable: 3 of 3",
    ),
    "an invalid mode": ({"tls": {"mode": "none"}}, "/tls/mode"),
    "secrets without names": ({"tls": {"mode": "existingSecret"}}, "tls.existingSecret: "),
    "no webhook secret": (
        {"tls": {"mode": "existingSecret", "existingSecret": {"node": "a", "operator": "b"}}},
        "webhookCABundle",
    ),
    "late renewal": (
        {"tls": {"selfSigned": {"renewBeforeDays": 365}}},
        "tls.selfSigned.renewBeforeDays: invalid value 365",
    ),
    "two monitors": (
        {"metrics": {"podMonitor": {"enabled": True}, "serviceMonitor": {"enabled": True}}},
        "metrics: ",
    ),
    "a webhook without a server": (
        {"operator": {"replicas": 0}, "webhook": {"failurePolicy": "Fail"}},
        "webhook.failurePolicy: ",
    ),
    "an invalid UUID": ({"quorum": {"clusterUID": "mine"}}, "/quorum/clusterUID"),
    "a string instead of a number": ({"operator": {"replicas": "2"}}, "/operator/replicas"),
}


@pytest.mark.parametrize("title", first_in_ci(REFUSED))
def test_invalid_values_are_rejected_with_error_naming_the_key(helm: Helm, title: str) -> None:
    values, told = REFUSED[title]
    assert told in helm.error(values)


def test_every_value_is_documented() -> None:
    text = (CHART / "values.yaml").read_text()
    told = render.descriptions(text)
    templates = "".join(path.read_text() for path in (CHART / "templates").rglob("*") if path.is_file())
    schema = json.loads((CHART / "values.schema.json").read_text())
    for path, _ in render.leaves(yaml.safe_load(text), told):
        assert path in told, f"{path} has no comment"
        keys, known = path.split("."), schema
        for key in keys:
            assert key in known["properties"], f"{path} is not in the schema"
            known = known["properties"][key]
        # Templates copy probes and the retention policy as a whole.
        used = next((key for key in keys if key.endswith(("Probe", "retention"))), keys[-1])
        assert re.search(rf"\.{used}\b", templates), f"{path} is not used"


def test_values_schema_forbids_unknown_keys_at_every_level() -> None:
    """Only free-form maps and `global` accept arbitrary keys."""

    def look(schema: dict[str, Any], path: str) -> None:
        for key, below in schema.get("properties", {}).items():
            look(below, f"{path}.{key}".removeprefix("."))
        if schema.get("properties") and path != "global":
            assert schema["additionalProperties"] is False, path

    look(json.loads((CHART / "values.schema.json").read_text()), "")


def test_generated_files_are_up_to_date(helm: Helm) -> None:
    """If this test fails, run `make manifests`."""
    for path, text in render.outputs().items():
        assert path.read_text() == text, f"{path.relative_to(ROOT)}: run make manifests"


def test_example_deployment_in_helm_notes_refers_to_the_example_lease(helm: Helm) -> None:
    text = (CHART / "templates" / "NOTES.txt").read_text()
    pasted = text.partition("<<'YAML'\n")[2].partition("\nYAML\n")[0]  # a shell accepts no indented end
    pasted = re.sub(r"{{.*?}}", "x", pasted)
    lease, deployment = yaml.safe_load_all(pasted)
    assert lease["kind"] == "LeaderLease"
    name = deployment["spec"]["template"]["metadata"]["labels"]["leaderlease.dev/inject"]
    assert name == lease["metadata"]["name"]


def test_pods_in_the_billing_example_are_candidates_for_the_example_lease() -> None:
    objects = list(yaml.safe_load_all((ROOT / "examples" / "billing.yaml").read_text()))
    lease, template = pick(objects, "LeaderLease"), pick(objects, "Deployment")["spec"]["template"]
    labels = template["metadata"]["labels"]
    assert labels["leaderlease.dev/inject"] == lease["metadata"]["name"]
    assert lease["spec"].keys() == {"leaseDuration"}


def test_private_key_in_the_webhook_ca_bundle_is_not_published(helm: Helm) -> None:
    authority = trustme.CA()
    pem, key = authority.cert_pem.bytes(), authority.private_key_pem.bytes()
    secrets = {"node": "n", "operator": "o", "webhook": "w", "webhookCABundle": (pem + key + pem).decode()}
    text = helm.text({"tls": {"mode": "existingSecret", "existingSecret": secrets}})
    assert set(map(base64.b64decode, re.findall(r"caBundle: (.*)", text))) == {pem + pem}
