"""When the webhook refuses a pod because its Lease endpoint could not lead (L15)."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.injection.obstacles import Found, is_retried, obstacle
from leaderlease.controller.injection.webhook import patience_of
from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.seals.values import LeaseRecord

HELD = LeaseRecord(version="1", holder="old", duration_s=15, asked_s=15)
FOREIGN = "kube-system/lock"


def found(
    duration: str = "16s", reason: str = "", serves: str = "shop/lock", quorum: str = "True", **metadata: Any
) -> Found:
    """Return a LeaderLease whose Lease a program holds for 15 s. Without ``reason``, it has no status yet."""
    body: Json = {
        "metadata": {"namespace": "shop", "name": "billing", **metadata},
        "spec": {"replaces": serves, "leaseDuration": duration},
    }
    if reason:
        sealed = {"type": "Sealed", "reason": reason, "message": "the operator's words"}
        body["status"] = {"conditions": [sealed, {"type": "QuorumAvailable", "status": quorum}]}
    return Found(name="shop/billing", serves=serves, body=body, lease=HELD)


def in_mode(mode: str) -> Found:
    given = found(reason="ApiServerElects")
    return replace(given, body={**given.body, "spec": {**given.body["spec"], "mode": mode}})


def under_the_name_of_a_set() -> Found:
    stalled = {"type": "Stalled", "reason": "SetMismatch", "message": "the operator's words"}
    return replace(found(), body={**found().body, "status": {"conditions": [stalled]}})


OBSTACLES = {
    "former set": (under_the_name_of_a_set(), "the operator's words"),
    "paused": (in_mode("Paused"), "set spec.mode to Active"),
    "observing": (in_mode("ObserveOnly"), "set spec.mode to Active"),
    "no LeaderLease": (replace(found(), body=None), "create it with spec.replaces: shop/lock"),
    "no LeaderLease, and no rights": (replace(found(), body=None, lease=None), "does not exist"),
    "deleted LeaderLease": (found(deletionTimestamp="2026-01-01T00:00:00Z"), "does not exist"),
    "another Lease": (replace(found(), serves="shop/other"), "must be shop/other"),
    "not allowed": (found(reason="NotAllowed", serves=FOREIGN), "leaseEndpoint.allow"),
    "not allowed, and no rights": (replace(found(serves=FOREIGN), lease=None), "leaseEndpoint.allow"),
    "mirror": (replace(found(), lease=LeaseRecord(version="1", mirrored_by="shop/lock")), "is the mirror"),
    "no policy": (found(reason="PolicyMissing"), "the operator's words"),
    "too short": (found("15s", "DurationTooShort"), "at least 16s"),
    "too short, before the status": (found("3s"), "at least 16s"),
    "shortened halfway": (found("15s", "WaitingForHolder"), "at least 16s"),
}


@pytest.mark.parametrize("case", OBSTACLES)
def test_l15_pod_that_could_not_lead_is_refused_with_the_remedy(case: str) -> None:
    given, remedy = OBSTACLES[case]
    why = obstacle(given, allowed=())
    assert "shop/billing" in why
    assert remedy in why


@pytest.mark.parametrize("sealer", ["shop/billing", "shop/former", ""])
def test_l15_no_pod_is_refused_while_the_lease_is_sealed(sealer: str) -> None:
    sealed = LeaseRecord(version="1", sealed_by=sealer)
    assert {obstacle(replace(given, lease=sealed), allowed=()) for given, _ in OBSTACLES.values()} == {""}


@pytest.mark.parametrize(
    "changes",
    [
        *({"reason": one} for one in ("QuorumElects", "Sealing", "Unsealing", "SealBroken", "RequestFailed", "Newer")),
        {"reason": "NotAllowed", "finalizers": [FINALIZER_UNSEAL]},
        {"reason": "PolicyMissing", "quorum": "False"},
    ],
    ids=str,
)
def test_l15_no_pod_is_refused_while_the_quorum_may_elect(changes: dict[str, Any]) -> None:
    assert obstacle(found("3s", serves=FOREIGN, **changes), allowed=()) == ""


@pytest.mark.parametrize("stale", ["", "ApiServerElects", "DurationTooShort", "NotAllowed", "LeaseTaken"])
def test_correction_counts_before_the_status_shows_it(stale: str) -> None:
    assert obstacle(found(reason=stale, serves=FOREIGN), allowed={("shop/billing", FOREIGN)}) == ""


@pytest.mark.parametrize("lease", [None, LeaseRecord(), replace(HELD, asked_s=None)])
def test_unknown_duration_of_the_program_is_no_obstacle(lease: LeaseRecord | None) -> None:
    assert obstacle(replace(found("3s"), lease=lease), allowed=()) == ""


def test_refusal_does_not_show_the_duration_of_a_lease_that_is_not_allowed() -> None:
    assert "leaseDurationSeconds" not in obstacle(found("3s", serves=FOREIGN), allowed=())


@pytest.mark.parametrize(
    ("owners", "expected"), [(None, False), ([{"kind": "ConfigMap"}], False), ([{}, {"controller": True}], True)]
)
def test_only_a_pod_of_a_controller_is_retried(owners: list[Json] | None, expected: bool) -> None:
    assert is_retried({"metadata": {"ownerReferences": owners}}) is expected


def test_patience_is_the_timeout_of_the_request_or_the_least() -> None:
    assert [patience_of(one) for one in ("5s", "30s", "", "0s", "31s", "1m0s", "nan")] == [5, 30, 1, 1, 1, 1, 1]
