"""Injection of a container whose command begins with the marker. ``tests/integration/run`` runs its probes."""

import copy
from typing import Any

import pytest

from leaderlease.base.manifest.workloads import BadField
from leaderlease.controller.injection.inject import inject, stand_by
from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.injection.singleton_probes import wrap_probes
from leaderlease.controller.injection.wrappers import check_wrappers
from leaderlease.controller.kube.pods import application_container, sidecar_state
from leaderlease.controller.kube.resource import LABEL_INJECT, LABEL_ROLE
from leaderlease.conventions.singleton import MARKER, PROBE, VARIABLE_VERDICT_FILE, WRAPPER, command
from support.pods import INJECTION, Pod, make
from support.refusals import names

PROGRAM = {"name": "app", "image": "app:1", "command": [MARKER, "/billing"]}
OTHER = {"name": "other", "image": "other:1"}
TCP = {"tcpSocket": {"port": 80}}


def marked(spec: Any = None, /, **fields: Any) -> Pod:
    return make("billing", {"containers": [PROGRAM | fields], **(spec or {})})


def program(spec: Any = None, /, **fields: Any) -> dict[str, Any]:
    return inject(marked(spec, **fields), INJECTION)["spec"]["containers"][0]


def test_only_the_first_word_changes() -> None:
    resources = {"limits": {"memory": "1Gi"}}
    app = program(command=[MARKER, "/billing", "$(PORT)"], args=["-v", "$$(X)"], resources=resources)
    assert app["command"] == [*command(WRAPPER), "/billing", "$(PORT)"]
    assert app["args"] == ["-v", "$$(X)"]
    assert app["resources"] == resources


@pytest.mark.parametrize("base", ["/var", ".", "~", "$DATA", "${DATA}", "$(DATA)", '"$DATA"', "'/my data'"])
def test_path_that_only_ends_like_the_marker_gets_a_sidecar(base: str) -> None:
    pod = inject(marked(command=["sh", "-c", f"/billing --state {base}{MARKER}"]), INJECTION)
    assert [one["name"] for one in pod["spec"]["initContainers"]] == ["leaderlease"]


def test_stored_pod_that_missed_the_webhook_is_not_refused_for_the_role_that_the_operator_gave_it() -> None:
    """The operator evicts such a pod only if injection accepts it."""
    pod = marked()
    pod["metadata"]["uid"] = "0b6f1c52"
    pod["metadata"]["labels"][LABEL_ROLE] = "follower"
    assert inject(pod, INJECTION)["spec"]["containers"][0]["command"] == [*command(WRAPPER), "/billing"]


def test_only_the_program_gets_the_token_and_the_wrapper() -> None:
    before = make("billing", {"initContainers": [OTHER | {"name": "setup"}], "containers": [OTHER, PROGRAM]})
    pod = inject(before, INJECTION)
    copier, setup = pod["spec"]["initContainers"]
    assert [setup, pod["spec"]["containers"][0]] == [OTHER | {"name": "setup"}, OTHER]
    assert [one["name"] for one in copier["volumeMounts"]] == ["leaderlease-wrapper"]
    assert application_container(pod) == "app"


def test_injection_leaves_its_input_alone_and_a_second_call_changes_nothing() -> None:
    before = marked(startupProbe=TCP, livenessProbe=TCP, lifecycle={"preStop": {"exec": {"command": ["stop"]}}})
    kept = copy.deepcopy(before)
    pod = inject(before, INJECTION)
    assert before == kept
    assert stand_by(inject(pod, INJECTION)) == pod
    assert read_parameters(pod).is_direct, "the rehearsal of an eviction reads the injected pod"


def test_pod_that_has_lost_its_volumes_is_not_wrapped_twice() -> None:
    pod = inject(marked(), INJECTION)
    pod["spec"]["volumes"] = []
    with pytest.raises(BadField, match=r"'app'.*injected pod"):
        inject(pod, INJECTION)


def test_copy_has_the_resources_of_the_program_without_its_devices() -> None:
    wanted = {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "1Gi"}}
    resources = {**wanted, "limits": wanted["limits"] | {"example.com/gpu": 1}, "claims": [{"name": "gpu"}]}
    assert inject(marked(resources=resources), INJECTION)["spec"]["initContainers"][0]["resources"] == wanted
    assert inject(marked(), INJECTION)["spec"]["initContainers"][0]["resources"] == {}


