"""Warning Events for pods that have no sidecar, or whose sidecar refers to a nonexistent lease."""

import copy

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.warnings import plan_pod
from leaderlease.controller.kube.pods import pod_of
from support.pods import INJECTION, Pod, make

NOW = "2030-01-01T00:00:10.000Z"


def events(pod: Pod, *existing: str, namespace: str = "shop", is_injecting: bool = True) -> list[tuple[str, str]]:
    """Return the reason and note of each Event planned for a pod."""
    pod = copy.deepcopy(pod)
    pod["metadata"] |= {"namespace": namespace, "name": "billing-0", "uid": "12345678-abc", "resourceVersion": "1"}
    posts = plan_pod(pod_of(pod), existing, is_injecting=is_injecting, now=NOW)
    for post in posts:
        regarding = post.body["regarding"]
        assert (regarding["apiVersion"], regarding["kind"], regarding["namespace"]) == ("v1", "Pod", namespace)
        assert post.body["type"] == "Warning"
    return [(post.body["reason"], post.body["note"]) for post in posts]


def test_labeled_pod_without_sidecar_gets_injection_missed_event() -> None:
    """No Event is posted if injection is disabled."""
    [(reason, note)] = events(make(), "billing")
    assert reason == "InjectionMissed"
    assert note
    assert events(make(), "billing", is_injecting=False) == []


@pytest.mark.parametrize(
    ("pod", "namespace", "why"),
    [
        (make("billing", {"hostNetwork": True}), "shop", "leaderlease.dev/host-network"),
        (make(), "kube-system", "kube-system"),
        (make(), "shop", "webhook.namespaceSelector"),
    ],
)
def test_event_explains_why_pod_is_excluded_from_injection(pod: Pod, namespace: str, why: str) -> None:
    """Recreating such a pod would not give it a sidecar."""
    [(reason, note)] = events(pod, "billing", namespace=namespace)
    assert reason == "InjectionMissed"
    assert why in note


def test_event_lists_the_leases_that_a_pod_requests_but_that_do_not_exist() -> None:
    pod = inject(make("billing.carts", lease="reports"), INJECTION)
    [(reason, note)] = events(pod, "billing")
    assert reason == "LeaseNotFound"
    assert "shop/carts, shop/reports" in note
    assert events(pod, "billing", "carts", "reports") == []


def test_pod_that_does_not_request_injection_gets_no_event() -> None:
    assert events(make(None)) == events(make("false")) == []


def test_pod_that_needs_no_sidecar_gets_only_the_events_that_apply() -> None:
    pod = make(sidecar="false")
    [(reason, note)] = events(pod, "billing")
    assert (reason, "sidecar" in note) == ("InjectionMissed", False)
    assert events(inject(pod, INJECTION), "billing") == []
    assert [reason for reason, _ in events(inject(pod, INJECTION))] == ["LeaseNotFound"]
