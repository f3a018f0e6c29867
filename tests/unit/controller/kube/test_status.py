"""The types of the statuses agree with the CRDs, and keep all that can be read."""

from typing import Any

import msgspec
import pytest
from msgspec import inspect

from leaderlease.controller.kube.lease_status import HolderStatus, LeaseStatus, TermStatus, lease_status
from leaderlease.controller.kube.quorum_status import QuorumStatus
from leaderlease.controller.kube.status import Time
from support.statuses import BAD_TIMES, schema_of


def of_schema(schema: Any) -> Any:
    if schema["type"] == "object":
        return {name: of_schema(one) for name, one in schema["properties"].items() if name != "canLose"}
    return (
        [of_schema(schema["items"])]
        if schema["type"] == "array"
        else (schema["type"], schema.get("format") == "date-time")
    )


def of_type(kind: Any) -> Any:
    match kind:
        case inspect.StructType():
            return {field.encode_name: of_type(field.type) for field in kind.fields}
        case inspect.UnionType():
            return of_type(kind.types[0])
        case inspect.ListType():
            return [of_type(kind.item_type)]
    return {inspect.IntType: "integer", inspect.StrType: "string"}[type(kind)], kind == TIME


TIME = inspect.type_info(Time)


@pytest.mark.parametrize(("kind", "plural"), [(LeaseStatus, "leaderleases"), (QuorumStatus, "leaderquorums")])
def test_type_and_crd_have_the_same_fields_with_the_same_types(kind: type, plural: str) -> None:
    assert of_type(inspect.type_info(kind)) == of_schema(schema_of(plural))


def test_bad_value_costs_only_itself_or_the_object_that_requires_it() -> None:
    status = {
        "term": 7,
        "transitions": "many",
        "quorum": [],
        "holder": {"identity": "a", "nodeName": 1, "podUID": "uid"},
        "history": [{"term": 7, "holder": None, "grant": "g"}, {"term": "6", "holder": "b"}, None, {"term": 5}],
    }
    history = [TermStatus(7, grant="g"), TermStatus(5)]
    assert lease_status({"status": status}) == LeaseStatus(
        term=7, holder=HolderStatus("a", pod_uid="uid"), history=history
    )


@pytest.mark.parametrize("time", [*BAD_TIMES, "2026-04-31T00:00:00Z", "2026-01-01T24:00:00Z", "2026-01-01T00:00:00Z\n"])
def test_bad_time_counts_as_absent(time: str) -> None:
    found = lease_status({"status": {"history": [{"term": 1, "endTime": time, "reason": "Released"}]}})
    assert found.history == [TermStatus(1, reason="Released")]


@pytest.mark.parametrize("time", ["2028-02-29T23:59:59Z", "2026-12-31T00:00:00.120Z", "2026-01-01T00:00:00.1-09:30"])
def test_time_is_written_as_it_was_read(time: str) -> None:
    status = {"acquireTime": time}
    assert msgspec.to_builtins(lease_status({"status": status})) == status
