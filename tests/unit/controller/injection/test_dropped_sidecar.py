"""A pod counts as injected only if it has the sidecar container, regardless of its status annotation."""

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.warnings import plan_pod
from leaderlease.controller.kube.pods import pod_of, sidecar_state
from leaderlease.controller.kube.resource import Json
from support.observations import NOW
from support.pods import INJECTION, make, sidecar


def dropped() -> Json:
    """Return an injected pod whose sidecar was removed by another webhook."""
    pod = inject(make(), INJECTION)
    pod["spec"]["initContainers"] = []
    return pod


def test_removed_sidecar_is_injected_again() -> None:
    """When the API server reinvokes the webhook, the result is the same as after a single injection."""
    assert sidecar_state(dropped()) == "wanted"
    again, once = inject(dropped(), INJECTION), inject(make(), INJECTION)
    assert sidecar(again) == sidecar(once)
    assert again["spec"]["volumes"] == once["spec"]["volumes"]
    assert again["spec"]["containers"] == once["spec"]["containers"]


def test_copied_status_annotation_does_not_prevent_injection() -> None:
    """Users may copy the annotations of a running pod into a template."""
    assert sidecar(inject(make(status="injected"), INJECTION))["name"] == "leaderlease"


def told(body: Json) -> list[str]:
    """Return the notes of the InjectionMissed events planned for a running pod."""
    metadata = {"name": "billing-0", "namespace": "shop", "uid": "12345678-9", **body["metadata"]}
    pod = pod_of({**body, "metadata": metadata})
    found = plan_pod(pod, ["billing"], is_injecting=True, now=NOW)
    return [post.body["note"] for post in found if post.body["reason"] == "InjectionMissed"]


@pytest.mark.parametrize(
    ("body", "why"),
    [
        (dropped(), "another webhook removed the sidecar"),
        (make("billing", {"nodeSelector": {"kubernetes.io/os": "windows"}}), "requires Linux"),
        (make("billing", {"os": {"name": "windows"}}), "requires Linux"),
    ],
    ids=["dropped", "windows by selector", "windows by field"],
)
def test_missing_sidecar_is_reported_in_an_event_with_its_cause(body: Json, why: str) -> None:
    """A pod without a sidecar can never become the leader."""
    [note] = told(body)
    assert why in note
    assert told(inject(make(), INJECTION)) == []
