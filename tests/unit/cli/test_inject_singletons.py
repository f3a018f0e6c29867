"""`leaderlease inject` injects or checks the pods with the label of a singleton, and gives their Services the role."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.controller.kube.specs import Selector
from support.commands import Cli, Ran
from support.refusals import names, refused

LABEL = "leaderlease.dev/singleton"
ROLE = "leaderlease.dev/role"
ENDPOINTS = ("--endpoints", "node:7400")
BOTH_MODES = pytest.mark.parametrize("mode", [ENDPOINTS, ()], ids=["injecting", "checking"])
LEASE = "apiVersion: leaderlease.dev/v1alpha1\nkind: LeaderLease\nmetadata: {name: cache}\n"
SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: cache}
spec:
  selector:
    app: cache  # the pods
"""
WORKLOAD = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  template:
    metadata:
      labels: {app: cache, leaderlease.dev/singleton: cache}
    spec:
      containers:
      - name: redis
        command: [redis-server]
"""
PLAIN = WORKLOAD.replace(f", {LABEL}: cache", "")
STATEFUL = WORKLOAD.replace("Deployment", "StatefulSet")
MARKED = WORKLOAD.replace("singleton", "inject").replace("[redis", "[/leaderlease/run, redis")
UNKNOWN = WORKLOAD.replace("apps/v1", "argoproj.io/v1alpha1").replace("Deployment", "Rollout")


def joined(*documents: str) -> str:
    return "---\n".join(documents)


def annotated(workload: str, annotations: str) -> str:
    return workload.replace("      labels:", f"      annotations: {{{annotations}}}\n      labels:")


def in_namespace(document: str, namespace: str) -> str:
    return document.replace("{name: cache}", f"{{name: cache, namespace: {namespace}}}")


def output(ran: Ran, kind: str) -> Any:
    assert ran.code == 0, ran.err
    return next(one for one in yaml.safe_load_all(ran.out) if one and one["kind"] == kind)


def has_role(ran: Ran) -> bool:
    return bool(output(ran, "Service")["spec"]["selector"].get(ROLE) == "leader")


@pytest.fixture
def run(cli: Cli, tmp_path: Path) -> Cli:
    """Like ``run_inject``, but without ``--endpoints``."""

    def inject(text: str, *options: str) -> Ran:
        (tmp_path / "in.yaml").write_text(text)
        return cli("inject", "-f", tmp_path / "in.yaml", *options)

    return inject


def test_lease_in_a_later_file_gives_a_trial_and_the_role(run_inject: Cli, tmp_path: Path) -> None:
    (tmp_path / "lease.yaml").write_text(LEASE)
    ran = run_inject(joined(SERVICE, WORKLOAD), "-f", tmp_path / "lease.yaml", "--lease", "other")
    template = output(ran, "Deployment")["spec"]["template"]
    assert template["metadata"]["labels"] == {"app": "cache", LABEL: "cache", "leaderlease.dev/inject": "cache"}
    assert "leaderlease.dev/trial-seconds" in template["metadata"]["annotations"]
    assert template["spec"]["containers"][0]["command"][0] == "/leaderlease/ld.so"
    assert f"{SERVICE}    {ROLE}: leader\n" in ran.out
    names(ran.err, "injected: Deployment default/cache", "changed: Service default/cache", ROLE)
    assert "warning" not in ran.err


@pytest.mark.parametrize("lease", ["", in_namespace(LEASE, "other"), LEASE.replace("leaderlease.dev", "example.com")])
def test_without_its_lease_a_singleton_behaves_as_with_the_marker(run: Cli, lease: str) -> None:
    ran = run(joined(lease, SERVICE, WORKLOAD, STATEFUL), *ENDPOINTS)
    marked = output(run(MARKED, *ENDPOINTS), "Deployment")
    assert output(ran, "Deployment")["spec"]["template"]["spec"] == marked["spec"]["template"]["spec"]
    assert not has_role(ran)
    assert ran.err.count("warning") == 1
    names(ran.err, "LeaderLease default/cache", "trial", ROLE)
    assert run(ran.out).out == ran.out


def test_marker_alone_leaves_its_service(run_inject: Cli) -> None:
    assert SERVICE in run_inject(joined(LEASE, SERVICE, MARKED)).out


def test_manifest_cannot_give_its_pods_the_operators_verdict(run_inject: Cli) -> None:
    ran = run_inject(joined(LEASE, annotated(WORKLOAD, "leaderlease.dev/standby: ready")))
    assert "leaderlease.dev/standby" not in output(ran, "Deployment")["spec"]["template"]["metadata"]["annotations"]


def test_job_started_by_hand_loses_its_period(run_inject: Cli) -> None:
    job = WORKLOAD.replace("Deployment", "Job").replace("apps", "batch")
    job = job.replace("{name: cache}", "{name: a, annotations: {cronjob.kubernetes.io/instantiate: manual}}")
    ran = run_inject(job + "        env: [{name: LEADERLEASE_ONCE_PER, value: 1h}]\n      restartPolicy: Never\n")
    variables = output(ran, "Job")["spec"]["template"]["spec"]["containers"][0]["env"]
    assert [one["value"] for one in variables if one["name"] == "LEADERLEASE_ONCE_PER"] == [""]
    assert "warning" not in ran.err


CLAIM = "        volumeMounts: [{name: data, mountPath: /d}]\n  volumeClaimTemplates: [{metadata: {name: data}}]\n"
MISTAKES = {
    "no command": (WORKLOAD.replace("command", "args"), 10, "leaderlease.dev/command"),
    "command is no list": (WORKLOAD.replace("[redis-server]", "redis-server"), 11, "command"),
    "two containers": (WORKLOAD + "      - {name: other}\n", 9, "default-container"),
    "claim": (STATEFUL + CLAIM, 13, "claim/data"),
    "malformed claim": (STATEFUL + CLAIM.replace("{name: data}", "{name: []}"), 13, "volumeClaimTemplates"),
    "empty": (WORKLOAD.replace("singleton: cache", "singleton: null"), 7, "''"),
    "false": (WORKLOAD.replace("singleton: cache", "singleton: 'false'"), 7, "'false'"),
    "two leases": (WORKLOAD.replace("app: cache", "leaderlease.dev/inject: other"), 7, "'other'"),
    "misplaced": (PLAIN.replace("{name: cache}", f"{{name: cache, labels: {{{LABEL}: cache}}}}"), 3, LABEL),
    "annotation": (annotated(PLAIN, f"{LABEL}: cache"), 7, "annotations"),
    "misspelt": (WORKLOAD.replace("singleton", "singletn"), 7, "singletn"),
    "misspelt at the start": (WORKLOAD.replace("singleton", "sxngleton"), 7, "sxngleton"),
    "windows": (WORKLOAD + "      os: {name: windows}\n", 7, "Linux"),
    "late marker": (
        WORKLOAD.replace("[redis-server]", "[a, /leaderlease/run]") + "      hostNetwork: true\n",
        10,
        "first",
    ),
    "shards": (joined(WORKLOAD, LEASE + "spec: {shards: 4}\n"), 7, "shards"),
    "misspelt in unknown kind": (UNKNOWN.replace("singleton", "singletn"), 0, "Rollout"),
}


@BOTH_MODES
@pytest.mark.parametrize(("text", "line", "what"), MISTAKES.values(), ids=MISTAKES)
def test_mistake_is_refused_with_line_and_name(
    run: Cli, mode: tuple[str, ...], text: str, line: int, what: str
) -> None:
    ran = run(text, *mode)
    refused(ran, 2, (f"line {line}:" if line else "line", "default/cache", what))
    assert ran.out == ""


@pytest.mark.parametrize(
    "text",
    [
        UNKNOWN,
        f"kind: Redis\nspec: {{podLabels: {{{LABEL}: cache}}}}\n",
        json.dumps([yaml.safe_load(WORKLOAD)]),
        json.dumps({"kind": "DeploymentList", "items": [yaml.safe_load(WORKLOAD.replace("command", "args"))]}),
    ],
)
def test_singleton_that_cannot_be_injected_is_never_printed(run_inject: Cli, text: str) -> None:
    ran = run_inject(text)
    refused(ran, 2, "line 1")
    assert ran.out == ""


def test_unknown_kind_passes_if_it_has_the_wrapper_or_is_left_to_the_webhook(run: Cli) -> None:
    copied = run(WORKLOAD, *ENDPOINTS).out.replace("Deployment", "Rollout")
    for text, mode in ((copied, ENDPOINTS), (UNKNOWN, ())):
        ran = run(text, *mode)
        assert (ran.code, ran.out) == (0, text)
        names(ran.err, "warning", "Rollout")


@pytest.mark.parametrize("workload", [WORKLOAD, MARKED], ids=["label", "marker"])
@pytest.mark.parametrize(
    ("probe", "field"),
    [
        ("readinessProbe: {httpGet: {pth: /, port: 80}}", "readinessProbe.httpGet.pth"),
        ("startupProbe: {tcpSocket: {port: 80}, period: 1}", "startupProbe.period"),
        ("lifecycle: {preStop: {httpGet: {port: 80, httpHeaders: [{name: a, text: b}]}}}", "httpHeaders.0.text"),
    ],
)
def test_unknown_field_of_a_replaced_probe_is_refused(run_inject: Cli, workload: str, probe: str, field: str) -> None:
    refused(run_inject(f"{workload}        {probe}\n"), 2, ("line 12", "'redis'", field))


def test_without_endpoints_only_the_service_changes(run: Cli) -> None:
    rest = joined(WORKLOAD + "        readinessProbe: {httpGet: {port: 80, newer: a}}\n", MARKED.replace("cache", "b"))
    assert run(joined(SERVICE, rest)).out == joined(f"{SERVICE}    {ROLE}: leader\n", rest)


@pytest.mark.parametrize(
    ("text", "options"),
    [
        *((text, ()) for text in ("", PLAIN, MARKED)),
        *((WORKLOAD, (flag, "Never")) for flag in ("--lease", "--tls-ca", "--image", "--pull-policy", "--audience")),
    ],
)
def test_forgotten_endpoints_are_a_usage_error(run: Cli, text: str, options: tuple[str, ...]) -> None:
    ran = run(text, *options)
    refused(ran, 2, ("--endpoints", *options[:1]))
    assert ran.out == ""


@BOTH_MODES
def test_option_labels_the_only_workload_and_a_second_run_changes_nothing(run: Cli, mode: tuple[str, ...]) -> None:
    ran = run(joined(LEASE, SERVICE, PLAIN.replace("name: cache", "name: web")), "--singleton", "cache", *mode)
    assert output(ran, "Deployment")["spec"]["template"]["metadata"]["labels"][LABEL] == "cache"
    assert has_role(ran)
    again = run(ran.out, "--singleton", "cache", *mode)
    assert (again.code, again.out) == (0, ran.out)
    assert "changed" not in again.err


def test_option_chooses_among_several_workloads_by_name(run: Cli) -> None:
    other = PLAIN.replace("cache", "web")
    assert run(joined(other, PLAIN), "--singleton", "cache").out == joined(other, WORKLOAD)
    refused(run(joined(other, PLAIN), "--singleton", "db"), 2, ("--singleton db", "default/web", "default/cache"))


def test_option_is_refused_if_it_cannot_have_its_effect(run: Cli) -> None:
    refused(run(SERVICE, "--singleton", "db"), 2, ("--singleton db", "Deployment"))
    refused(run(WORKLOAD, "--singleton", "db"), 2, ("line 7", "'db'", "'cache'"))
    refused(run(PLAIN, "--singleton", ""), 2, ("--singleton", "''"))
    refused(run(PLAIN, "--singleton", "a", "--singleton", "b"), 2, ("--singleton", "'a'", "'b'"))
    refused(run(run(MARKED, *ENDPOINTS).out, "--singleton", "db"), 2, ("--singleton", "original"))


KEPT = {
    "has the role": (SERVICE + f"    {ROLE}: follower\n", WORKLOAD),
    "external name": (SERVICE + "  type: ExternalName\n", WORKLOAD),
    "no selector": (SERVICE.replace("app: cache", "{}"), WORKLOAD),
    "other label": (SERVICE + "    tier: web\n", WORKLOAD),
    "other group": (SERVICE.replace("v1", "example.com/v1"), WORKLOAD),
    "other namespace": (in_namespace(SERVICE, "a"), in_namespace(WORKLOAD, "b")),
    "governing": (SERVICE + "  clusterIP: None\n", STATEFUL + "  serviceName: cache\n"),
    "accepted": (SERVICE, annotated(WORKLOAD, "leaderlease.dev/accept: 'claim/a, service/cache'")),
    "job": (SERVICE, WORKLOAD.replace("Deployment", "Job") + "      restartPolicy: Never\n"),
}


@pytest.mark.parametrize("documents", KEPT.values(), ids=KEPT)
def test_service_that_needs_no_role_is_left_silently(run: Cli, documents: tuple[str, str]) -> None:
    ran = run(joined(*documents))
    assert (ran.code, ran.out, ran.err) == (0, joined(*documents), "")


@BOTH_MODES
@pytest.mark.parametrize("other", [PLAIN, MARKED, UNKNOWN.replace(f", {LABEL}: cache", "")])
def test_service_that_also_selects_other_pods_is_left_with_a_warning(
    run: Cli, mode: tuple[str, ...], other: str
) -> None:
    ran = run(joined(SERVICE, LEASE, WORKLOAD, other.replace("name: cache", "name: web")), *mode)
    assert not has_role(ran)
    names(ran.err, "warning", "line 1", "Service default/cache", "default/web", "service/cache")


def test_job_and_test_pod_with_the_same_labels_do_not_count(run: Cli) -> None:
    job = PLAIN.replace("Deployment", "Job") + "      restartPolicy: Never\n"
    test = "kind: Pod\nmetadata: {labels: {app: cache}, annotations: {helm.sh/hook: test}}\nspec: {containers: [{}]}\n"
    assert has_role(run(joined(SERVICE, WORKLOAD, job, test)))


def test_object_without_a_namespace_is_in_that_of_the_option_or_of_the_helm_release(run: Cli) -> None:
    documents = (SERVICE, in_namespace(WORKLOAD, "shop"))
    of_helm = joined("", *(f"# Source: cache/templates/all.yaml\n{one}" for one in documents))
    assert has_role(run(joined(*documents), "-n", "shop"))
    assert has_role(run(of_helm))
    assert not has_role(run(of_helm, "-n", "default"))
    unknown = run(joined(*documents))
    assert not has_role(unknown)
    names(unknown.err, "warning", "--namespace shop")


@BOTH_MODES
@pytest.mark.parametrize("is_service_first", [True, False])
def test_selector_that_shares_an_anchor_changes_alone(run: Cli, mode: tuple[str, ...], is_service_first: bool) -> None:
    first, second = "&app {app: cache}", "*app"
    service = f"- {{kind: Service, spec: {{selector: {first if is_service_first else second}}}}}  # kept\n"
    workload = (
        f"- kind: Deployment\n  spec:\n    selector: {{matchLabels: {second if is_service_first else first}}}\n"
        "    template: {metadata: {labels: *app}, spec: {containers: [{name: a, command: [a]}]}}\n"
    )
    text = "kind: List\nitems:\n" + (service + workload if is_service_first else workload + service)
    ran = run(joined(text, LEASE), "--singleton", "cache", *mode)
    specs = {one["kind"]: one["spec"] for one in output(ran, "List")["items"]}
    assert specs["Service"]["selector"] == {"app": "cache", ROLE: "leader"}
    assert specs["Deployment"]["selector"] == {"matchLabels": {"app": "cache"}}
    assert ROLE not in specs["Deployment"]["template"]["metadata"]["labels"]
    assert "# kept" in ran.out


@pytest.mark.parametrize("own", ["cache", "app-{}"], ids=["same selector", "own selector"])
def test_each_workload_is_compared_with_few_selectors(run: Cli, monkeypatch: pytest.MonkeyPatch, own: str) -> None:
    compared: list[object] = []
    matches = Selector.matches
    monkeypatch.setattr(Selector, "matches", lambda self, labels: compared.append(labels) or matches(self, labels))
    pair = joined(SERVICE + "    team: a\n", WORKLOAD.replace("{app:", "{team: a, app:"))
    ran = run(joined(*(pair.replace("app: cache", f"app: {own.format(number)}") for number in range(20))))
    assert ran.out.count(ROLE) == 20
    assert len(compared) <= 2 * 20
