"""Input handling of `leaderlease inject`: kubectl compatibility, line numbers in errors, and skipped workloads."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml

from leaderlease.base.manifest.documents import load
from support.commands import Cli, Ran
from support.refusals import names, refused

LABEL = "leaderlease.dev/inject: billing"
POD = f"""\
apiVersion: v1
kind: Pod # the kind
metadata:
  name: a
  labels:
    {LABEL}
spec:
  containers:
  - name: app
    image: 'billing'
"""
JSON_POD = json.dumps(yaml.safe_load(POD))
OTHER = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: other}\n"
TEMPLATE = f"{{metadata: {{labels: {{{LABEL}}}}}, spec: {{containers: [{{name: app}}]}}}}"
BARE_TEMPLATE = "{spec: {containers: [{name: app}]}}"


def injected(ran: Ran, count: int = 1) -> str:
    """Check that ``count`` pods got a sidecar without a warning, and return the output."""
    assert ran.code == 0, ran.err
    assert (ran.err.count("injected: "), ran.out.count("restartPolicy")) == (count, count), ran.err
    assert "warning" not in ran.err
    return ran.out


def keeps_lines(text: str, out: str) -> bool:
    """Return whether all input lines appear in the output, in order."""
    rest = iter(out.splitlines())
    return all(line in rest for line in text.splitlines())


def workload(*, kind: str = "Deployment", version: str = "apps/v1", metadata: str = "", spec: str) -> str:
    return f"apiVersion: {version}\nkind: {kind}\nmetadata: {{name: canary, {metadata}}}\nspec: {spec}\n"


# --- accepted input ------------------------------------------------------------------------------------------

EXTRAS = {
    "equals sign": "x: =",
    "merge sign as a value": "x: <<",
    "impossible date": "x: 2026-13-45",
    "timestamp": "x: !!timestamp 2026-01-02T03:04:05Z",
    "binary": "x: !!binary aGk=",
    "unknown tag": "x: !Ref {a: !b c}",
    "number without digits": "x: 0b_",
    "huge number": "x: " + "9" * 5_000,
    "not a number": "x: .nan",
    "other keys": "x: {1: a, on: b, 1.5: c, 2026-01-02: d}",
    "repeated key": "x: 1\nx: 2",
    "reused anchor": "x: [&a 1, *a, &a 2, *a]",
    "unused anchor": "x: &a b",
    "two merge keys": "x:\n  <<: {a: 1}\n  <<: {b: 2}",
    "escaped apostrophe": 'x: "it\\\'s"',
    "colon before a bracket": "x: [a:]",
    "empty key in a list": "x: [?, a]",
    "many tabs": "\n".join(f"x{number}:\t1\t# c" for number in range(300)),
    "folded text": "x: one\n  two\nz: >\n  three\n  four",
    "kept blank lines": "x: |+\n  text\n\n",
    "499 levels": "x: " + "[" * 499 + "]" * 499,
    "malformed os": "  os: linux",
}


@pytest.mark.parametrize("extra", EXTRAS.values(), ids=EXTRAS)
def test_unusual_yaml_syntax_is_preserved_in_pods_and_other_objects(run_inject: Cli, extra: str) -> None:
    other = f"{OTHER}data:\n{extra}\n---\n"
    out = injected(run_inject(f"{other}{POD}{extra}\n"))
    assert out.startswith(other)
    assert keeps_lines(f"{POD}{extra}\n", out), out


STREAMS = {
    "comment on the separator": f"--- # first\n{POD}---# second\n{POD}",
    "empty documents": f"---\n---\n# none\n---\n{POD}---\nnull\n---\n{POD}---\n",
    "end markers": f"{POD}...\n---\n{POD}... # end\n",
    "directives": f"%YAML 1.1\n---\n{POD}...\n%YAML 1.2\n---\n{POD}",
    "byte-order marks": f"{POD}---\n\ufeff{POD}",
    "indented": "".join(f"  {line}\n" for line in POD.splitlines()) + f"---\n{POD}",
}


@pytest.mark.parametrize("text", STREAMS.values(), ids=STREAMS)
def test_inject_preserves_every_line_of_multi_document_yaml(run_inject: Cli, text: str) -> None:
    assert keeps_lines(text, injected(run_inject(text), 2))


@pytest.mark.parametrize("between", ["", " ", "\n", "\n\n\t", "\nnull\n", "\n---\n", "\n--- # next\n"])
def test_concatenated_json_objects_are_injected_and_output_as_json(run_inject: Cli, between: str) -> None:
    single = injected(run_inject(JSON_POD)).strip()
    assert json.loads(single)["spec"]["initContainers"]
    assert injected(run_inject(JSON_POD + between + JSON_POD), 2) == f"{single}{between}{single}\n"


def test_inject_preserves_null_annotations_and_unprintable_characters_in_json(run_inject: Cli) -> None:
    body = json.loads(JSON_POD)
    body["metadata"]["annotations"] = {"empty": None, "odd": "\x7f\x85\ud83d"}
    annotations = json.loads(injected(run_inject(json.dumps(body))))["metadata"]["annotations"]
    assert annotations.items() >= body["metadata"]["annotations"].items()


def test_last_value_wins_when_a_label_or_annotation_is_duplicated(run_inject: Cli) -> None:
    more = "    leaderlease.dev/inject: carts\n  annotations: {leaderlease.dev/port: '1'}\n"
    more += "  annotations:\n    leaderlease.dev/port: '2'\n    leaderlease.dev/port: '5050'\n"
    text = POD.replace("spec:\n", f"{more}spec:\n")
    out = injected(run_inject(text))
    assert keeps_lines(text, out)
    pod = yaml.safe_load(out)
    assert {"carts", "127.0.0.1:5050"} <= set(pod["spec"]["initContainers"][0]["args"])
    assert pod["metadata"]["annotations"]["leaderlease.dev/status"] == "injected"


@pytest.mark.parametrize("field", ["hostNetwork: n", "terminationGracePeriodSeconds: 3e1"])
def test_alternative_yaml_notations_for_booleans_and_integers_are_accepted(run_inject: Cli, field: str) -> None:
    text = f"{POD}    ports: [{{containerPort: 80.0}}, {{containerPort: 0o17}}]\n  {field}\n"
    assert keeps_lines(text, injected(run_inject(text)))


@pytest.mark.parametrize("label", ["a: y", "a: 08", "a: 1234e56", "1: a", "on: a"])
def test_labels_with_ambiguous_yaml_types_are_preserved(run_inject: Cli, label: str) -> None:
    text = POD.replace("spec:\n", f"    {label}\nspec:\n")
    assert keeps_lines(text, injected(run_inject(text)))


def test_expanded_yaml_alias_preserves_scalar_types(run_inject: Cli) -> None:
    text = POD.replace("- name: app", "- &app\n    name: app") + "    x: [y, 'y', 1e3, '1e3', {1: a}]\ncopy: *app\n"
    assert 'copy: {name: app, image: billing, x: [y, "y", 1e3, "1e3", {1: a}]}\n' in injected(run_inject(text))


SHAPES = {
    "alias of a container": "containers:\n  - &c\n    name: a\n  initContainers:\n  - *c # again",
    "alias of a list": "containers:\n  - name: a\n    env: &e\n    - name: A\n  - name: b\n    env: *e # same",
    "merged container": "containers:\n  - &c {name: a, env: [{name: A}]}\n  - <<: *c\n    name: b",
    "empty values": "containers:\n  - name: a\n    env: # none\n    volumeMounts: []\n  volumes: ~\n  initContainers:",
    "flow": "containers: [{name: a, env: , volumeMounts: [],}, {name: b, env}, name: c] # flow",
    "flow on several lines": "containers: [\n    {name: a}, # first\n    {name: b} # second\n  ]",
    "block scalar at the end": "containers:\n  - name: a\n    args:\n    - |\n      run\n\n  # end",
    "comment above an item": "containers: [{name: a}]\n  initContainers:\n    # first\n    -   name: b",
}


@pytest.mark.parametrize("spec", SHAPES.values(), ids=SHAPES)
def test_every_yaml_style_gives_same_result_as_json(run_inject: Cli, spec: str) -> None:
    text = f"kind: Pod\nmetadata: {{labels: {{{LABEL}}}}}\nspec:\n  {spec}\n"
    out = injected(run_inject(text))
    assert yaml.safe_load(out) == json.loads(injected(run_inject(json.dumps(yaml.safe_load(text)))))
    assert re.findall("#.*", out) == re.findall("#.*", text)


def test_inject_does_not_modify_a_selector_that_shares_a_yaml_anchor_with_pod_labels(run_inject: Cli) -> None:
    spec = "\n  selector: {matchLabels: *l}\n  template:\n    metadata:\n      labels: *l\n"
    text = workload(metadata="labels: &l {app: a}", spec=f"{spec}    spec: {{containers: [{{name: a}}]}}")
    body = yaml.safe_load(injected(run_inject(text, "--lease", "carts")))
    assert body["metadata"]["labels"] == body["spec"]["selector"]["matchLabels"] == {"app": "a"}
    assert body["spec"]["template"]["metadata"]["labels"] == {"app": "a", "leaderlease.dev/inject": "carts"}


def test_yaml_comment_does_not_leak_into_the_injected_ca_annotation(run_inject: Cli, tmp_path: Path) -> None:
    pem = trustme.CA().cert_pem.bytes().decode()
    (tmp_path / "ca.crt").write_text(pem)
    text = POD.replace("spec:\n", "          # far right\nspec:\n")
    out = injected(run_inject(text, "--tls-ca", str(tmp_path / "ca.crt")))
    assert yaml.safe_load(out)["metadata"]["annotations"]["leaderlease.dev/ca"] == pem


def test_partially_injected_pod_is_reinjected(run_inject: Cli) -> None:
    whole = yaml.safe_load(injected(run_inject(POD)))
    damaged = {**whole, "spec": {**whole["spec"], "initContainers": []}}
    assert yaml.safe_load(injected(run_inject(yaml.safe_dump(damaged)))) == whole


@pytest.mark.parametrize(
    "body",
    [
        {"kind": "List", "items": [None, {"kind": "List", "items": [json.loads(JSON_POD)]}]},
        {"kind": "PodList", "items": [json.loads(JSON_POD)]},
        {"kind": "PodList", "items": [yaml.safe_load(TEMPLATE)]},
    ],
)
@pytest.mark.parametrize("dump", [json.dumps, yaml.safe_dump])
def test_sidecar_is_injected_into_items_of_nested_and_typed_lists(
    run_inject: Cli, body: Any, dump: Callable[[Any], str]
) -> None:
    injected(run_inject(dump(body)))


def test_inject_ignores_a_custom_resource_named_like_a_builtin_kind(run_inject: Cli) -> None:
    injected(run_inject(workload(kind="Job", version="batch.volcano.sh/v1alpha1", spec="{tasks: []}") + f"---\n{POD}"))


def test_stream_larger_than_16_mib_is_accepted(run_inject: Cli) -> None:
    injected(run_inject(f"{OTHER}data: {'x' * (17 << 20)}\n---\n{POD}"))


def test_bytes_that_are_not_utf_8_are_replaced_with_a_warning(run_inject: Cli) -> None:
    ran = run_inject(f"{POD}# Zürich\n".encode("latin-1"))
    assert ran.code == 0
    names(ran.err, "warning", "line 11", "injected: Pod")


@pytest.mark.parametrize(
    ("text", "line"),
    [(f"{OTHER}...\n{POD}", 5), (f"---\n{JSON_POD}\n{JSON_POD}\n", 3), ("{kind: A}\n{kind: B}\n", 2)],
)
def test_inject_warns_about_input_that_kubectl_would_ignore(run_inject: Cli, text: str, line: int) -> None:
    ran = run_inject(text)
    assert ran.code == 0
    names(ran.err, f"line {line}:", "kubectl", "---")


# --- errors --------------------------------------------------------------------------------------------------

BOMB = "a0: &a0 [x]\n" + "".join(f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 9)}]\n" for n in range(1, 12))
MERGE_BOMB = "a0: &a0 {x: 1}\n" + "".join(f"a{n}: &a{n} {{<<: [*a{n - 1}, *a{n - 1}]}}\n" for n in range(1, 60))
FAULTS = {
    "tab": ("kind: A\n\tdata: x\n", 2, "tab"),
    "open quote": ("kind: A\na: 'x\nb: 1\n", 2, "YAML"),
    "open bracket": ("kind: A\na: [\n", 2, "YAML"),
    "missing colon": ("kind: A\nb\nc: 1\n", 2, "YAML"),
    "after a line separator": ('a: "\u2028\x85"\nb: c: d\n', 2, "YAML"),
    "control character": ("a: ü\nb: \x1b\n", 2, "U+001B"),
    "escape out of range": ('a: 1\nb: "\\UFFFFFFFF"\n', 2, "YAML"),
    "indented first line": (" apiVersion: v1\nkind: A\n", 2, "indentation"),
    "unknown alias": ("a: 1\nb: *c\n", 2, "*c"),
    "recursive alias": ("a: 1\nb: &b [*b]\n", 2, "*b"),
    "merge of a number": ("a: 1\n<<: 5\n", 2, "<<"),
    "template": ("a: 1\nb: {{ c }}\n", 2, "key"),
    "wrong tag": ("a: 1\nb: !!bool x\n", 2, "!!bool"),
    "json": ('{\n"a": 1\n"b": 2\n}\n', 3, "JSON"),
    "deep flow": ("a: 1\nb: " + "[" * 200_000 + "]" * 200_000, 2, "500"),
    "deep block": ("a:\n" + "- " * 200_000 + "x", 2, "500"),
    "deep json": ('{"a":\n' + "[" * 200_000 + "]" * 200_000 + "}", 2, "500"),
    "json of 501 levels": ('{"a":\n' + "[" * 500 + "]" * 500 + "}", 2, "500"),
    "deep aliases": ("a0: &a0 []\n" + "".join(f"a{n}: &a{n} [*a{n - 1}]\n" for n in range(1, 600)), 500, "500"),
    "alias bomb": (BOMB, 7, "1000000"),
    "merge bomb": (MERGE_BOMB, 18, "1000000"),
    "repeated pods": (f"p: &p {JSON_POD}\nkind: List\nitems: [{'*p, ' * 1_002}]\n", 3, "1000"),
    "copies of a long text": (f"x: &x {'x' * 2**20}\nkind: Pod\nmetadata: {{labels: {{{LABEL}}}}}\n"
                              f"spec: &s {{containers: [{{name: a}}], x: [{'*x, ' * 200}]}}\nz: *s\n", 1, "characters"),
    "number as a label": (POD.replace("spec:", "    version: 1.5\nspec:"), 7, "version"),
    "wrong type": (f"{POD}    ports:\n    - containerPort: http\n", 12, "containerPort"),
    "wrong annotation": (POD.replace("spec:", "  annotations:\n    leaderlease.dev/port: x\nspec:"), 8, "port"),
    "reserved volume": (f"{POD}  volumes:\n  - name: a\n  - name: leaderlease\n", 13, "volume"),
    "item of a list": ("kind: List\nitems:\n- kind: A\n- kind: Pod\n", 4, "containers"),
    "field in json": ('{\n\t"kind": "Pod",\n\t"metadata": 5\n}\n', 3, "metadata"),
}  # fmt: skip


@pytest.mark.parametrize(("text", "line", "what"), FAULTS.values(), ids=FAULTS)
def test_error_line_number_is_relative_to_whole_input(run_inject: Cli, text: str, line: int, what: str) -> None:
    ran = run_inject(f"{POD}---\n" * 4 + f"{text}\n---\n{OTHER}")
    refused(ran, 2, what)
    assert re.findall(r"line (\d+)", ran.err) == [str(44 + line)], ran.err
    assert ran.out == ""


ENDPOINT = {"lease-endpoint": "shop/lock"}
ACCOUNT = {"name": "account", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}
REFUSED_ANNOTATIONS = [
    {"prot": "1"},
    {"port": "x"},
    {"port": "5000", "pod-port": "5000"},
    {"host-network": "x"},
    {"log-format": "x"},
    {"stale-after-seconds": "x"},
    {"lease": "shop/a"},
    {"locks": "A"},
    {"gate-writes": "all"},
    {"health-failures": "3"},
    {"drain-seconds": "3"},
    {"resources-limits-cpu": "x"},
    {"priority": "1", "sidecar": "false"},
    {"lease": "other", **ENDPOINT},
    {**ENDPOINT, "priority": "1"},
    {**ENDPOINT, "pass-through": "x"},
    {**ENDPOINT, "gate-writes": "x"},
    {**ENDPOINT, "pass-through": "false", "gate-writes": "all"},
]
"""The error is about the last annotation of each."""
REFUSED_SPECS = [
    ({}, {"volumes": [{"name": "a"}, {"name": "leaderlease"}]}, "- name: leaderlease"),
    (
        {},
        {"initContainers": [{"name": "b", "volumeMounts": [{"name": "a", "mountPath": "/leaderlease"}]}]},
        "- name: b",
    ),
    (ENDPOINT, {"volumes": [{"name": "a"}, {"name": "leaderlease-api-access"}]}, "- name: leaderlease-api-access"),
    (
        {"resources-requests-cpu": "5"},
        {"resources": {"limits": {"cpu": "1"}}},
        "leaderlease.dev/resources-requests-cpu:",
    ),
    (ENDPOINT, {"automountServiceAccountToken": False}, "leaderlease.dev/lease-endpoint:"),
    (
        ENDPOINT,
        {
            "containers": [
                {"name": "b", "volumeMounts": [ACCOUNT, {"name": "a", "mountPath": f"{ACCOUNT['mountPath']}/a"}]}
            ]
        },
        "- name: b",
    ),
]


def refused_line(run_inject: Cli, annotations: dict[str, str], spec: dict[str, Any], label: str = "billing") -> str:
    """Return the line that the error names, for a Deployment with these annotations and fields."""
    metadata = {
        "labels": {"leaderlease.dev/inject": label},
        "annotations": {f"leaderlease.dev/{key}": value for key, value in annotations.items()},
    }
    template = {"metadata": metadata, "spec": {"containers": [{"name": "app"}], **spec}}
    text = yaml.safe_dump(
        {"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": template}}, sort_keys=False
    )
    ran = run_inject(text)
    refused(ran, 2, "line")
    (number,) = re.findall(r"line (\d+)", ran.err)
    return text.splitlines()[int(number) - 1].strip()


@pytest.mark.parametrize("annotations", REFUSED_ANNOTATIONS, ids=",".join)
def test_error_names_the_line_of_the_refused_annotation(run_inject: Cli, annotations: dict[str, str]) -> None:
    assert refused_line(run_inject, annotations, {}).startswith(f"leaderlease.dev/{[*annotations][-1]}:")


def test_injection_label_among_the_annotations_is_named_as_a_label(run_inject: Cli) -> None:
    metadata = {"labels": {"leaderlease.dev/inject": "billing"}, "annotations": {"leaderlease.dev/inject": "false"}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [{"name": "app"}]}}
    refused(run_inject(yaml.safe_dump(pod)), 2, "must be a label")


@pytest.mark.parametrize("label", ["true", "A"])
def test_error_names_the_line_of_the_refused_label(run_inject: Cli, label: str) -> None:
    assert refused_line(run_inject, {}, {}, label).startswith("leaderlease.dev/inject:")


@pytest.mark.parametrize(("annotations", "spec", "line"), REFUSED_SPECS)
def test_error_names_the_line_of_the_field_that_conflicts_with_the_injection(
    run_inject: Cli, annotations: dict[str, str], spec: dict[str, Any], line: str
) -> None:
    assert refused_line(run_inject, annotations, spec).startswith(line)


def test_error_in_json_stream_reports_line_number(run_inject: Cli) -> None:
    refused(run_inject(f'{JSON_POD}\n{JSON_POD}\n{{"a":\n]}}\n'), 2, "line 4:")


@pytest.mark.parametrize("dump", [json.dumps, lambda body: f"# yaml\n{json.dumps(body)}"])
def test_value_at_maximum_nesting_depth_is_preserved(run_inject: Cli, dump: Callable[[Any], str]) -> None:
    deep = "[" * 496 + "]" * 496
    out = injected(run_inject(dump(json.loads(JSON_POD)).replace('"image"', f'"x": {deep}, "image"')))
    assert load(out, "the output")["spec"]["containers"][0]["x"] == json.loads(deep)


# --- skipped workloads ---------------------------------------------------------------------------------------


def with_template(old: str, new: str) -> str:
    return workload(spec=f"{{template: {TEMPLATE.replace(old, new)}}}")


SKIPPED = {
    "turned off": (with_template("billing", "'false'"), "false"),
    "turned off in a labelled workload": (
        workload(metadata=f"labels: {{{LABEL}}}", spec=f"{{template: {TEMPLATE.replace('billing', repr('false'))}}}"),
        "false",
    ),
    "own sidecar": (with_template("name: app", "name: leaderlease, args: [sidecar]"), "unless it is the sidecar"),
    "parameter alone": (
        with_template("labels: {leaderlease.dev/inject", "annotations: {leaderlease.dev/port"),
        "label",
    ),
    "unknown kind without containers": (workload(kind="Spark", spec=f"{{podLabels: {{{LABEL}}}}}"), "webhook"),
    "unknown kind with a copied sidecar": (
        workload(kind="Rollout", spec=f"{{template: {TEMPLATE.replace('app', 'leaderlease, args: [sidecar]')}}}"),
        "webhook",
    ),
}
LEFT_WITHOUT = {
    "host network": (with_template("containers", "hostNetwork: true, containers"), "leaderlease.dev/host-network"),
    "windows": (with_template("containers", "os: {name: windows}, containers"), "Windows"),
    "own container": (with_template("name: app", "name: leaderlease"), "rename"),
    "empty label": (with_template("billing", "null"), "empty"),
    "misspelt label": (with_template(".dev", ".io"), "leaderlease.io/inject"),
    "annotation": (with_template("labels", "annotations"), "spec.template.metadata.annotations"),
    "label on the workload": (
        workload(metadata=f"labels: {{{LABEL}}}", spec=f"{{template: {BARE_TEMPLATE}}}"),
        "spec.template.metadata.labels",
    ),
    "label on the job template": (
        workload(
            kind="CronJob",
            spec=f"{{jobTemplate: {{metadata: {{labels: {{{LABEL}}}}}, spec: {{template: {BARE_TEMPLATE}}}}}}}",
        ),
        "spec.jobTemplate.spec.template.metadata.labels",
    ),
    "unknown kind": (workload(kind="Rollout", spec=f"{{template: {TEMPLATE}}}"), "webhook"),
    "custom job": (workload(kind="Job", version="a.sh/v1", spec=f"{{tasks: [{{template: {TEMPLATE}}}]}}"), "webhook"),
    "bare list": (f"- {{kind: Deployment, metadata: {{name: canary}}, spec: {{template: {TEMPLATE}}}}}\n", "List"),
    "fault in a typed list": (
        f"{{kind: PodList, items: [{{metadata: {{name: canary, labels: {{{LABEL}}}}}, spec: {{containers: [5]}}}}]}}\n",
        "containers[0]",
    ),
}


@pytest.mark.parametrize(("text", "what"), LEFT_WITHOUT.values(), ids=LEFT_WITHOUT)
def test_labelled_workload_that_would_get_no_sidecar_fails_the_command(run_inject: Cli, text: str, what: str) -> None:
    ran = run_inject(f"{POD}---\n{text}")
    refused(ran, 2, ("/canary", "line 12:", what))
    assert ran.out == ""


@pytest.mark.parametrize(("text", "what"), SKIPPED.values(), ids=SKIPPED)
def test_skipped_workload_is_reported_with_reason(run_inject: Cli, text: str, what: str) -> None:
    ran = run_inject(f"{POD}---\n{text}")
    assert ran.code == 0, ran.err
    assert ran.out.endswith(f"---\n{text}")
    (warning,) = [line for line in ran.err.splitlines() if "warning" in line]
    names(warning, "/canary", "line 12:", what)


def test_already_injected_pod_is_reported_and_left_unchanged(run_inject: Cli) -> None:
    out = injected(run_inject(POD))
    again = run_inject(out)
    assert (again.code, again.out) == (0, out)
    names(again.err, "Pod default/a", "already")


def test_lease_option_counts_as_a_label_for_a_workload_of_an_unknown_kind(run_inject: Cli) -> None:
    refused(run_inject(workload(kind="Rollout", spec=f"{{template: {BARE_TEMPLATE}}}"), "--lease", "a"), 2, "Rollout")


def test_pod_whose_wrapper_would_compete_with_its_sidecar_is_refused(run_inject: Cli) -> None:
    ran = run_inject(f"{POD}    command: [leaderlease, run, --lease, shop/billing, --, work]\n", "-n", "shop")
    refused(ran, 2, ("line 9:", "'app'", "leaderlease.dev/sidecar"))


def test_no_warning_is_printed_for_an_inject_label_on_a_service_or_in_a_selector(run_inject: Cli) -> None:
    others = [
        workload(kind="Service", metadata=f"labels: {{{LABEL}}}", spec=f"{{selector: {{{LABEL}}}}}"),
        workload(kind="PodDisruptionBudget", spec=f"{{selector: {{matchLabels: {{{LABEL}}}}}}}"),
        workload(spec=f"{{template: {BARE_TEMPLATE}}}"),
    ]
    injected(run_inject("---\n".join([*others, POD])))


@pytest.mark.parametrize("first", [POD, POD.rstrip(), f"---\n{POD}...\n", JSON_POD, JSON_POD * 2])
@pytest.mark.parametrize("second", [POD, f"{JSON_POD}\n{JSON_POD}\n"])
def test_several_files_become_one_yaml_stream(cli: Cli, tmp_path: Path, first: str, second: str) -> None:
    (tmp_path / "a").write_text(first)
    (tmp_path / "b").write_text(second)
    count = (first + second).count("Pod")
    out = injected(cli("inject", "-f", tmp_path / "a", "-f", tmp_path / "b", "--endpoints", "node:7400"), count)
    assert [one["kind"] for one in yaml.safe_load_all(out) if one] == ["Pod"] * count


def test_error_in_one_of_several_files_names_that_file(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "a").write_text("a: b\nc: [\n")
    (tmp_path / "b").write_text(POD)
    ran = cli("inject", "-f", tmp_path / "a", "-f", tmp_path / "b", "--endpoints", "node:7400")
    refused(ran, 2, f"{tmp_path / 'a'}, line")
    assert ran.out == ""
