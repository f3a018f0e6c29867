"""The translation of a singleton's label, and what injection adds to a pod with that label."""

import copy
from typing import Any

import pytest

from leaderlease.base.manifest.workloads import BadField
from leaderlease.controller.injection.inject import Injection, inject
from leaderlease.controller.injection.singleton import trial_s
from leaderlease.controller.injection.singleton_label import has_label, is_wrapped, translate
from leaderlease.controller.kube.resource import (
    ANNOTATION_ACCEPT,
    ANNOTATION_COMMAND,
    ANNOTATION_DEFAULT_CONTAINER,
    ANNOTATION_STANDBY,
    ANNOTATION_TRIAL,
    FILE_STANDBY,
    LABEL_INJECT,
    LABEL_SINGLETON,
    SIDECAR,
    VOLUME_IDENTITY,
)
from leaderlease.conventions.singleton import MARKER, WRAPPER, command
from support.pods import INJECTION, make
from support.refusals import names, raises
from support.singleton_workloads import APP, OTHER, Json, marked, template, variables

PROXY = {"name": "istio-proxy", "image": "proxy", "command": ["/proxy"]}
NEVER = {"restartPolicy": "Never"}
LABEL = ("metadata", "labels", LABEL_SINGLETON)
CONTAINERS = ("spec", "containers")
FIRST = (*CONTAINERS, 0)


def commands(pod: Json) -> list[Any]:
    return [one.get("command") for one in translate(pod)["spec"]["containers"]]


def annotated(text: str | None, **app: Any) -> Json:
    return template(annotations={ANNOTATION_COMMAND: text}, **{"command": None, **app})


def several(*containers: Json, default: str = "") -> Json:
    return template(spec={"containers": list(containers)}, annotations={ANNOTATION_DEFAULT_CONTAINER: default})


def test_label_becomes_the_injection_label_and_the_marker_in_a_copy() -> None:
    pod = template(args=["-v"])
    original = copy.deepcopy(pod)
    assert translate(pod) == template(labels={LABEL_INJECT: "billing"}, command=[MARKER, "/billing"], args=["-v"])
    assert pod == original


@pytest.mark.parametrize(
    "pod", [{}, {"metadata": None}, {"metadata": {"labels": None}, "spec": None}, template(None), marked()]
)
def test_pod_without_the_label_is_left_alone(pod: Json) -> None:
    assert not has_label(pod)
    assert not is_wrapped(pod)
    assert translate(pod) is pod


@pytest.mark.parametrize("pod", [template(), template(spec=NEVER), annotated("/billing")])
def test_second_translation_changes_nothing(pod: Json) -> None:
    translated = translate(pod)
    assert translate(translated) == translated
    assert not is_wrapped(translated)
    wrapped = inject(translated, INJECTION)
    assert is_wrapped(wrapped)
    assert translate(wrapped) is wrapped


def test_command_of_the_wrapper_without_its_volumes_is_refused() -> None:
    pod = template(command=[*command(WRAPPER), "/billing"])
    assert not is_wrapped(pod)
    with raises(BadField, "'app'", MARKER):
        inject(translate(pod), INJECTION)


@pytest.mark.parametrize(
    ("pod", "words"),
    [
        (annotated("/app serve 'a b'\n"), ["/app", "serve", "a b"]),
        (annotated(' ["/app", "a b"]'), ["/app", "a b"]),
        (annotated("/app", command=[]), ["/app"]),
        (annotated("/app", command=["/own"]), ["/own"]),
        (annotated(f"{MARKER} /app"), ["/app"]),
        (annotated("[]", args=["/app"]), []),
    ],
)
def test_annotation_stands_in_for_a_missing_command(pod: Json, words: list[str]) -> None:
    assert commands(pod) == [[MARKER, *words]]


@pytest.mark.parametrize(
    ("pod", "index"),
    [
        (several(APP, OTHER, default="other"), 1),
        (several(APP, OTHER | {"command": [MARKER, "/other"]}, default="app"), 1),
        (several(PROXY, APP), 1),
        (several(PROXY, APP, default="istio-proxy"), 1),
        (several(PROXY), 0),
    ],
    ids=["default", "marker", "proxy", "proxy is the default", "only a proxy"],
)
def test_only_the_program_gets_the_marker(pod: Json, index: int) -> None:
    assert [number for number, words in enumerate(commands(pod)) if words[0] == MARKER] == [index]


