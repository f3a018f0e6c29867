"""The review of a singleton's workload: the place of the label, claims, changes of the lease, and Jobs."""

from typing import Any

import pytest

from leaderlease.base.manifest.workloads import BadField
from leaderlease.controller.injection.singleton_workloads import (
    WITHOUT_PERIOD,
    check_change,
    check_workload,
    lease_of,
    may_overlap,
    pod_selector,
    template_of,
    variables_by_hand,
)
from leaderlease.controller.kube.resource import (
    ANNOTATION_ACCEPT,
    ANNOTATION_DEFAULT_CONTAINER,
    LABEL_INJECT,
    LABEL_SINGLETON,
)
from leaderlease.conventions.singleton import MARKER
from leaderlease.errors import ConfigError
from support.refusals import names, raises
from support.singleton_workloads import (
    APP,
    BY_HAND,
    CLAIM,
    LONG_RUNNING,
    MOUNTS,
    OTHER,
    WORKLOADS,
    Json,
    marked,
    pod_from,
    template,
    variables,
    workload,
)

LABEL = {LABEL_SINGLETON: "billing"}
PLAIN, LABELLED = template(None), template()
RECREATE = {"strategy": {"type": "Recreate"}}


@pytest.mark.parametrize(
    ("pod", "lease"),
    [
        (LABELLED, "billing"),
        (marked(), "billing"),
        (PLAIN, ""),
        (template(None, labels={LABEL_INJECT: "sidecar"}), ""),
        (template(None, command=[MARKER, "/billing"]), ""),
    ],
)
def test_only_the_label_or_the_marker_binds_a_program_to_a_lease(pod: Json, lease: str) -> None:
    assert lease_of(pod) == lease


@pytest.mark.parametrize("kind", WORKLOADS)
@pytest.mark.parametrize("spec", [None, {}, {"template": None, "jobTemplate": None}, {"template": {"metadata": None}}])
def test_workload_without_a_template_is_left_to_the_api_server(kind: str, spec: Any) -> None:
    body = {"metadata": {"labels": None, "annotations": BY_HAND}, "spec": spec}
    assert template_of(kind, body) == {"metadata": {}, "spec": {}}
    check_workload(kind, body)
    assert variables_by_hand(body) is None
    assert pod_selector(body) == ""


@pytest.mark.parametrize("part", ["labels", "annotations"])
@pytest.mark.parametrize("key", [LABEL_SINGLETON, "leaderlease.io/singleton", "Leader-Leases.dev/singletons"])
@pytest.mark.parametrize(
    ("kind", "owner"),
    [
        ("Deployment", ()),
        ("Deployment", ("spec", "template")),
        ("CronJob", ()),
        ("CronJob", ("spec", "jobTemplate")),
        ("CronJob", ("spec", "jobTemplate", "spec", "template")),
    ],
)
def test_label_counts_only_in_its_place_and_spelling(kind: str, owner: tuple[str, ...], key: str, part: str) -> None:
    found = body = workload(kind, template(None))
    for step in owner:
        found = found[step]
    found.setdefault("metadata", {})[part] = {key: "billing"}
    if owner[-1:] == ("template",) and (part, key) == ("labels", LABEL_SINGLETON):
        check_workload(kind, body)
        return
    with pytest.raises(BadField) as caught:
        check_workload(kind, body)
    assert caught.value.path == (*owner, "metadata", part, key)
    names(str(caught.value), key, "template.metadata.labels")


def test_label_may_also_be_on_the_workload_and_other_keys_are_ignored() -> None:
    check_workload("Deployment", workload("Deployment", LABELLED, metadata={"labels": LABEL}))
    check_workload("Deployment", workload("Deployment", marked(), metadata={"labels": {"example.com/singleton": ""}}))


def with_claims(pod: Json) -> Json:
    return workload("StatefulSet", pod, volumeClaimTemplates=[{"metadata": None}, CLAIM])


@pytest.mark.parametrize(
    "pod",
    [
        template(volumeMounts=MOUNTS),
        template(volumeDevices=[{"name": "data", "devicePath": "/dev/data"}]),
        template(volumeMounts=MOUNTS, annotations={ANNOTATION_ACCEPT: "claim/other, service/data"}),
    ],
)
def test_claim_of_each_pod_is_refused_if_the_program_uses_it(pod: Json) -> None:
    with pytest.raises(BadField) as caught:
        check_workload("StatefulSet", with_claims(pod))
    assert caught.value.path == ("spec", "volumeClaimTemplates", 1)
    names(str(caught.value), "claim/data", ANNOTATION_ACCEPT)


@pytest.mark.parametrize(
    "pod",
    [
        LABELLED,
        marked(volumeMounts=MOUNTS),
        template(volumeMounts=MOUNTS, annotations={ANNOTATION_ACCEPT: "service/web, claim/data"}),
        template(
            spec={"containers": [OTHER | {"volumeMounts": MOUNTS}, APP]},
            annotations={ANNOTATION_DEFAULT_CONTAINER: "app"},
        ),
        template(spec={"containers": []}),
        template(spec={"containers": None}),
    ],
    ids=["not mounted", "marker alone", "accepted", "another container", "no containers", "null"],
)
def test_other_claims_pass(pod: Json) -> None:
    check_workload("StatefulSet", with_claims(pod))


