"""``adopt`` chooses only a Lease that the workload holds, and overwrites no LeaderLease."""

import re
from typing import Any

import pytest
import yaml

from leaderlease.cli.plugin.adopt import comments, manifest
from leaderlease.cli.plugin.adoption import NotAdoptable, WorkloadFacts, plan_adoption
from leaderlease.cli.plugin.settings import Settings
from leaderlease.controller.kube.pods import Pod, pod_of
from support.adoption import LABELS, commands_in, lease, workload
from support.refusals import raises

NOW_MS = 1_000_000
EXPIRED = lease("shop/old", renewTime="1970-01-01T00:00:00.000000Z")
FOREIGN = lease("other/lock")
INJECT = {"leaderlease.dev/inject": "x"}


def pod(name: str, owner: str = "") -> Pod:
    owners = [{"kind": "StatefulSet", "name": owner}] if owner else []
    metadata = {"namespace": "shop", "name": name, "uid": name, "labels": LABELS, "ownerReferences": owners}
    return pod_of({"metadata": metadata})


def found(*leases: Any, **changes: Any) -> WorkloadFacts:
    usual = {"workload": workload(), "pods": [pod("x-1")], "leader_leases": [], "all_pods": set(), "searched": ()}
    return WorkloadFacts(**usual | changes, leases=list(leases or [lease()]), now_ms=NOW_MS)


def planned(seen: WorkloadFacts) -> Any:
    return plan_adoption(seen, "default").leader_lease


def declared(name: str, **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "shop"}, "spec": {"quorum": "default", **spec}}


def labelled(serves: str = "") -> dict[str, Any]:
    body = workload()
    annotations = {"leaderlease.dev/lease-endpoint": serves} if serves else {}
    body["spec"]["template"]["metadata"] = {"labels": LABELS | INJECT, "annotations": annotations}
    return body


@pytest.mark.parametrize("holder", ["x-1", "x-1_5f0c", "x-1-external-cert-manager", "x-1.x.shop.svc", "7@x-1"])
def test_identity_may_have_more_than_the_name_of_the_pod(holder: str) -> None:
    spec = planned(found(lease(holder=holder, leaseDurationSeconds=15)))["spec"]
    assert spec == {"quorum": "default", "leaseDuration": "16s", "replaces": "shop/lock"}


@pytest.mark.parametrize(
    ("other", "changes"),
    [
        (lease("shop/other", "x-10"), {}),
        (lease("shop/other", "my-x-1"), {}),
        (lease("shop/other", "x-1-0_5f0c"), {"pods": [pod("x-1", "x"), pod("x-1-0", "x-1")]}),
        (lease("shop/released", ""), {}),
        (lease("shop/mirror", renewTime=None), {}),
        (lease("kube-node-lease/x-1"), {}),
        (EXPIRED, {}),
        (FOREIGN, {"all_pods": {("other", "x-1")}}),
        (FOREIGN, {"all_pods": {("third", "x-1")}}),
        (FOREIGN, {"all_pods": None}),
    ],
)
def test_lease_that_may_not_be_held_by_the_workload_is_skipped(other: Any, changes: Any) -> None:
    assert planned(found(other, lease(), **changes))["spec"]["replaces"] == "shop/lock"
    with raises(NotAdoptable, "no Lease"):
        planned(found(other, **changes))


@pytest.mark.parametrize(
    ("seen", "words"),
    [
        (found(lease(), FOREIGN), "other/lock, shop/lock"),
        (found(EXPIRED), "expired"),
        (found(FOREIGN, all_pods=None), "same name"),
        (found(pods=[]), "no pods"),
        (found(lease(leaseDurationSeconds=3_600)), "3600"),
        (found(lease(holder="host"), workload=workload(hostNetwork=True)), "host network"),
        (found(workload=workload(os={"name": "windows"})), "Windows"),
        (found(workload=workload(automountServiceAccountToken=False)), "service account"),
        (found(workload=labelled()), "already use"),
        (found(workload=labelled("shop/lock"), leader_leases=[declared("x", replaces="shop/lock")]), "why shop/x"),
    ],
)
def test_refusal_says_why(seen: WorkloadFacts, words: str) -> None:
    with raises(NotAdoptable, words):
        planned(seen)


def test_rollout_that_waits_for_its_leaderlease_gets_it() -> None:
    assert planned(found(workload=labelled("shop/lock"))) == planned(found())


@pytest.mark.parametrize("name", ["taken", "false", "a.b", "a" * 53])
def test_name_that_cannot_be_used_gets_a_suffix(name: str) -> None:
    seen = found(workload=workload(name=name), leader_leases=[declared("taken")])
    assert re.fullmatch(r"[-a-z]{1,45}-[0-9a-f]{6}", planned(seen)["metadata"]["name"])


@pytest.mark.parametrize(("duration", "expected"), [("3s", "141s"), ("5m", "5m")])
def test_existing_leaderlease_keeps_all_but_a_short_duration(duration: str, expected: str) -> None:
    old = declared("mine", replaces="shop/lock", quorum="west", leaseDuration=duration, readyWhen="Declared")
    old["metadata"] |= {"labels": {"team": "a"}, "annotations": {"note": "b"}}
    new = yaml.safe_load(manifest(planned(found(leader_leases=[old]))))
    assert (new["metadata"], new["spec"]) == (old["metadata"], old["spec"] | {"leaseDuration": expected})


def test_steps_are_comments_in_order_and_keep_the_context() -> None:
    body = workload(namespace="kube-system")
    body["spec"]["updateStrategy"] = {"type": "OnDelete"}
    seen = found(lease(holder="x-1\nkind: Secret\u2028a: b"), workload=body)
    text = comments(seen, plan_adoption(seen, "default"), Settings(context="east"), None)
    assert yaml.safe_load(text) is None
    assert re.search(r"(?s)namespaceSelector.*leaseEndpoint.allow.*apply.*patch.*OnDelete.*LeaderElected", text)
    assert "leaderlease.dev/gate-writes: all" in text
    assert ["context=east" in command for command in commands_in(text)] == [True] * 5