def _injected_without_wrapper(*words: str) -> Json:
    pod = inject(make("billing", sidecar="false"), INJECTION)
    pod["spec"]["containers"][0]["command"] = list(words)
    pod["metadata"]["labels"][LABEL_SINGLETON] = "billing"
    return pod


def _annotation(name: str) -> tuple[str, ...]:
    return ("metadata", "annotations", name)


@pytest.mark.parametrize(
    ("pod", "path", "told"),
    [
        *((template(name), LABEL, repr(name)) for name in ("", "true", "false", "a.b", "Billing")),
        *((template(labels={LABEL_INJECT: name}), (*LABEL[:2], LABEL_INJECT), repr(name)) for name in ("a", "false")),
        *(
            (template(annotations={ANNOTATION_ACCEPT: f"claim/a,{entry}"}), _annotation(ANNOTATION_ACCEPT), repr(entry))
            for entry in ("data", "claim/", "volume/data", "service/a/b")
        ),
        (template(spec={"os": {"name": "windows"}}), LABEL, "Linux"),
        (template(spec={"nodeSelector": {"kubernetes.io/os": "windows"}}), LABEL, "Linux"),
        (template(spec={"initContainers": [{"name": SIDECAR}]}), LABEL, SIDECAR),
        (_injected_without_wrapper("/billing"), LABEL, LABEL_SINGLETON),
        (_injected_without_wrapper(MARKER, "/billing"), LABEL, LABEL_SINGLETON),
        (several(APP, OTHER), CONTAINERS, ANNOTATION_DEFAULT_CONTAINER),
        (several(APP, OTHER, default="typo"), CONTAINERS, "other"),
        (several(APP, OTHER, PROXY, default="istio-proxy"), CONTAINERS, "other"),
        (several(PROXY, PROXY | {"name": "daprd"}), CONTAINERS, "daprd"),
        (template(command=["sh", "-c", f"{MARKER} /billing"]), FIRST, MARKER),
        (template(spec={"initContainers": [OTHER | {"command": [MARKER]}]}), ("spec", "initContainers", 0), MARKER),
        *((annotated(text), FIRST, ANNOTATION_COMMAND) for text in (None, "", " \n", "[]")),
        (annotated("", args=["serve"]), FIRST, "app:1"),
        *((annotated(text), _annotation(ANNOTATION_COMMAND), ANNOTATION_COMMAND) for text in ("'a", "[a]", "[1]")),
        *(
            (template(env=[{"name": name, "value": "x"}]), FIRST, name)
            for name in ("LEADERLEASE_LEASE", "LEADERLEASE_IDENTITY")
        ),
        ({"metadata": template()["metadata"]}, CONTAINERS, "containers"),
        *(
            ({**template(), "spec": spec}, CONTAINERS, "containers")
            for spec in (None, {}, {"containers": None}, {"containers": []})
        ),
        (template(spec={"containers": [{}]}), FIRST, ANNOTATION_COMMAND),
    ],
)
def test_pod_that_cannot_be_a_singleton_is_refused_at_the_field(pod: Json, path: tuple[Any, ...], told: str) -> None:
    with pytest.raises(BadField) as caught:
        translate(pod)
    assert caught.value.path == path
    names(str(caught.value), told)


@pytest.mark.parametrize("text", ['""', '[""]', "--verbose", MARKER])
def test_annotation_without_a_program_is_refused_by_injection(text: str) -> None:
    with raises(BadField, "'app'"):
        inject(translate(annotated(text)), INJECTION)


def test_malformed_command_is_not_shown() -> None:
    with pytest.raises(BadField) as caught:
        translate(annotated("/app --password 'hunter2"))
    assert "hunter2" not in str(caught.value)


def test_null_fields_count_as_empty() -> None:
    pod = template(env=None, args=None, volumeMounts=None, spec={"initContainers": None, "volumes": None})
    pod["metadata"]["annotations"] = None
    assert is_wrapped(inject(translate(pod), INJECTION))


