"""Checks that the write failure matrix in ``support/writes.py`` covers every kind of write."""

import typing
from pathlib import Path

import yaml

from leaderlease.controller.actions import Action, QuorumAction
from support.writes import INSTALLATION, REQUESTS, SEALS, STRAYS, TENANT

ROWS = [*TENANT.values(), *STRAYS.values(), *SEALS.values(), *REQUESTS.values(), *INSTALLATION.values()]
MANIFEST = Path(__file__).parents[3] / "manifests" / "install.yaml"
NEVER_REQUESTED = {("endpointslices/restricted", "create")}
"""OpenShift checks this permission when an EndpointSlice is written."""


def test_write_failure_tests_cover_every_write_that_rbac_allows_the_operator() -> None:
    """A new kind of write needs a new permission. If this test fails, add the write to ``support/writes.py``."""
    objects = [one for one in yaml.safe_load_all(MANIFEST.read_text()) if one and one["kind"].endswith("Role")]
    roles = [one for one in objects if one["metadata"]["labels"].get("app.kubernetes.io/component") == "operator"]
    allowed = {
        (resource, verb)
        for role in roles
        for rule in role["rules"]
        for resource in rule.get("resources", ())
        for verb in set(rule["verbs"]) - {"get", "list", "watch"}
    }
    assert allowed - NEVER_REQUESTED == {(row.resource, verb) for row in ROWS for verb in row.verbs}


def test_write_failure_tests_cover_every_type_of_api_server_action() -> None:
    """Comparing action types also detects a new write that needs no new RBAC permission."""
    actions = set(typing.get_args(Action)) - set(typing.get_args(QuorumAction))
    assert {one.__name__ for one in actions} == {name for row in ROWS for name in row.actions}
