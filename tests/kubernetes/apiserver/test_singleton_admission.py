"""The label of a singleton at a real API server and operator, with the webhooks and the policy of the chart."""

import base64
import itertools
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from apiserver.test_inject import WEBHOOKS, Injector
from leaderlease.controller.injection.singleton_label import is_wrapped
from leaderlease.controller.kube.resource import (
    ANNOTATION_ACCEPT,
    ANNOTATION_COMMAND,
    ANNOTATION_DEFAULT_CONTAINER,
    ANNOTATION_TRIAL,
    LABEL_INJECT,
    LABEL_OPERATOR,
    LABEL_ROLE,
    LABEL_SINGLETON,
)
from leaderlease.conventions.singleton import MARKER
from support.apiserver import ApiError, ApiServer
from support.helm import Helm, helm, pick  # noqa: F401
from support.mirror import GROUP, QUORUM, World, start
from support.operators import Replica
from support.processes import Quorum
from support.program import free_ports
from support.refusals import names, refused
from support.seals import ADMISSION, MERGE, PLURALS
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
from support.tables import first_in_ci
from support.waiting import until

pytestmark = pytest.mark.timeout(300)
slow = pytest.mark.slow
POLICY = "singletons.leaderlease.dev"
OF_PODS, OF_WORKLOADS = "singleton.leaderlease.dev", "workloads.leaderlease.dev"
PERIOD = [{"name": "LEADERLEASE_ONCE_PER", "value": "0 * * * *"}, {"name": "LEADERLEASE_TIMEZONE", "value": "UTC"}]
_numbers = itertools.count()


class Space:
    """Writes the objects of one namespace."""

    def __init__(self, api: ApiServer, name: str) -> None:
        self.api, self.name = api, name

    def collection(self, body: Json) -> str:
        root = "/api" if body["kind"] == "Pod" else "/apis"
        return f"{root}/{body['apiVersion']}/namespaces/{self.name}/{body['kind'].lower()}s"

    def path(self, body: Json) -> str:
        return f"{self.collection(body)}/{body['metadata']['name']}"

    def create(self, body: Json) -> Any:
        return self.api.request("POST", self.collection(body), body)

    def rehearse(self, body: Json) -> Any:
        return self.api.request("POST", f"{self.collection(body)}?dryRun=All", body)

    def apply(self, body: Json) -> Any:
        return self.api.apply(body, self.collection(body))

    def merge(self, body: Json, patch: Json, subresource: str = "") -> Any:
        return self.api.request("PATCH", self.path(body) + subresource, patch, content=MERGE)

    def terminate(self, pod: Json) -> None:
        """Create a pod and delete it. It stays, because no kubelet confirms its end."""
        self.create({**pod, "spec": {**pod["spec"], "nodeName": "node-1"}})
        assert self.api.request("DELETE", self.path(pod))["metadata"]["deletionTimestamp"]

    def remove(self, body: Json) -> None:
        self.api.request("DELETE", f"{self.path(body)}?gracePeriodSeconds=0")


@contextmanager
def refusal(code: int, *what: str) -> Iterator[None]:
    with pytest.raises(ApiError) as caught:
        yield
    refused(caught.value, code, what)