def test_annotations_and_defaults_choose_the_image_and_its_user() -> None:
    pod = make("billing", {"containers": [PROGRAM]}, image="mirror/agent:2", run_as_user="pod")
    defaults = {"image-pull-policy": "Always", "resources-limits-cpu": "1", "log-format": "json"}
    [copier] = inject(pod, INJECTION, read_parameters(pod, defaults))["spec"]["initContainers"]
    assert (copier["image"], copier["imagePullPolicy"]) == ("mirror/agent:2", "Always")
    assert "runAsUser" not in copier["securityContext"]


def test_host_network_needs_no_annotation_because_no_port_is_opened() -> None:
    assert sidecar_state(inject(marked({"hostNetwork": True}), INJECTION)) == "direct"


def test_program_may_be_another_wrapper() -> None:
    pod = marked(command=[MARKER, "leaderlease", "run", "--", "/billing"], envFrom=[])
    check_wrappers(pod, namespace="shop", endpoints=INJECTION.endpoints)
    assert sidecar_state(inject(pod, INJECTION)) == "direct"


@pytest.mark.parametrize("word", ["/opt/leaderlease/run", "/leaderlease/run.sh", "/leaderlease/running"])
def test_similar_path_gets_an_ordinary_sidecar(word: str) -> None:
    assert sidecar_state(inject(marked(command=[word]), INJECTION)) == "injected"


def test_kubelet_keeps_its_pace_and_the_timeout_grows() -> None:
    pace = {"periodSeconds": 7, "failureThreshold": 5, "initialDelaySeconds": 9, "terminationGracePeriodSeconds": 1}
    app = program(livenessProbe=TCP | pace | {"timeoutSeconds": 3}, startupProbe=TCP | {"timeoutSeconds": 4})
    assert "startupProbe" not in app
    assert {**app["livenessProbe"], "exec": None} == {**pace, "timeoutSeconds": 6, "exec": None}


def test_startup_probe_alone_does_not_keep_its_short_period() -> None:
    app = program(startupProbe=TCP | {"periodSeconds": 1, "failureThreshold": 300})
    assert app["livenessProbe"].keys() == {"exec", "timeoutSeconds"}


def test_only_a_job_goes_without_a_readiness_probe() -> None:
    assert program()["readinessProbe"]["exec"]["command"] == [*command(PROBE), "readiness"]
    assert "livenessProbe" not in program()
    assert "readinessProbe" not in program({"restartPolicy": "Never"})
    assert "readinessProbe" in program({"restartPolicy": "Never"}, startupProbe=TCP)


def test_readiness_has_time_for_the_startup_probe_and_its_own() -> None:
    app = program(readinessProbe=TCP | {"timeoutSeconds": 3}, startupProbe=TCP | {"timeoutSeconds": 4})
    assert app["readinessProbe"]["timeoutSeconds"] == 9


def test_grpc_probe_has_more_time_to_start_but_not_to_answer() -> None:
    probe = program(livenessProbe={"grpc": {"port": 80}})["livenessProbe"]
    words = probe["exec"]["command"]
    assert (probe["timeoutSeconds"], words[words.index("grpc") + 1]) == (6, "1")


def test_verdict_file_becomes_a_variable() -> None:
    app = dict(PROGRAM)
    wrap_probes(app, needs_readiness=True, verdict_file="/pod/standby")
    assert app["env"] == [{"name": VARIABLE_VERDICT_FILE, "value": "/pod/standby"}]


def test_kubelet_expands_variables_only_where_it_did_before() -> None:
    get = {"httpGet": {"port": 80, "path": "/$(A)"}}
    app = program(
        livenessProbe={"exec": {"command": ["check", "$(A)"]}}, readinessProbe=get, lifecycle={"preStop": get}
    )
    assert app["livenessProbe"]["exec"]["command"][-2:] == ["check", "$(A)"]
    assert "/$$(A)" in app["readinessProbe"]["exec"]["command"]
    assert "/$(A)" in app["lifecycle"]["preStop"]["exec"]["command"]


def test_sleep_hook_keeps_its_time() -> None:
    hook = program(lifecycle={"preStop": {"sleep": {"seconds": 5}}})["lifecycle"]["preStop"]
    assert hook.keys() == {"exec"}
    assert hook["exec"]["command"][-1].endswith("sleep(5)")


@pytest.mark.parametrize(("own", "value"), [([], "SIGQUIT"), (["SIGINT"], "SIGINT")])
def test_stop_signal_stays_and_becomes_a_variable_unless_the_container_has_that(own: list[str], value: str) -> None:
    name = "LEADERLEASE_STOP_SIGNAL"
    app = program(lifecycle={"stopSignal": "SIGQUIT"}, env=[{"name": name, "value": one} for one in own])
    assert app["lifecycle"]["stopSignal"] == "SIGQUIT"
    assert [one["value"] for one in app["env"] if one["name"] == name] == [value]


