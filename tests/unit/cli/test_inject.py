"""`leaderlease inject` adds the sidecar to manifests."""

import json
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml

from leaderlease import __version__
from leaderlease.base.manifest.documents import load
from leaderlease.cli.operator import operator
from support.commands import Cli
from support.pods import flags, make
from support.refusals import names, refused

WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job")


def workload(kind: str) -> dict[str, Any]:
    """Return an object with a pod template."""
    template = make()
    del template["metadata"]["generateName"]
    spec: dict[str, Any] = {"template": template}
    if kind == "CronJob":
        spec = {"schedule": "@daily", "jobTemplate": {"spec": spec}}
    body = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "billing"}, "spec": spec}
    return {**body, **template, "kind": "Pod"} if kind == "Pod" else body


@pytest.mark.parametrize("kind", ["Pod", *WORKLOADS, "CronJob"])
def test_every_workload_kind_is_injected_idempotently(run_inject: Cli, kind: str) -> None:
    code, out, err = run_inject(yaml.safe_dump(workload(kind)))
    assert code == 0, err
    assert f"injected: {kind} default/" in err
    assert out.count("restartPolicy: Always") == 1
    assert run_inject(out)[1] == out


def test_default_image_of_command_and_operator_has_the_tag_of_this_release(run_inject: Cli) -> None:
    pod = yaml.safe_load(run_inject(yaml.safe_dump(workload("Pod"))).out)
    (option,) = (one for one in operator.params if one.name == "inject_image")
    assert pod["spec"]["initContainers"][0]["image"] == option.default == f"leaderlease/agent:{__version__}"


def test_inject_preserves_other_documents_and_date_like_strings(run_inject: Cli) -> None:
    other = "# who reads this\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndata: {at: 2030-01-01}\n"
    body = "kind: Pod\nmetadata:\n  labels: {leaderlease.dev/inject: b}\nspec:\n  containers:\n"
    body += "  - name: app\n    args: [2030-01-01, 12:30, 'on']\n"
    code, out, err = run_inject(f"{other}---\n{body}---\n{other}")
    assert code == 0, err
    first, middle, last = out.split("---\n")
    assert (first, last) == (other, other)
    assert load(middle, "the output")["spec"]["containers"][0]["args"] == ["2030-01-01", "12:30", "on"]


def test_inject_warns_if_pod_loses_guaranteed_qos_class(run_inject: Cli) -> None:
    body = workload("Pod")
    body["spec"]["containers"][0]["resources"] = {"limits": {"cpu": 1, "memory": "1Gi"}}
    code, _, err = run_inject(yaml.safe_dump(body))
    assert code == 0
    names(err, "Guaranteed", "leaderlease.dev/resources-requests-cpu")


def test_workloads_inside_a_list_object_are_injected(run_inject: Cli) -> None:
    """`kubectl get -o yaml` and kustomize produce List objects."""
    both = yaml.safe_dump({"kind": "List", "items": [workload("Deployment"), {"kind": "Service"}]})
    code, out, _ = run_inject(both)
    assert code == 0
    assert [bool(one.get("spec")) for one in yaml.safe_load(out)["items"]] == [True, False]
    assert "restartPolicy: Always" in out


def test_lease_option_adds_inject_label_to_unlabelled_workload(run_inject: Cli) -> None:
    body = workload("Deployment")
    del body["spec"]["template"]["metadata"]["labels"]
    names(run_inject(json.dumps(body)).err, "leaderlease.dev/inject")
    _, out, _ = run_inject(json.dumps(body), "--lease", "carts")
    template = yaml.safe_load(out)["spec"]["template"]
    assert template["metadata"]["labels"] == {"leaderlease.dev/inject": "carts"}
    assert flags(template)["--lease"] == ["carts"]


