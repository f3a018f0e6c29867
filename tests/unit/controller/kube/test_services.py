"""Which Services the cache finds for a singleton's pod, and which leases a change of a Service concerns."""

from typing import Any

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.singleton_label import translate
from leaderlease.controller.kube.pods import Pod, Standby, pod_of
from leaderlease.controller.kube.resource import LABEL_LEASE, LABEL_ROLE, LABEL_SINGLETON, POD, SERVICE, TRIAL_S
from leaderlease.controller.kube.specs import Selector
from support.pods import INJECTION
from unit.controller.kube.test_cache import BILLING, Seen

LABELS = {"app": "billing", "part-of": "shop"}


def body(annotations: Any = None, owner: Any = None, labels: Any = None, **spec: Any) -> dict[str, Any]:
    labels = {**LABELS, LABEL_SINGLETON: "billing", **(labels or {})}
    metadata = {
        "namespace": "shop",
        "name": "billing-0",
        "uid": "0",
        "labels": labels,
        "annotations": annotations or {},
    }
    metadata["ownerReferences"] = [{**owner, "controller": True}] if owner else []
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "app", "command": ["/app"]}], **spec}}
    return inject(translate(pod), INJECTION)


@pytest.fixture
def seen() -> Seen:
    made = Seen()
    injected = body()
    made.put(POD, "billing-0", spec=injected["spec"], labels=injected["metadata"]["labels"])
    made.take()
    return made


def selecting(seen: Seen) -> list[str]:
    pod = seen.cache.pod("shop", "billing-0")
    assert isinstance(pod, Pod)
    return seen.cache.services_selecting(pod)


@pytest.mark.parametrize(
    ("spec", "is_found"),
    [
        ({"selector": LABELS}, True),
        ({"selector": {"app": "billing"}, "clusterIP": "None"}, True),
        ({"selector": {**LABELS, LABEL_ROLE: "leader"}}, False),
        ({"selector": {**LABELS, LABEL_ROLE: "standby"}}, False),
        ({"selector": {"app": "billing", "part-of": "other"}}, False),
        ({"selector": LABELS, "type": "ExternalName"}, False),
        ({"selector": {}}, False),
        ({}, False),
    ],
)
def test_service_counts_if_it_selects_the_pod_without_a_role(seen: Seen, spec: Any, is_found: bool) -> None:
    seen.put(SERVICE, "web", spec=spec)
    assert (selecting(seen), seen.take()) == ((["web"], [(BILLING, True)]) if is_found else ([], []))
    assert seen.cache.get(SERVICE, "shop", "web") is None


@pytest.mark.parametrize("how", ["role", "watch", "list"])
def test_lease_is_queued_when_the_service_no_longer_selects_the_pod(seen: Seen, how: str) -> None:
    seen.put(SERVICE, "web", spec={"selector": LABELS})
    seen.take()
    seen.put(SERVICE, "web", spec={"selector": LABELS}, annotations={"changed": "yes"})
    assert (selecting(seen), seen.take()) == (["web"], [])
    if how == "role":
        seen.put(SERVICE, "web", spec={"selector": {**LABELS, LABEL_ROLE: "leader"}})
    elif how == "watch":
        seen.cache.remove(SERVICE, "shop", "web", 1_000)
    else:
        seen.cache.replace(SERVICE, [], 1_000)
    assert (selecting(seen), seen.take()) == ([], [(BILLING, True)])


@pytest.mark.parametrize(("address", "expected"), [("None", ["other"]), ("10.0.0.1", ["other", "web"])])
def test_governing_service_is_ignored_only_if_it_is_headless(seen: Seen, address: str, expected: list[str]) -> None:
    for name in ("web", "other"):
        seen.put(SERVICE, name, spec={"selector": LABELS, "clusterIP": address})
    pod = pod_of(body(owner={"kind": "StatefulSet", "name": "billing"}, subdomain="web"))
    assert seen.cache.services_selecting(pod) == expected


def test_older_version_or_list_changes_nothing(seen: Seen) -> None:
    seen.put(SERVICE, "web", spec={"selector": LABELS})
    seen.cache.put(SERVICE, {"metadata": {"namespace": "shop", "name": "web", "resourceVersion": "1"}})
    seen.cache.replace(SERVICE, [], 1)
    assert selecting(seen) == ["web"]


def test_service_is_a_child_only_while_it_has_the_label(seen: Seen) -> None:
    seen.put(SERVICE, "leader", spec={}, labels={LABEL_LEASE: "billing"})
    assert [kind for kind, _ in seen.cache.children(BILLING)] == [SERVICE]
    seen.put(SERVICE, "leader", spec={"selector": LABELS})
    assert (seen.cache.children(BILLING), selecting(seen)) == ([], ["leader"])


def test_work_does_not_grow_with_the_services_that_share_a_label(seen: Seen, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(1_000):
        seen.put(SERVICE, f"other-{number}", spec={"selector": {"part-of": "shop", "app": f"other-{number}"}})
    compared = []
    monkeypatch.setattr(Selector, "matches", lambda selector, _: compared.append(selector))
    assert (selecting(seen), seen.take()) == ([], [])
    assert len(compared) <= 1


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        (body(), Standby("billing-0")),
        (body(owner={"kind": "ReplicaSet", "name": "billing-5d"}, subdomain="web"), Standby("billing-5d")),
        (
            body(None, {"kind": "StatefulSet", "name": "b"}, {"controller-revision-hash": "b-5d"}, subdomain="web"),
            Standby("b-5d", governing_service="web"),
        ),
        (
            body({"leaderlease.dev/accept": "claim/data, service/web"}),
            Standby("billing-0", accepted_services=frozenset({"web"})),
        ),
        (body(restartPolicy="Never"), None),
    ],
    ids=["bare pod", "Deployment", "StatefulSet", "accept", "Job"],
)
def test_revision_and_accepted_services_come_from_the_pod(pod: Any, expected: Standby | None) -> None:
    assert pod_of(pod).standby == expected


def test_singleton_has_its_time_of_creation() -> None:
    pod = body()
    pod["metadata"]["creationTimestamp"] = "2027-01-01T00:00:00Z"
    assert pod_of(pod).created == "2027-01-01T00:00:00Z"


@pytest.mark.parametrize(("text", "seconds"), [("90", 90), ("", TRIAL_S), ("-1", TRIAL_S), ("9" * 5_000, TRIAL_S)])
def test_edited_time_of_a_trial_has_the_default(text: str, seconds: int) -> None:
    pod = body()
    pod["metadata"]["annotations"]["leaderlease.dev/trial-seconds"] = text
    assert pod_of(pod).standby == Standby("billing-0", trial_s=seconds)