@pytest.mark.parametrize(
    ("pod", "words"),
    [
        (make("billing", {"containers": [PROGRAM, PROGRAM | OTHER]}), ("'other'", "'app'", "another lease")),
        (make("billing", {"initContainers": [PROGRAM | OTHER]}), ("'other'", "init container", "move")),
        (marked({"initContainers": [PROGRAM | OTHER]}), ("'other'", "init container", "move")),
        (make("a.b", {"containers": [PROGRAM]}), ("'app'", "a, b", "name one")),
        (make("a", {"containers": [PROGRAM]}, shards="b"), ("'app'", "a, b", "name one")),
        (make("", {"containers": [PROGRAM]}, lease="a"), ("'app'", "only in its label")),
        (marked(command=[MARKER]), ("'app'", "followed by the program")),
        (marked(command=[MARKER, "--"]), ("'app'", "followed by the program")),
        (marked(command=[MARKER], args=["--port", "80"]), ("'app'", "entry point")),
        (marked(command=[MARKER, "--once", "/billing"]), ("'app'", "variables")),
        (marked(command=["tini", "--", MARKER, "/billing"]), ("'app'", "first word")),
        (marked(command=["sh", "-c", f"exec {MARKER} /billing"]), ("'app'", "first word")),
        (marked(command=["sh", "-c", f'./setup;"{MARKER}" /billing']), ("'app'", "first word")),
        (marked(command=[f"{MARKER} /billing"]), ("'app'", "first word")),
        (marked(command=None, args=[MARKER, "/billing"]), ("'app'", "first word of command")),
        (marked(lifecycle={"postStart": {"exec": {"command": ["x"]}}}), ("'app'", "postStart", "remove")),
        (
            marked() | {"metadata": {"labels": {LABEL_INJECT: "a", LABEL_ROLE: "leader"}}},
            ("'app'", "only in the Service"),
        ),
        (make("a", {"containers": [PROGRAM]}, sidecar="true"), ("'app'", "remove", "leaderlease.dev/sidecar")),
        (make("a", {"containers": [PROGRAM]}, priority="1"), ("'app'", "remove", "LEADERLEASE_PRIORITY")),
        (marked(livenessProbe={"httpGet": {"port": "web"}}), ("'app'", "livenessProbe", "'web'", "none")),
        (marked(livenessProbe={"periodSeconds": 1}), ("'app'", "livenessProbe", "no action")),
        (marked(startupProbe=TCP | {"periodSeconds": "1"}), ("'app'", "startupProbe", "periodSeconds")),
        (marked(lifecycle={"preStop": {"sleep": {"seconds": "1"}}}), ("'app'", "preStop", "seconds")),
        (marked(readinessProbe="x"), ("'app'", "readinessProbe")),
        (marked(volumeMounts=[{"name": "x", "mountPath": "/leaderlease/x"}]), ("'app'", "/leaderlease/x")),
        (marked({"volumes": [{"name": "leaderlease-wrapper"}]}), ("'app'", "leaderlease-wrapper", "rename")),
    ],
)
def test_refusal_names_the_container_and_what_to_change(pod: Pod, words: tuple[str, ...]) -> None:
    with pytest.raises(BadField) as caught:
        inject(pod, INJECTION)
    names(str(caught.value), *words)


@pytest.mark.parametrize(
    ("fields", "word"),
    [
        ({"resources": {"limits": {"memory": "255Mi"}}}, "255Mi"),
        ({"resources": {"limits": {"memory": "256Mi"}}}, ""),
        ({"resources": {"limits": {"ephemeral-storage": "10Mi"}}}, "ephemeral-storage"),
        ({"securityContext": {"capabilities": {"add": ["SETUID"], "drop": ["ALL"]}}}, "KILL"),
        ({"securityContext": {"capabilities": {"add": ["CAP_SETUID"], "drop": ["kill"]}}}, "KILL"),
        ({"securityContext": {"capabilities": {"add": ["SETUID", "KILL"], "drop": ["ALL"]}}}, ""),
        ({"securityContext": {"capabilities": {"drop": ["ALL"]}}}, ""),
        ({"livenessProbe": {"grpc": {"port": 80}}}, ""),
        ({"command": [MARKER], "args": ["/billing"]}, ""),
    ],
    ids=str,
)
def test_warnings(fields: dict[str, Any], word: str) -> None:
    warnings = read_parameters(marked(**fields)).warnings
    assert [word in one and "'app'" in one for one in warnings] == ([True] if word else [])
