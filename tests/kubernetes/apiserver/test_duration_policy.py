"""The manual's admission policy limits durations, and leaves existing LeaderLeases usable."""

from collections.abc import Iterator
from typing import Any

import pytest

from apiserver.test_crd import lease
from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL
from support.apiserver import ApiError, ApiServer
from support.helm import kubectl
from support.manual import block
from support.mirror import GROUP
from support.refusals import names, raises
from support.seals import MERGE
from support.waiting import until

PATH = f"{GROUP}/namespaces/default/leaderleases"
LONG = {"leaseDuration": "1h", "lockDelay": "1h"}


def refusal(api: ApiServer, spec: Any) -> str:
    try:
        api.request("POST", f"{PATH}?dryRun=All", lease(spec, "probe"))
    except ApiError as error:
        return error.message
    return ""


@pytest.fixture(scope="module", autouse=True)
def limited(api: ApiServer) -> Iterator[None]:
    """The policy as printed, and the older LeaderLease ``long``, which exceeds both limits."""
    if api.version < (1, 30):
        pytest.xfail("admission policies need Kubernetes 1.30")
    policy = block("security.md", "yaml", "leaderlease-durations")
    api.request("POST", PATH, lease(LONG, "long"))
    kubectl(api, "apply", "-f", "-", stdin=policy)
    try:
        until("the policy applies", lambda: refusal(api, LONG))
        yield
    finally:
        kubectl(api, "delete", "-f", "-", stdin=policy)
        kubectl(api, "delete", "leaderlease/long", "-n", "default", "--ignore-not-found", "--wait=false")
        until("the policy is gone", lambda: not refusal(api, LONG))


@pytest.mark.parametrize(
    ("field", "limit", "allowed", "denied"),
    [
        ("leaseDuration", "3m", "3m 003m 180s 179.5s 180000ms 0h2m59.5s500ms", "1h 4m 181s 180.001s 180001ms 3m1ms"),
        ("lockDelay", "1m", "0s 0h 1m 60.0s 60000ms 0h0m59.5s500ms", "1h 2m 61s 60.001s 60001ms 0h1m0s1ms"),
    ],
)
def test_limit_applies_to_every_spelling(api: ApiServer, field: str, limit: str, allowed: str, denied: str) -> None:
    assert [value for value in allowed.split() if refusal(api, {field: value})] == []
    for value in denied.split():
        names(refusal(api, {field: value}), f"{field} {value}", f"at most {limit}")
    names(refusal(api, {field: "soon"}), "not a duration")


def test_defaults_are_allowed(api: ApiServer) -> None:
    assert refusal(api, {}) == refusal(api, None) == ""


def test_older_leaderlease_gets_its_status_and_can_be_shortened_and_deleted(api: ApiServer) -> None:
    path = f"{PATH}/long"
    api.request("PATCH", f"{path}/status", {"status": {"term": 7}}, content=MERGE)
    api.request("PATCH", path, {"metadata": {"finalizers": [FINALIZER_UNSEAL]}}, content=MERGE)
    for field in LONG:
        api.request("PATCH", path, {"spec": {field: "30m"}}, content=MERGE)
        with raises(ApiError, f"{field} 31m"):
            api.request("PATCH", path, {"spec": {field: "31m"}}, content=MERGE)
    api.request("DELETE", path)
    api.request("PATCH", path, {"metadata": {"finalizers": None}}, content=MERGE)
    assert api.get(path) is None