@pytest.mark.parametrize("name", [ANNOTATION_COMMAND, ANNOTATION_ACCEPT])
def test_annotation_of_the_label_is_refused_without_it(name: str) -> None:
    pod = marked()
    pod["metadata"]["annotations"] = {name: "claim/data"}
    with raises(BadField, name, LABEL_SINGLETON):
        inject(pod, INJECTION)


@pytest.mark.parametrize(
    ("policy", "own", "wanted"),
    [
        ("Always", {}, {}),
        ("Never", {}, {"LEADERLEASE_ONCE": "true"}),
        ("OnFailure", {"LEADERLEASE_LEASE": "a"}, {"LEADERLEASE_LEASE": "a", "LEADERLEASE_ONCE": "true"}),
        ("Never", {"LEADERLEASE_ONCE": "false"}, {"LEADERLEASE_ONCE": "false"}),
    ],
)
def test_only_a_job_runs_once(policy: str, own: dict[str, str], wanted: dict[str, str]) -> None:
    pod = template(spec={"restartPolicy": policy}, env=[{"name": name, "value": value} for name, value in own.items()])
    assert variables(translate(pod)["spec"]["containers"][0]) == wanted


@pytest.mark.parametrize(
    ("probes", "seconds"),
    [
        ({}, 60),
        ({"readinessProbe": {"initialDelaySeconds": 20}}, 80),
        ({"livenessProbe": {"initialDelaySeconds": 20}}, 80),
        ({"startupProbe": {"tcpSocket": {"port": 80}}}, 90),
        ({"startupProbe": {"failureThreshold": 30, "periodSeconds": 2, "initialDelaySeconds": 5}}, 125),
        ({"startupProbe": {"initialDelaySeconds": 5}, "readinessProbe": {"initialDelaySeconds": 7}}, 97),
        ({"readinessProbe": {"periodSeconds": 100}}, 200),
        ({"readinessProbe": {"periodSeconds": 20, "successThreshold": 3}}, 120),
        ({"startupProbe": {"periodSeconds": 0, "failureThreshold": -1, "initialDelaySeconds": "5"}}, 90),
        ({"startupProbe": None, "readinessProbe": None}, 60),
    ],
)
def test_trial_lasts_as_long_as_the_slowest_container_may_need(probes: Json, seconds: int) -> None:
    assert trial_s({"containers": [APP | probes]}) == trial_s({"containers": [APP, OTHER | probes]}) == seconds


def files(pod: Json) -> dict[str, str]:
    [volume] = [one for one in pod["spec"]["volumes"] if one["name"] == VOLUME_IDENTITY]
    items = volume["projected"]["sources"][-1]["downwardAPI"]["items"]
    return {one["path"]: one["fieldRef"]["fieldPath"] for one in items}


def test_standby_gets_the_time_of_its_trial_and_the_file_for_a_verdict_but_not_the_verdict() -> None:
    own = {ANNOTATION_STANDBY: "ready", ANNOTATION_TRIAL: "1"}
    probe = {"tcpSocket": {"port": 80}, "failureThreshold": 10, "periodSeconds": 3}
    pod = inject(translate(template(annotations=own, startupProbe=probe)), INJECTION)
    assert ANNOTATION_STANDBY not in pod["metadata"]["annotations"]
    assert pod["metadata"]["annotations"][ANNOTATION_TRIAL] == "90"
    assert files(pod)[FILE_STANDBY] == f"metadata.annotations['{ANNOTATION_STANDBY}']"


@pytest.mark.parametrize(
    ("pod", "injection"),
    [
        (template(spec=NEVER), INJECTION),
        (marked(), INJECTION),
        (template(), Injection(image="agent:1", endpoints=INJECTION.endpoints, has_operator=False)),
    ],
    ids=["Job", "marker alone", "no operator"],
)
def test_other_pods_wait_for_no_verdict(pod: Json, injection: Injection) -> None:
    wrapped = inject(translate(pod), injection)
    assert ANNOTATION_TRIAL not in wrapped["metadata"]["annotations"]
    assert FILE_STANDBY not in files(wrapped)
