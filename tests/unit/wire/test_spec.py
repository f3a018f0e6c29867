"""Tests that the CRD and the SDK match the field definitions in ``wire/spec.py``."""

import inspect
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

import leaderlease
from leaderlease import blocking
from leaderlease.base.bounds import DURATION_MAX_MS, DURATION_MIN_MS
from leaderlease.base.parsing.times import format_duration
from leaderlease.client.queries import normalize_spec
from leaderlease.controller.kube.specs import declaration, lease_spec
from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import DURATION_DEFAULT_MS
from leaderlease.wire.spec import EXTRA_FIELDS, LOCK_DELAY, MODE, RENEW_DEADLINE, RETRY_PERIOD, Spec, check_spec
from leaderlease.wire.spec_fields import ChoiceField, Field, TimeField
from support.refusals import refused

CRD = yaml.safe_load((Path(__file__).parents[3] / "manifests/crd/leaderleases.yaml").read_text())
FIELDS = (LOCK_DELAY, MODE, *EXTRA_FIELDS)
TIMES = [pytest.param(field, id=field.name) for field in FIELDS if isinstance(field, TimeField)]
CHOICES = [pytest.param(field, id=field.name) for field in FIELDS if isinstance(field, ChoiceField)]
NESTED_PATHS = {"preference": ["preference", "policy"], "no_failback": ["preference", "noFailback"]}
SHORTER_THAN_DURATION = (RENEW_DEADLINE, RETRY_PERIOD)
"""The CRD compares these fields with leaseDuration, so they need no upper bound of their own."""


def crd_path(field: Field) -> list[str]:
    camel_case = re.sub(r"_(.)", lambda found: found[1].upper(), field.name)
    return NESTED_PATHS.get(field.name, [camel_case])


def crd_schema(path: list[str]) -> dict[str, Any]:
    schema = CRD["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    for key in ("spec", *path):
        schema = schema["properties"][key]
    return schema


def crd_bounds(schema: dict[str, Any]) -> dict[str, str]:
    """Return the CRD bounds of a duration field, keyed by comparison operator.

    Also assert that each validation message mentions its bound.
    """
    bounds = {}
    for validation in schema["x-kubernetes-validations"]:
        for operator, bound in re.findall(r"duration\(self\) ([<>]=?) duration\('(.+?)'\)", validation["rule"]):
            assert re.search(rf"\b{bound}\b", validation["messageExpression"])
            bounds[operator] = bound
    return bounds


def test_crd_and_python_code_agree_on_the_range_and_default_of_lease_duration() -> None:
    schema = crd_schema(["leaseDuration"])
    assert crd_bounds(schema) == {">=": format_duration(DURATION_MIN_MS), "<=": format_duration(DURATION_MAX_MS)}
    assert schema["default"] == format_duration(DURATION_DEFAULT_MS)


@pytest.mark.parametrize("field", TIMES)
def test_crd_and_python_code_agree_on_the_range_and_default_of_each_time_field(field: TimeField) -> None:
    schema = crd_schema(crd_path(field))
    implied = {">=": "1ms"}
    if field in SHORTER_THAN_DURATION:
        implied["<="] = format_duration(DURATION_MAX_MS)
    assert implied | crd_bounds(schema) == {">=": field.format(field.least_ms), "<=": field.format(field.most_ms)}
    assert schema.get("default", field.default) == field.default


@pytest.mark.parametrize("field", CHOICES)
def test_crd_and_python_code_agree_on_enum_values_and_defaults(field: ChoiceField) -> None:
    schema = crd_schema(crd_path(field))
    assert tuple(schema["enum"]) == field.allowed
    assert schema["default"] == field.default


@pytest.mark.parametrize("field", TIMES + CHOICES)
def test_operator_copies_each_crd_field_into_lease_declaration(field: Field) -> None:
    value = field.least_ms if isinstance(field, TimeField) else field.allowed[-1]
    body = field.format(value)
    for key in reversed(["spec", *crd_path(field)]):
        body = {key: body}
    assert getattr(declaration(lease_spec(body), pods=()), field.attribute) == value


@pytest.mark.parametrize("client", [leaderlease.Client, blocking.Client], ids=["async", "blocking"])
def test_declare_method_has_parameter_for_each_field_of_lease_spec(client: type) -> None:
    arguments = inspect.signature(client.declare).parameters.keys() - {"self", "name", "after"}
    # Only the operator opens a declaration (L21), and marks it.
    assert arguments == {name.removesuffix("_ms") for name in Spec.__struct_fields__} - {"replaces", "source_cluster"}


@pytest.mark.parametrize("field", TIMES)
def test_time_field_accepts_boundary_values_and_rejects_out_of_range_values(field: TimeField) -> None:
    for value_ms in (0, field.least_ms, field.most_ms):
        field.check(value_ms)
    for value_ms in {-1, field.least_ms - 1, field.most_ms + 1} - {0}:
        with pytest.raises(ConfigError) as caught:
            field.check(value_ms)
        refused(caught.value, "invalid", (field.name, str(value_ms), field.format(field.most_ms)))


def test_minimum_lock_delay_is_enforced_by_clients_but_not_by_nodes() -> None:
    spec = Spec(3_000, lock_delay_ms=LOCK_DELAY.least_ms - 1)
    check_spec(spec)
    with pytest.raises(ConfigError, match="lock_delay"):
        normalize_spec(spec)


def test_client_strips_trailing_newlines_from_candidate_names_in_lease_spec() -> None:
    spec = Spec(3_000, identities=("alice\n",), service_accounts=("billing\n",), pods=("uid\n",))
    assert normalize_spec(spec) == Spec(3_000, identities=("alice",), service_accounts=("billing",), pods=("uid",))