def test_inject_embeds_the_ca_file_only_if_it_is_valid_and_has_no_private_key(run_inject: Cli, tmp_path: Path) -> None:
    """The CA file may use any encoding that clients accept.

    Private keys are dropped, because the contents are stored in a publicly readable pod annotation.
    """
    authority = trustme.CA()
    pem = authority.cert_pem.bytes().decode()
    with_key = pem.encode() + authority.private_key_pem.bytes()
    text = yaml.safe_dump(workload("Deployment"))
    indented = "".join(f"    {line}\r\n" for line in pem.splitlines())
    for saved in (pem.encode(), with_key, indented.encode("utf-16"), f"\ufeff# Zürich\n{pem}".encode()):
        (tmp_path / "ca.crt").write_bytes(saved)
        code, out, err = run_inject(text, "--tls-ca", str(tmp_path / "ca.crt"))
        assert code == 0, err
        assert pem == yaml.safe_load(out)["spec"]["template"]["metadata"]["annotations"]["leaderlease.dev/ca"]
    for bad in (pem[:200] + pem[300:], pem[:200], "no certificate"):
        (tmp_path / "bad.crt").write_text(bad)
        ran = run_inject(text, "--tls-ca", str(tmp_path / "bad.crt"))
        refused(ran, 2, ("--tls-ca", "bad.crt"))
        assert ran.out == ""


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("a: [", "YAML"),
        ("a: " + "[\n" * 5_000, "YAML"),
        ("a: !!int x", "!!int"),
        ("kind: List\nitems: 5\n", "List"),
        ("kind: Pod\nmetadata: 2.5\n", ("Pod", "$.metadata`")),
        (
            "kind: Pod\nmetadata: {name: a, labels: [x]}\nspec: {containers: [{name: a}]}\n",
            ("Pod", "$.metadata.labels`"),
        ),
        (
            "kind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: a, ports: [80]}]}\n",
            ("Pod default/a", "$.spec.containers[0].ports[0]`"),
        ),
        ("kind: Deployment\nmetadata: {name: b}\nspec: {}\n", "spec.template.spec.containers"),
        (yaml.safe_dump({**workload("Job"), "spec": {"template": make(port="0")}}), "Job default/billing"),
    ],
)
def test_invalid_manifest_is_rejected_without_partial_output(
    run_inject: Cli, text: str, what: str | tuple[str, ...]
) -> None:
    """Partial output could be piped to kubectl and applied."""
    ran = run_inject(f"kind: ConfigMap\n---\n{text}")
    refused(ran, 2, what)
    assert ran.out == ""


@pytest.mark.parametrize(
    "pod",
    [
        "metadata: {labels: {leaderlease.dev/inject: b}, annotations: {note: }}\nspec: {containers: [{name: a}]}\n",
        "metadata: {labels: {leaderlease.dev/inject: b}}\nspec: {containers: [{name: a}]}\t# with a tab\n",
        '{\n\t"metadata": {"labels": {"leaderlease.dev/inject": "b"}},\n\t"spec": {"containers": [{"name": "a"}]}\n}\n',
    ],
)
def test_inject_accepts_empty_annotations_and_tabs_as_kubectl_does(run_inject: Cli, pod: str) -> None:
    text = pod.replace("{\n", '{\n"kind": "Pod",\n', 1) if pod.startswith("{") else f"kind: Pod\n{pod}"
    code, out, err = run_inject(text)
    assert code == 0, err
    assert yaml.safe_load(out.replace("\t", "  "))["spec"]["initContainers"]


def test_unquoted_number_in_annotation_is_reported_with_its_key(run_inject: Cli) -> None:
    refused(
        run_inject(
            "kind: Pod\nmetadata: {annotations: {leaderlease.dev/port: 5050}}\nspec: {containers: [{name: a}]}\n"
        ),
        2,
        ("leaderlease.dev/port", "5050", "quotes"),
    )


def test_manifest_with_the_annotation_gets_a_lease_endpoint_once(run_inject: Cli) -> None:
    body = workload("Deployment")
    body["spec"]["template"]["metadata"]["annotations"] = {"leaderlease.dev/lease-endpoint": "shop/old"}
    code, out, err = run_inject(yaml.safe_dump(body))
    assert (code, "warning" in err) == (0, False), err
    spec = yaml.safe_load(out)["spec"]["template"]["spec"]
    assert spec["initContainers"][0]["args"][0] == "lease-endpoint"
    assert {"name": "KUBERNETES_SERVICE_HOST", "value": "127.0.0.1"} in spec["containers"][0]["env"]
    assert run_inject(out)[1] == out


