"""A pod is judged by the container that is there, not by the mark that says it was injected."""

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.warnings import plan_pod
from leaderlease.controller.kube.resource import Json, pod_of, sidecar_state
from support.observations import NOW
from support.pods import INJECTION, make, sidecar


def dropped() -> Json:
    """Return an injected pod whose sidecar another webhook took out."""
    pod = inject(make(), INJECTION)
    pod["spec"]["initContainers"] = []
    return pod


def test_a_dropped_sidecar_comes_back() -> None:
    """The API server asks the webhook again; the pod is then as if it had been asked once."""
    assert sidecar_state(dropped()) == "wanted"
    again, once = inject(dropped(), INJECTION), inject(make(), INJECTION)
    assert sidecar(again) == sidecar(once)
    assert again["spec"]["volumes"] == once["spec"]["volumes"]
    assert again["spec"]["containers"] == once["spec"]["containers"]


def test_a_copied_mark_is_no_sidecar() -> None:
    """Somebody copied the annotations of a pod that runs into a template."""
    assert sidecar(inject(make(status="injected"), INJECTION))["name"] == "leaderlease"


def told(body: Json) -> list[str]:
    """Return what the operator says about a pod that runs."""
    metadata = {"name": "billing-0", "namespace": "shop", "uid": "12345678-9", **body["metadata"]}
    pod = pod_of({**body, "metadata": metadata})
    found = plan_pod(pod, ["billing"], is_injecting=True, own_namespace="system", now=NOW)
    return [post.body["note"] for post in found if post.body["reason"] == "InjectionMissed"]


@pytest.mark.parametrize(
    ("body", "why"),
    [
        (dropped(), "another webhook removed the sidecar"),
        (make("billing", {"nodeSelector": {"kubernetes.io/os": "windows"}}), "needs Linux"),
        (make("billing", {"os": {"name": "windows"}}), "needs Linux"),
    ],
    ids=["dropped", "windows by selector", "windows by field"],
)
def test_a_pod_without_its_sidecar_is_told(body: Json, why: str) -> None:
    """It can never lead, so somebody must hear of it."""
    [note] = told(body)
    assert why in note
    assert told(inject(make(), INJECTION)) == []