@pytest.mark.parametrize("kind", WORKLOADS)
@pytest.mark.parametrize(
    ("before", "after", "is_change"),
    [
        (PLAIN, LABELLED, True),
        (LABELLED, PLAIN, True),
        (LABELLED, template("other"), True),
        (marked("other"), LABELLED, True),
        (template(None, labels={LABEL_INJECT: "billing"}), LABELLED, True),
        (None, LABELLED, True),
        (None, PLAIN, True),
        (marked(), LABELLED, False),
        (LABELLED, marked(), False),
        (LABELLED, template(image="app:2"), False),
    ],
)
def test_only_another_lease_of_a_long_running_workload_may_overlap(
    kind: str, before: Json | None, after: Json, is_change: bool
) -> None:
    old = workload(kind, before) if before else None
    assert may_overlap(kind, workload(kind, after), old) == (is_change and kind in LONG_RUNNING)


@pytest.mark.parametrize(
    ("before", "after", "strategy", "is_exempt"),
    [(1, 1, RECREATE, True), (1, 1, {}, False), *((*pair, RECREATE, False) for pair in ((2, 2), (1, 2), (2, 1)))],
)
def test_recreate_that_keeps_one_replica_is_exempt(before: int, after: int, strategy: Json, is_exempt: bool) -> None:
    new = workload("Deployment", LABELLED, replicas=after, **strategy)
    assert may_overlap("Deployment", new, workload("Deployment", PLAIN, replicas=before)) != is_exempt
    assert may_overlap("Deployment", new, None)


def stored(kind: str, pod: Json = PLAIN, phase: str = "Running", **options: Any) -> Json:
    body = pod_from(kind, pod, **options)
    return {**body, "metadata": {**body["metadata"], "namespace": "shop", "uid": "1"}, "status": {"phase": phase}}


def labelled(kind: str, **spec: Any) -> Json:
    return workload(kind, LABELLED, metadata={"namespace": "shop"}, **spec)


@pytest.mark.parametrize(
    ("kind", "step"),
    [
        ("Deployment", "scale deployment/web --replicas=0"),
        ("StatefulSet", "scale statefulset/web --replicas=0"),
        ("DaemonSet", "delete daemonset/web"),
    ],
)
def test_change_is_refused_while_the_controller_may_create_pods(kind: str, step: str) -> None:
    with raises(ConfigError, f"kubectl -n shop {step}", "billing", "other"):
        check_change(kind, labelled(kind, replicas=0), workload(kind, template("other")), [])


@pytest.mark.parametrize("kind", LONG_RUNNING)
def test_former_pod_is_refused_and_named(kind: str) -> None:
    for old in (None,) if kind == "DaemonSet" else (None, workload(kind, template("other"), replicas=0)):
        with raises(ConfigError, "web-0", "billing", "other"):
            check_change(kind, labelled(kind), old, [stored(kind, template("other"))])


@pytest.mark.parametrize("kind", ["StatefulSet", "DaemonSet"])
def test_pod_that_the_workload_would_adopt_is_refused(kind: str) -> None:
    with raises(ConfigError, "web-0"):
        check_change(kind, labelled(kind), None, [stored(kind, is_orphan=True)])


@pytest.mark.parametrize("kind", LONG_RUNNING)
def test_pods_that_have_ended_or_have_the_lease_or_another_owner_do_not_count(kind: str) -> None:
    pods = [
        *(stored(kind, phase=phase) for phase in ("Succeeded", "Failed")),
        *(stored(kind, pod) for pod in (LABELLED, marked())),
        *(stored(kind, owner="webs", is_orphan=is_orphan) for is_orphan in (False, True)),
        stored("Job"),
        *([stored("StatefulSet", is_orphan=True)] if kind == "Deployment" else []),
    ]
    check_change(kind, labelled(kind), None, pods)


@pytest.mark.parametrize(
    ("kind", "spec", "told"),
    [
        ("Deployment", {"paused": True}, "spec.paused"),
        ("StatefulSet", {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, "partition"),
    ],
)
def test_change_is_refused_if_the_old_template_would_return(kind: str, spec: Json, told: str) -> None:
    old = workload(kind, PLAIN, replicas=0)
    check_change(kind, labelled(kind), old, [])
    check_change(kind, labelled(kind, **spec), None, [])
    with raises(ConfigError, told):
        check_change(kind, labelled(kind, **spec), old, [])


def test_selector_also_finds_pods_with_another_lease() -> None:
    labels = {"app": "web", **LABEL, LABEL_INJECT: "billing", "tier": ""}
    assert pod_selector(workload("Deployment", LABELLED, selector={"matchLabels": labels})) == "app=web,tier="


ENV = [{"name": "LEADERLEASE_ONCE_PER", "valueFrom": {}}, {"name": "MODE", "value": "all"}]


@pytest.mark.parametrize(
    ("pod", "index"),
    [
        (template(env=ENV), 0),
        (marked(env=ENV), 0),
        (
            template(
                spec={"containers": [OTHER, APP | {"env": ENV}]}, annotations={ANNOTATION_DEFAULT_CONTAINER: "app"}
            ),
            1,
        ),
    ],
)
def test_job_that_is_started_by_hand_loses_only_its_period(pod: Json, index: int) -> None:
    path, found = variables_by_hand(workload("Job", pod, metadata={"annotations": BY_HAND}))
    assert path == ("spec", "template", "spec", "containers", index, "env")
    assert variables({"env": found}) == {"MODE": "all", **WITHOUT_PERIOD}
    assert len(found) == 1 + len(WITHOUT_PERIOD)


def test_other_jobs_keep_their_variables() -> None:
    assert variables_by_hand(workload("Job", template(env=ENV))) is None
    for pod in (template(None, env=ENV), template(None, env=ENV, command=[MARKER, "/billing"])):
        assert variables_by_hand(workload("Job", pod, metadata={"annotations": BY_HAND})) is None
