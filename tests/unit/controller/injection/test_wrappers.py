"""Pods that use ``leaderlease run``, and would get a sidecar."""

import shlex
from typing import Any

import pytest

from leaderlease.controller.injection.wrappers import check_wrappers
from leaderlease.errors import ConfigError
from support.pods import make
from support.refusals import raises


def check(command: str, fields: dict[str, Any], **annotations: str) -> None:
    container = {"name": "app", "command": shlex.split(command), **fields}
    check_wrappers(make("billing", {"containers": [container]}, **annotations), namespace="shop", endpoints=["n:7400"])


def variable(name: str, value: str) -> dict[str, Any]:
    return {"env": [{"name": f"LEADERLEASE_{name}", "value": value}]}


@pytest.mark.parametrize(
    ("command", "fields"),
    [
        ("leaderlease run -- work --lease other", {}),
        ("/usr/bin/leaderlease", {"args": ["run", "work"]}),
        ("tini -- python3 -m leaderlease run --lease=shop/billing -- work", {}),
        ("leaderlease run --lease $(POD_NAMESPACE)/billing --endpoints m:7400,n:7400 -- work", {}),
        ("leaderlease run -- work", variable("LEASE", "shop/billing")),
        ("/bin/sh -ec 'prepare;leaderlease run -- work'", {}),
        ("leaderlease run --lease shop/other -- leaderlease run --lease shop/billing -- work", {}),
    ],
)
def test_wrapper_whose_lease_the_sidecar_would_take_is_refused(command: str, fields: dict[str, Any]) -> None:
    with raises(ConfigError, "'app'", "leaderlease.dev/sidecar"):
        check(command, fields)


@pytest.mark.parametrize(
    ("command", "fields"),
    [
        ("leaderlease run --lease shop/other -- work", {}),
        ("leaderlease run --lease other/billing -- work", {}),
        ("leaderlease run --lease shop/other/billing -- work", {}),
        ("leaderlease run --lease shop/billing/key --endpoints n:7400 -- work", {}),
        ("leaderlease run --lease shop/billing --endpoints elsewhere:7400 -- work", {}),
        ("leaderlease run --lease shop/billing -- work", variable("ENDPOINTS", "elsewhere:7400")),
        ("leaderlease run -- work", variable("LEASE", "shop/other")),
        ("leaderlease run -- work", {"envFrom": [{"configMapRef": {"name": "settings"}}]}),
        ("sh -c 'LEADERLEASE_LEASE=shop/other leaderlease run -- work'", {}),
        ("sh -c 'leaderlease run $OPTIONS -- work'", {}),
        ("sh -c 'leaderlease run --lease shop/billing/key --once $OPTIONS -- work'", {}),
        ("sh -c 'work # leaderlease run -- work'", {}),
        ("sh -c \"echo 'leaderlease run'\"", {}),
        ("work --title 'not leaderlease run -- yet'", {}),
    ],
)
def test_wrapper_that_may_have_another_lease_passes(command: str, fields: dict[str, Any]) -> None:
    check(command, fields)


@pytest.mark.parametrize("lease", ["shop/jobs/report", "./jobs/eu/$(TENANT)", "$(POD_NAMESPACE)/billing/key"])
def test_wrapper_for_a_key_is_refused_if_it_would_not_know_the_nodes(lease: str) -> None:
    with raises(ConfigError, "'app'", lease, "leaderlease.dev/sidecar"):
        check(f"leaderlease run --lease '{lease}' --once-per 1h -- work", {}, locks="jobs")


@pytest.mark.parametrize("value", ["false", "true"])
def test_annotation_decides(value: str) -> None:
    check("leaderlease run -- work", {}, sidecar=value)
