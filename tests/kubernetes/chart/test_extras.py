"""The values with which users add to the chart's pods and objects."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from chart.test_conventions import JOB, parent, render, with_defaults
from chart.test_logs import containers, variables
from chart.test_render import pods
from chart.test_rollout import awaited, pod_spec
from support.helm import CHART, EXTRAS, NAMESPACE, ROOT, VALUES, Helm, pick, read
from support.releases import RELEASES, unpack
from support.tables import first_in_ci

TEXTS = ["", "no", "007", "1e3", "null", "a: b # c", "'\"\\", " x ", "$1 %s", "é<&>", "a\n---\nb\n", "last\n\n"]
BY_KEY = {f"k{i:02}": text for i, text in enumerate(TEXTS)}
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}-mine"}}


@pytest.mark.slow
@pytest.mark.parametrize(("part", "kind"), [("node", "StatefulSet"), ("operator", "Deployment")])
def test_additions_follow_the_entries_of_the_chart(helm: Helm, part: str, kind: str) -> None:
    objects = helm.objects("extras")
    pod, plain = pod_spec(objects, kind), pod_spec(helm.objects("defaults"), kind)
    main, *others = pod["containers"]
    assert (others, pod["initContainers"]) == (EXTRAS["extraContainers"], EXTRAS["extraInitContainers"])
    assert pod["volumes"] == plain["volumes"] + EXTRAS["extraVolumes"]
    assert main["volumeMounts"] == plain["containers"][0]["volumeMounts"] + EXTRAS["extraVolumeMounts"]
    assert main["args"] == [part, *EXTRAS["extraArgs"]]
    assert len(variables(main)) == len(main["env"])
    assert [one["value"] for one in main["env"][-2:]] == ["debug", "10000000"]
    host, zone = plain["topologySpreadConstraints"]
    replaced = {**EXTRAS["topologySpreadConstraints"][0], "labelSelector": zone["labelSelector"]}
    assert pod["topologySpreadConstraints"] == [host, replaced]
    policy = pick(objects, "NetworkPolicy", part)["spec"]
    assert (policy["ingress"][-1:], policy["egress"][-1:]) == (EXTRAS["extraIngress"], EXTRAS["extraEgress"])


@pytest.mark.slow
def test_rollout_pod_waits_for_a_change_of_the_additions(helm: Helm) -> None:
    assert awaited(read(helm.text({"node": {"extraArgs": ["--auto-declare"]}}))) != awaited(helm.objects("defaults"))


@pytest.mark.slow
def test_operator_can_read_extra_claims_to_move_a_node(helm: Helm) -> None:
    assert "shared" in pick(helm.objects("extras"), "ClusterRole", "-rebalance")["rules"][-1]["resourceNames"]


@pytest.mark.slow
def test_text_of_users_is_unchanged(helm: Helm) -> None:
    texts = {"braces": "{{ .Release.Name }}", **BY_KEY}
    pod = {"extraEnv": [{"name": name, "value": text} for name, text in texts.items()], "podAnnotations": texts}
    values = {
        "node": {**pod, "statefulSetAnnotations": texts},
        "operator": {**pod, "deploymentAnnotations": texts},
        "webhook": {"annotations": texts},
        "crds": {"annotations": texts},
        "extraObjects": [{**CONFIG_MAP, "kind": "Secret", "stringData": BY_KEY}],
    }
    objects = read(helm.text(values))
    assert pick(objects, "Secret", "leaderlease-mine")["stringData"] == BY_KEY
    for kind in ("StatefulSet", "Deployment"):
        assert texts.items() <= variables(pod_spec(objects, kind)["containers"][0]).items()
    annotated = [pick(objects, kind) for kind in ("StatefulSet", "Deployment", "MutatingWebhookConfiguration")]
    for one in (*annotated, pick(objects, "CustomResourceDefinition", "quorums.leaderlease.dev")):
        assert texts.items() <= one["metadata"]["annotations"].items()


@pytest.mark.slow
def test_long_number_from_the_command_line_keeps_its_digits(helm: Helm) -> None:
    text = helm.text(JOB, "--set", "node.extraEnv[0].name=ID,node.extraEnv[0].value=12345678901234567")
    assert variables(pod_spec(read(text))["containers"][0])["ID"] == "12345678901234567"


@pytest.mark.slow
def test_template_in_an_extra_object_cannot_break_its_quoting(helm: Helm) -> None:
    spec = {"{{ .Chart.Name }}": ['{{ include "leaderlease.node" . }}', '{{ "it\'s: a\\nb" }}', 10_000_000, None, {}]}
    found = pick(read(helm.text({"extraObjects": [{**CONFIG_MAP, "spec": spec}]})), "ConfigMap", "-mine")
    assert found["spec"] == {"leaderlease": ["leaderlease-node", "it's: a\nb", 10_000_000, None, {}]}


@pytest.mark.slow
def test_string_can_render_any_number_of_objects(helm: Helm) -> None:
    loop = "{{ range until 2 }}\n---\napiVersion: v1\nkind: Mine\nmetadata:\n  name: n{{ . }}\n{{ end }}"
    objects = read(helm.text({"extraObjects": [loop, "{{ if false }}x{{ end }}", "# nothing"]}))
    assert [one["metadata"]["name"] for one in objects if one["kind"] == "Mine"] == ["n0", "n1"]


@pytest.mark.slow
@pytest.mark.parametrize("item", ["hunter2", "a: [hunter2", {"data": {"password": "hunter2"}}])
def test_invalid_extra_object_is_refused_with_its_index(helm: Helm, item: Any) -> None:
    error = helm.error({**JOB, "extraObjects": [CONFIG_MAP, item]})
    assert "extraObjects[1]" in error
    assert "hunter2" not in error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "name"), [("{{ $labels.pod }}", "$labels"), ("a {{ .password | b64enc }}", ".password")]
)
@pytest.mark.parametrize("form", [dict, yaml.safe_dump])
def test_a_template_for_another_program_is_refused_with_the_escape(helm: Helm, text: str, name: str, form: Any) -> None:
    error = helm.error({**JOB, "extraObjects": [CONFIG_MAP, form({**CONFIG_MAP, "data": {"a": [text]}})]})
    assert f"extraObjects[1]: invalid value {name}: " in error
    assert '{{ "{{" }}' in error


@pytest.mark.slow
def test_own_variables_and_quoted_templates_are_accepted_in_an_extra_object(helm: Helm) -> None:
    results = {
        "{{ $a := .Chart }}{{ $a.Name }} $b .c": "leaderlease $b .c",
        "{{ with .Chart }}{{ .Name }}{{ end }}": "leaderlease",
        "{{ ($.Chart).Name }}{{/* .x $y */}}": "leaderlease",
        "{{ `{{ $labels.a }} {{ .b }}` }}": "{{ $labels.a }} {{ .b }}",
        '{{ "{{ .a }} \\" {{ $b }}" }}': '{{ .a }} " {{ $b }}',
    }
    objects = read(helm.text({"extraObjects": [{**CONFIG_MAP, "spec": list(results)}]}))
    assert pick(objects, "ConfigMap", "-mine")["spec"] == list(results.values())


@pytest.mark.slow
def test_example_in_the_manual_renders_literal_braces(helm: Helm) -> None:
    [example] = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs" / "chart.md").read_text(), re.DOTALL)
    found = pick(read(helm.text(yaml.safe_load(example))), "ConfigMap", "exporter")
    assert (found["metadata"]["namespace"], found["data"]) == (NAMESPACE, {"format": "{{ .Name }}"})


@pytest.mark.slow
def test_additions_work_in_a_subchart_and_with_reused_values(helm: Helm, tmp_path: Path) -> None:
    values = {**VALUES["extras"], **JOB, "extraObjects": [CONFIG_MAP]}
    expected = render(helm, CHART, values)
    old = (unpack(RELEASES[0]).root / "charts" / "leaderlease" / "values.yaml").read_text()
    assert render(helm, with_defaults(tmp_path / "reused", old), values) == expected
    shared = {"imageRegistry": "example.com", "nodeSelector": {"a": "b"}}
    assert render(helm, parent(tmp_path / "parent", {"leaderlease": values, "global": shared}), {}) == expected


@pytest.mark.slow
def test_certificate_jobs_get_only_the_proxy_variables_of_the_operator(helm: Helm) -> None:
    given = {"HOST": "proxy.example.com", "HTTPS_PROXY": "http://$(HOST)", "OTHER": "x", "no_proxy": ".svc"}
    values = {"operator": {"extraEnv": [{"name": name, "value": value} for name, value in given.items()]}}
    found = variables(containers(helm, values)["certificates"])
    assert [name for name in found if name in given] == ["HOST", "HTTPS_PROXY", "no_proxy"]


@pytest.mark.slow
def test_runtime_and_dns_settings_reach_every_pod(helm: Helm) -> None:
    own = {"runtimeClassName": "crun", "hostUsers": False, "dnsConfig": {"searches": ["example.com"]}}
    own["hostAliases"] = EXTRAS["hostAliases"]
    for name, spec in pods(read(helm.text({"node": own, "operator": own}))):
        assert {key: spec[key] for key in own} == own, name


@pytest.mark.parametrize("create", first_in_ci([True, False, None]))
def test_pods_and_bindings_use_the_named_service_accounts(helm: Helm, create: bool | None) -> None:
    values = {
        "node": {"serviceAccount": {"name": "123", "create": create}},
        "operator": {"serviceAccount": {"name": "on", "create": create}, "watchNamespaces": ["shop"]},
    }
    objects = read(helm.text(values))
    others = {"leaderlease-rollout", "leaderlease-certificates"}
    assert {spec["serviceAccountName"] for _, spec in pods(objects)} - others == {"123", "on"}
    assert {subject["name"] for one in objects for subject in one.get("subjects", ())} - others == {"on"}
    assert pick(objects, "LeaderLease")["spec"]["candidates"]["serviceAccountNames"] == ["123"]
    created = {one["metadata"]["name"] for one in objects if one["kind"] == "ServiceAccount"}
    others |= {"leaderlease-viewer", "leaderlease-administrator"}
    assert created - others == (set() if create is False else {"123", "on"})


@pytest.mark.slow
@pytest.mark.parametrize(("key", "field"), [("podMonitor", "podMetricsEndpoints"), ("serviceMonitor", "endpoints")])
def test_monitors_add_the_scrape_settings_to_their_own(helm: Helm, key: str, field: str) -> None:
    rule = {"action": "labeldrop", "regex": "a|b"}
    own = {"enabled": True, "scrapeTimeout": "1500ms", "relabelings": [rule], "metricRelabelings": [rule]}
    found = [end for one in read(helm.text({"metrics": {key: own}})) for end in one.get("spec", {}).get(field, ())]
    assert found[0]["relabelings"][0]["targetLabel"] == "quorum"
    for one in found:
        assert (one["scrapeTimeout"], one["relabelings"][-1], one["metricRelabelings"]) == ("1500ms", rule, [rule])
    assert f"metrics.{key}.scrapeTimeout" in helm.error({"metrics": {key: {**own, "scrapeTimeout": "1m"}}})


@pytest.mark.slow
def test_jobs_and_the_test_pod_have_their_own_values(helm: Helm) -> None:
    resources = {"resources": {"limits": {"cpu": "2"}}}
    placement = {"nodeSelector": {"pool": "system"}, "tolerations": [{"operator": "Exists"}]}
    found = dict(pods(read(helm.text({"tls": {"job": resources}, "tests": {**resources, **placement}}))))
    assert {key: found["leaderlease-test"][key] for key in placement} == placement
    for name in ("leaderlease-test", "CronJob leaderlease-certificates"):
        assert found[name]["containers"][0]["resources"] == resources["resources"]


def test_revision_history_and_role_aggregation_can_be_turned_off(helm: Helm) -> None:
    text = helm.text({"operator": {"revisionHistoryLimit": 0}, "rbac": {"aggregateClusterRoles": False}})
    assert pick(read(text), "Deployment")["spec"]["revisionHistoryLimit"] == 0
    assert "aggregate-to" not in text