class Hooks:
    """The webhook configuration of the chart. Only its ``clientConfig`` differs."""

    def __init__(self, api: ApiServer, objects: list[Json], injector: Injector, name: str = "singletons") -> None:
        self._api, self._injector, self._name = api, injector, name
        self._chart = pick(objects, "MutatingWebhookConfiguration")
        self._state: object = None

    def call(self, port: int = 0, *, only: str = "") -> None:
        """Let the entries call a port, by default that of the operator."""
        port = port or self._injector.port
        if self._state == (port, only):
            return
        bundle = base64.b64encode(self._injector.authority.cert_pem.bytes()).decode()

        def entry(one: Json) -> Json:
            url = f"https://127.0.0.1:{port}{one['clientConfig']['service']['path']}"
            return {**one, "clientConfig": {"url": url, "caBundle": bundle}}

        # This entry fails for one ConfigMap, with a message that shows which version the API server has loaded.
        version = f"version-{next(_numbers)}.{self._name}.example.com"
        probe = {
            **entry(self._chart["webhooks"][0]),
            "name": version,
            "objectSelector": {"matchLabels": {"probe": self._name}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"]}],
            "matchConditions": [{"name": "fails", "expression": f"object['{version}'] == 1"}],
            "failurePolicy": "Fail",
        }
        entries = [entry(one) for one in self._chart["webhooks"] if only in ("", one["name"])]
        self._api.apply({**self._chart, "metadata": {"name": self._name}, "webhooks": [*entries, probe]}, WEBHOOKS)
        until("the API server has loaded the webhooks", lambda: version in self._probe())
        self._state = (port, only)

    def remove(self) -> None:
        if self._state is not None:
            self._api.request("DELETE", f"{WEBHOOKS}/{self._name}")
            until("the API server has dropped the webhooks", lambda: not self._probe())
            self._state = None

    def _probe(self) -> str:
        body = {"metadata": {"name": "probe", "labels": {"probe": self._name}}}
        try:
            self._api.request("POST", "/api/v1/namespaces/default/configmaps?dryRun=All", body)
        except ApiError as error:
            return error.message
        return ""


@contextmanager
def installed(
    api: ApiServer, chart: list[Json], home: Path, *options: str, name: str = "singletons"
) -> Iterator[Hooks]:
    """Run an operator, and yield its webhook configuration, which is not registered yet."""
    injector = Injector(api, home)
    injector.issue()
    running: list[Replica] = []
    made = Hooks(api, chart, injector, name)
    try:
        start(api, running, home, *injector.options(), "--lease-quorum", QUORUM, *options)
        yield made
    finally:
        made.remove()
        for replica in running:
            replica.stop()


@pytest.fixture(scope="module")
def chart(helm: Helm) -> list[Json]:  # noqa: F811
    return helm.objects("defaults")


@pytest.fixture(scope="module")
def hooks(
    api: ApiServer, quorum: Quorum, chart: list[Json], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Hooks]:
    with installed(api, chart, tmp_path_factory.mktemp("singletons")) as made:
        yield made


@pytest.fixture
def space(api: ApiServer, hooks: Hooks, namespace: str) -> Space:
    """A namespace whose objects the operator reviews."""
    hooks.call()
    return Space(api, namespace)


@pytest.fixture(scope="module")
def closed_port() -> int:
    """The port of an operator that is down."""
    return free_ports(1)[0]


def program(body: Json) -> Json:
    return body["spec"].get("template", body)["spec"]["containers"][0]


# --- pods, and the templates of workloads ----------------------------------------------------------------------


def test_labelled_pod_is_wrapped_also_in_kube_system(api: ApiServer, space: Space) -> None:
    for one in (space, Space(api, "kube-system")):
        pod = one.rehearse(workload("Pod", template()))
        assert is_wrapped(pod)
        assert program(pod)["command"][-1] == "/billing"
        assert pod["metadata"]["labels"][LABEL_INJECT] == "billing"
        assert pod["metadata"]["annotations"][ANNOTATION_TRIAL] == "60"


@slow
def test_pod_with_both_labels_and_the_marker_is_wrapped_once_also_by_the_entry_of_the_release_before(
    space: Space, hooks: Hooks
) -> None:
    both = workload("Pod", template(labels={LABEL_INJECT: "billing"}, command=[MARKER, "/billing"]))
    wanted = space.rehearse(workload("Pod", template()))["spec"]
    assert space.rehearse(both)["spec"] == wanted
    hooks.call(only="inject.leaderlease.dev")
    assert space.rehearse(both)["spec"] == wanted


@pytest.mark.parametrize("kind", first_in_ci(WORKLOADS))
def test_valid_workload_is_stored_as_it_was_written(space: Space, kind: str) -> None:
    stored = space.apply(workload(kind, template()))
    assert MARKER not in json.dumps(stored)
    assert LABEL_INJECT not in json.dumps(stored)


MISTAKES = {
    "no command": (template(command=None), ("'app'", ANNOTATION_COMMAND)),
    "two containers": (template(spec={"containers": [APP, OTHER]}), (ANNOTATION_DEFAULT_CONTAINER, "other")),
    "postStart": (template(lifecycle={"postStart": {"exec": {"command": ["true"]}}}), ("'app'", "postStart")),
    "role": (template(labels={LABEL_ROLE: "leader"}), (LABEL_ROLE,)),
    "true": (template("true"), (LABEL_SINGLETON, "'true'")),
    "empty label": (template(""), (LABEL_SINGLETON, "''")),
    "injection is off": (template(labels={LABEL_INJECT: "false"}), (LABEL_INJECT, "'false'")),
    "unknown quorum": (template(annotations={"leaderlease.dev/quorum": "none"}), ("'none'",)),
    "option of a sidecar": (template(annotations={"leaderlease.dev/priority": "1"}), ("leaderlease.dev/priority",)),
    "Windows": (template(spec={"os": {"name": "windows"}}), ("Linux",)),
    "no containers": (template(spec={"containers": []}), ("containers",)),
    "blank command": (template(command=None, annotations={ANNOTATION_COMMAND: " "}), (ANNOTATION_COMMAND,)),
    "empty list": (template(command=None, annotations={ANNOTATION_COMMAND: "[]"}), (ANNOTATION_COMMAND,)),
}


@pytest.mark.parametrize("kind", first_in_ci((*WORKLOADS, "Pod")))
def test_mistake_in_the_template_is_refused_in_the_name_of_the_object(space: Space, kind: str) -> None:
    for pod, told in MISTAKES.values():
        with refusal(422, f"{kind} {space.name}/web", *told):
            space.apply(workload(kind, pod))


def test_claim_of_each_pod_is_refused_unless_it_is_accepted(space: Space) -> None:
    with refusal(422, f"StatefulSet {space.name}/web", "claim/data", ANNOTATION_ACCEPT):
        space.apply(workload("StatefulSet", template(volumeMounts=MOUNTS), volumeClaimTemplates=[CLAIM]))
    accepted = template(volumeMounts=MOUNTS, annotations={ANNOTATION_ACCEPT: "claim/data"})
    space.apply(workload("StatefulSet", accepted, volumeClaimTemplates=[CLAIM]))


@pytest.mark.parametrize("kind", first_in_ci(WORKLOADS))
def test_misplaced_or_misspelt_label_is_refused(space: Space, kind: str) -> None:
    label, misspelt = {LABEL_SINGLETON: "billing"}, {"leader-lease.io/singletons": "billing"}
    for key, body in (
        (LABEL_SINGLETON, workload(kind, template(None), metadata={"labels": label})),
        (LABEL_SINGLETON, workload(kind, template(None, annotations=label))),
        (*misspelt, workload(kind, template(None, labels=misspelt))),
    ):
        with refusal(422, f"{kind} {space.name}/web", key):
            space.apply(body)


@slow
def test_label_that_is_added_to_the_metadata_of_a_workload_is_refused(space: Space) -> None:
    plain = space.apply(workload("Deployment", template(None)))
    with refusal(422, "spec.template.metadata.labels"):
        space.merge(plain, {"metadata": {"labels": {LABEL_SINGLETON: "billing"}}})


@slow
def test_label_is_found_among_very_many(space: Space) -> None:
    with refusal(422, ANNOTATION_COMMAND):
        space.create(workload("Deployment", template(labels=many(5_000), command=None)))


def test_lease_with_keys_is_refused_except_for_a_job(space: Space, world: World) -> None:
    def is_refused() -> bool:
        try:
            space.rehearse(workload("Deployment", template()))
        except ApiError as error:
            refused(error, 422, ("'billing'", "keys"))
            return True
        return False

    world.apply(keys=True)
    until("the operator knows the LeaderLease", is_refused)
    space.rehearse(workload("CronJob", template()))


@slow
@pytest.mark.parametrize("kind", [*WORKLOADS, "Pod"])
def test_malformed_object_is_refused_as_invalid(space: Space, kind: str) -> None:
    bodies = [
        workload(kind, template(spec={"containers": containers}), volumeClaimTemplates=[{}], metadata=metadata)
        for containers in (None, [], [{}], [{}, {}], [{"command": [""], "env": [{}], "volumeMounts": [{}]}])
        for metadata in ({}, {"annotations": BY_HAND})
    ]
    if kind in LONG_RUNNING:
        bodies += [workload(kind, template(), selector=one) for one in (None, {}, {"matchLabels": {"a b": "(,"}})]
    for body in bodies:
        with refusal(422):
            space.create(body)


# --- changes of the lease --------------------------------------------------------------------------------------

CHANGES = {"add": (None, "billing"), "remove": ("billing", None), "rename": ("billing", "other")}


@pytest.mark.parametrize("kind", first_in_ci(LONG_RUNNING))
@pytest.mark.parametrize("change", CHANGES)
def test_lease_of_a_running_workload_cannot_change(space: Space, kind: str, change: str) -> None:
    before, after = CHANGES[change]
    space.apply(workload(kind, template(before)))
    step = f"{'delete' if kind == 'DaemonSet' else 'scale'} {kind.lower()}/web"
    with refusal(422, f"{kind} {space.name}/web", f"kubectl -n {space.name} {step}", *filter(None, (before, after))):
        space.apply(workload(kind, template(after)))


@pytest.mark.parametrize(("kind", "change"), first_in_ci(itertools.product(LONG_RUNNING[:2], CHANGES)))
def test_lease_changes_at_0_replicas_once_the_last_pod_is_gone(space: Space, kind: str, change: str) -> None:
    before, after = CHANGES[change]
    space.apply(workload(kind, template(before), replicas=0))
    space.terminate(pod := pod_from(kind, template(before)))
    with refusal(422, "web-0"):
        space.apply(workload(kind, template(after)))
    space.remove(pod)
    space.apply(workload(kind, template(after)))


@pytest.mark.parametrize(
    ("kind", "is_orphan"),
    first_in_ci([("StatefulSet", True), ("DaemonSet", True), *((kind, False) for kind in LONG_RUNNING)]),
)
def test_workload_is_not_created_again_beside_its_former_pods(space: Space, kind: str, is_orphan: bool) -> None:
    """The label is also in the selector, so that selector does not match those pods."""
    body = workload(kind, template(), selector={"matchLabels": template()["metadata"]["labels"]})
    space.terminate(pod := pod_from(kind, template(None), is_orphan=is_orphan))
    with refusal(422, "web-0"):
        space.apply(body)
    space.remove(pod)
    space.apply(body)


@slow
@pytest.mark.parametrize("change", CHANGES)
def test_recreate_is_exempt_only_with_one_replica(space: Space, change: str) -> None:
    def recreated(lease: str | None, replicas: int) -> Json:
        return workload("Deployment", template(lease), replicas=replicas, strategy={"type": "Recreate"})

    before, after = CHANGES[change]
    space.create(pod_from("Deployment", template(before)))
    for old, new in ((2, 2), (2, 1), (1, 2)):
        space.apply(recreated(before, old))
        with refusal(422, "--replicas=0"):
            space.apply(recreated(after, new))
    space.apply(recreated(after, 1))


@pytest.mark.parametrize("kind", first_in_ci(LONG_RUNNING))
def test_change_between_the_marker_and_the_label_is_an_ordinary_rollout(space: Space, kind: str) -> None:
    space.apply(workload(kind, marked()))
    space.create(pod_from(kind, marked()))
    for pod in (template(), template(image="app:2"), marked()):
        space.apply(workload(kind, pod))
    with refusal(422, "other"):
        space.apply(workload(kind, template("other")))


# --- Jobs ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("pod", [template(env=PERIOD), marked(env=PERIOD)], ids=["label", "marker"])
def test_only_a_job_that_is_started_by_hand_loses_its_period(space: Space, pod: Json) -> None:
    assert program(space.rehearse(workload("Job", pod)))["env"] == PERIOD
    job = space.create(workload("Job", pod, metadata={"annotations": BY_HAND}))
    wrapped = space.create(workload("Pod", job["spec"]["template"]))
    assert is_wrapped(wrapped)
    assert {name: value for name, value in variables(program(wrapped)).items() if "ONCE" in name or "ZONE" in name} == {
        "LEADERLEASE_ONCE_PER": "",
        "LEADERLEASE_TIMEZONE": "",
        "LEADERLEASE_AT_MOST_ONCE": "",
        "LEADERLEASE_ONCE": "true",
    }


# --- without the operator --------------------------------------------------------------------------------------


def many(count: int) -> dict[str, str]:
    return {f"example.com/{number:063}": "" for number in range(count)}


@pytest.mark.parametrize("kind", [*WORKLOADS, "Pod"])
def test_object_without_the_label_does_not_need_the_operator(
    api: ApiServer, hooks: Hooks, closed_port: int, namespace: str, kind: str
) -> None:
    hooks.call(closed_port)
    space = Space(api, namespace)
    bare = {"spec": template()["spec"]}
    bodies = [workload(kind, one) for one in (template(None), marked(), marked("other", image="app:2"))]
    if kind in ("Job", "CronJob"):
        bodies += [workload(kind, bare), workload(kind, {**bare, "metadata": {"labels": None, "annotations": None}})]
        bodies += [workload(kind, template(None, command=None), metadata={"annotations": BY_HAND})]
    if kind == "Pod":
        bodies += [workload(kind, {**bare, "metadata": {}})]
    for number, body in enumerate(bodies):
        if kind in ("Job", "Pod"):  # Their templates cannot change.
            body["metadata"]["name"] = f"web-{number}"
        space.apply(body)
        space.merge(body, {"metadata": {"labels": {"tier": "one"}}})


@pytest.mark.parametrize("kind", first_in_ci((*WORKLOADS, "Pod")))
def test_very_large_object_without_the_label_does_not_need_the_operator(
    api: ApiServer, hooks: Hooks, closed_port: int, namespace: str, kind: str
) -> None:
    """The API server refuses a request whose match conditions cost too much."""
    hooks.call(closed_port)
    space = Space(api, namespace)
    longest = {f"{'.'.join(['a' * 62] * 4)}/{number:063}": "" for number in range(100)}
    pods = (
        template(None, labels=many(7_000)),
        template(None, labels=dict(list(longest.items())[1:]), annotations=longest),
        template(None, env=[{"name": f"V{number}", "value": "x" * 100} for number in range(5_000)]),
    )
    for number, pod in enumerate(pods):
        metadata: Json = {"name": f"web-{number}"}
        if kind != "Pod":
            metadata |= {"labels": longest, "annotations": longest}
        body = workload(kind, pod, metadata=metadata)
        if kind == "CronJob":
            body["spec"]["jobTemplate"]["metadata"] = pod["metadata"]
        space.create(body)
        change: Json = {"metadata": {"annotations": {"changed": "yes"}}}
        if kind in LONG_RUNNING:
            change = {"spec": {"template": {"spec": {"hostname": "changed"}}}}
        space.merge(body, change)
        space.remove(body)


@pytest.mark.parametrize("kind", first_in_ci((*LONG_RUNNING, "CronJob")))
def test_without_the_operator_a_singleton_can_be_scaled_and_deleted_but_not_changed(
    space: Space, hooks: Hooks, closed_port: int, kind: str
) -> None:
    metadata = {"finalizers": ["example.com/keep"], "labels": {LABEL_SINGLETON: "billing"}}
    body = workload(kind, template(), metadata=metadata)
    space.apply(body)
    hooks.call(closed_port)
    with refusal(500, OF_PODS):
        space.create(workload("Pod", template()))
    for pod in (template(image="app:2"), template(None)):
        with refusal(500, OF_WORKLOADS):
            space.apply(workload(kind, pod, metadata=metadata))
    space.apply(body)
    space.merge(body, {"metadata": {"labels": {"tier": "one"}, "annotations": {"note": "x"}}})
    if "replicas" in body["spec"]:
        space.merge(body, {"spec": {"replicas": 5}})
        space.merge(body, {"spec": {"replicas": 0}}, "/scale")
        space.apply(workload(kind, template(), metadata=metadata, replicas=3))
    space.api.request("DELETE", f"{space.path(body)}?propagationPolicy=Foreground")
    space.merge(body, {"metadata": {"finalizers": None}})
    assert space.api.get(space.path(body)) is None


def test_without_the_webhook_the_policy_admits_a_labelled_pod_only_with_the_marker(
    api: ApiServer, hooks: Hooks, chart: list[Json], namespace: str
) -> None:
    def denial() -> str:
        try:
            space.rehearse(workload("Pod", template()))
        except ApiError as error:
            refused(error, 403, POLICY)
            return error.message
        return ""

    if api.version < (1, 30):
        pytest.xfail("Kubernetes 1.29 has no admission policies")
    space = Space(api, namespace)
    hooks.remove()
    try:
        for kind, plural in PLURALS.items():
            api.apply(pick(chart, kind, POLICY), f"{ADMISSION}/{plural}")
        names(until("the policy is enforced", denial), LABEL_SINGLETON, MARKER, LABEL_INJECT)
        for pod in (template(command=None), template(command=["sh", "-c", MARKER]), template("")):
            with refusal(403, POLICY):
                space.rehearse(workload("Pod", pod))
        space.rehearse(workload("Pod", template(command=[MARKER, "/billing"])))
        space.rehearse(workload("Pod", template(None)))
        hooks.call()
        assert is_wrapped(space.rehearse(workload("Pod", template())))
    finally:
        for plural in PLURALS.values():
            api.request("DELETE", f"{ADMISSION}/{plural}/{POLICY}")


# --- namespaces that the operator does not watch ---------------------------------------------------------------


@slow
@pytest.mark.parametrize("name", ["earlier", "told-later"], ids=["called first", "called last"])
def test_singleton_in_an_unwatched_namespace_is_refused_unless_another_installation_exists(
    api: ApiServer, hooks: Hooks, chart: list[Json], namespace: str, tmp_path: Path, name: str
) -> None:
    """The API server calls the configurations in the order of their names."""

    def left_pod() -> Any:
        try:
            return space.rehearse(workload("Pod", template(command=None, annotations={ANNOTATION_COMMAND: "/run"})))
        except ApiError as error:
            refused(error, 422, "watchNamespaces")
            return None

    space = Space(api, namespace)
    spec = {"endpoints": [f"127.0.0.1:{free_ports(1)[0]}"]}
    other = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "spec": spec}
    hooks.remove()
    with installed(api, chart, tmp_path, "--watch-namespace", "default", name=name) as narrow:
        narrow.call()
        for kind in ("Pod", "Deployment"):
            with refusal(422, f"{kind} {namespace}/web", "watchNamespaces"):
                space.rehearse(workload(kind, template()))
        metadata = {"name": "other", "labels": {LABEL_OPERATOR: "elsewhere"}}
        api.apply({**other, "metadata": metadata}, f"{GROUP}/leaderquorums")
        try:
            assert program(until("the operator knows the other installation", left_pod))["command"] == [MARKER, "/run"]
            with refusal(422, MARKER):
                space.rehearse(workload("Pod", template(command=["sh", "-c", f"{MARKER} /run; /billing"])))
            space.apply(workload("Deployment", template()))
            hooks.call()
            assert is_wrapped(pod := left_pod())
            assert MARKER not in program(pod)["command"]
            with refusal(422, "--replicas=0"):
                space.apply(workload("Deployment", template(None)))
        finally:
            api.request("DELETE", f"{GROUP}/leaderquorums/other")