@pytest.mark.parametrize(
    ("is_on_pod", "told"),
    [
        (True, "has the annotation leaderlease.dev/lease-endpoint, but no label leaderlease.dev/inject"),
        (False, "put it into spec.template.metadata.annotations, and add the label leaderlease.dev/inject"),
    ],
    ids=["no label", "on the workload"],
)
def test_annotation_for_a_lease_endpoint_that_has_no_effect_gets_a_warning(
    run_inject: Cli, is_on_pod: bool, told: str
) -> None:
    body = workload("Deployment")
    template = body["spec"]["template"]
    (template if is_on_pod else body)["metadata"]["annotations"] = {"leaderlease.dev/lease-endpoint": "shop/old"}
    del template["metadata"]["labels"]
    code, _, err = run_inject(yaml.safe_dump(body))
    assert code == 0
    assert told in err


def test_write_gate_on_the_workload_instead_of_its_pod_is_refused(run_inject: Cli) -> None:
    body = workload("Deployment")
    body["spec"]["template"]["metadata"]["annotations"] = {"leaderlease.dev/lease-endpoint": "shop/old"}
    body["metadata"]["annotations"] = {"leaderlease.dev/gate-writes": "all"}
    refused(run_inject(yaml.safe_dump(body)), 2, ("gate-writes", "spec.template.metadata.annotations"))


@pytest.mark.parametrize("is_labelled", [True, False])
@pytest.mark.parametrize("is_on_pod", [True, False])
@pytest.mark.parametrize(
    ("key", "is_misspelt"),
    [
        ("leaderlease.io/lease-endpoint", True),
        ("leaderleases.dev/lease-endpoint", True),
        ("LeaderLease.dev/lease-endpoint", True),
        ("leaderlease/lease-endpoint", True),
        ("example.com/lease-endpoint", False),
        ("leaderlease.io/lease", False),
    ],
)
def test_annotation_for_a_lease_endpoint_under_a_misspelt_domain_is_named(
    run_inject: Cli, is_labelled: bool, is_on_pod: bool, key: str, is_misspelt: bool
) -> None:
    body = workload("Deployment")
    template = body["spec"]["template"]
    (template if is_on_pod else body)["metadata"]["annotations"] = {key: "shop/old"}
    if not is_labelled:
        del template["metadata"]["labels"]
    code, out, err = run_inject(yaml.safe_dump(body))
    assert (code, "initContainers" in out) == ((2, False) if is_labelled and is_misspelt else (0, is_labelled))
    assert (key in err, "leaderlease.dev/lease-endpoint" in err) == (is_misspelt, is_misspelt)


def test_cron_job_without_sidecar_is_injected_idempotently(run_inject: Cli) -> None:
    body = workload("CronJob")
    body["spec"]["jobTemplate"]["spec"]["template"] = make(sidecar="false")
    code, out, err = run_inject(yaml.safe_dump(body))
    assert (code, "LEADERLEASE_POD_DIR" in out, "initContainers" in out) == (0, True, False), err
    assert run_inject(out)[1] == out


def test_workload_that_declines_the_sidecar_instead_of_its_pod_is_refused(run_inject: Cli) -> None:
    body = workload("Deployment")
    body["metadata"]["annotations"] = {"leaderlease.dev/sidecar": "false"}
    refused(run_inject(yaml.safe_dump(body)), 2, ("leaderlease.dev/sidecar", "spec.template.metadata.annotations"))


@pytest.mark.parametrize("annotations", [{"sidecar": "true"}, {"sidecar": "false"}, {"lease-endpoint": "shop/old"}])
def test_annotation_on_both_the_workload_and_its_pod_passes(run_inject: Cli, annotations: dict[str, str]) -> None:
    body = workload("Deployment")
    for owner in (body, body["spec"]["template"]):
        owner["metadata"]["annotations"] = {f"leaderlease.dev/{key}": value for key, value in annotations.items()}
    code, _, err = run_inject(yaml.safe_dump(body))
    assert (code, "warning" in err) == (0, False), err
