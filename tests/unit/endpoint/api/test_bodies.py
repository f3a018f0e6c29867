"""Tests how the body of a PUT or PATCH becomes a ``Write``, and that a doubtful one is refused (L13)."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.http.messages import Request
from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.api.bodies import read_write
from leaderlease.endpoint.http.server import BODY_BYTES_MAX
from leaderlease.endpoint.messages import Refusal, Write
from support.lease_bodies import (
    GO_CLAIM,
    GO_EMPTY,
    GO_NEGATIVE,
    GO_RELEASE,
    JSON,
    MERGE,
    PROTOBUF,
    SERVE_AS,
    STRATEGIC,
    VERSION,
    enveloped,
    field,
    request,
    varint,
)

CLAIM = b'{"spec": {"holderIdentity": "a", "leaseDurationSeconds": 15}}'
SPEC = field(2, field(1, "a") + field(2, 15))
CLAIMED = Write(holder="a", duration_s=15)


def _read(method: str, body: bytes, media_type: str | None = None) -> Write | Refusal:
    return read_write(request(method, body, media_type), SERVE_AS)


def _refused(asked: Request, code: Code, *named: str) -> None:
    found = read_write(asked, SERVE_AS)
    assert isinstance(found, Refusal), found
    assert found.code is code
    assert all(word in found.message for word in named), found.message


@pytest.mark.parametrize(
    ("method", "media_type"),
    [
        ("PUT", None),
        ("PUT", ""),
        ("PUT", JSON),
        ("PUT", "Application/JSON; charset=UTF-8"),
        ("PATCH", MERGE),
        ("PATCH", STRATEGIC),
        ("PATCH", None),
    ],
)
def test_l13_json_is_read_under_each_of_its_media_types(method: str, media_type: str | None) -> None:
    assert _read(method, CLAIM, media_type) == CLAIMED


@pytest.mark.parametrize(
    ("method", "body", "write"),
    [
        ("PUT", '{"spec": {}}', Write(holder="")),
        ("PUT", '{"metadata": null, "spec": {"holderIdentity": null}}', Write(holder="")),
        ("PATCH", '{"spec": {"holderIdentity": null, "leaseDurationSeconds": null}}', Write(holder="", duration_s=0)),
        ("PATCH", '{"spec": {"holderIdentity": ""}}', Write(holder="")),
        ("PATCH", '{"spec": {"leaseDurationSeconds": 1, "renewTime": "x"}}', Write(holder=None, duration_s=1)),
        ("PATCH", '{"metadata": {"resourceVersion": "7"}}', Write(holder=None, version="7")),
        ("PATCH", '{"metadata": {"$setElementOrder/finalizers": []}}', Write(holder=None)),
        ("PUT", '{"status": 1, "spec": {"holderIdentity": "a", "later": [{}]}}', Write(holder="a")),
    ],
)
def test_l13_absent_holder_is_empty_in_a_put_and_unknown_in_a_patch(method: str, body: str, write: Write) -> None:
    assert _read(method, body.encode()) == write


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
@pytest.mark.parametrize(
    ("body", "named"),
    [
        (b"", "JSON"),
        (CLAIM[:-1], "JSON"),
        (CLAIM + b"{}", "JSON"),
        (CLAIM.decode().encode("utf-16"), "UTF-8"),
        (b'{"spec": {"holderIdentity": "\xff"}}', "UTF-8"),
        (rb'{"spec": {"holderIdentity": "\ud800"}}', "spec.holderIdentity"),
        (b"null", "null"),
        (b"[]", "array"),
        pytest.param(b"[" * 60_000, "JSON", id="deep"),
        (b'{"spec": null}', "spec is null"),
        (b'{"spec": []}', "spec"),
        (b'{"metadata": 1, "spec": {}}', "metadata"),
        (b'{"$patch": "replace", "spec": {"holderIdentity": "a"}}', "$patch"),
        (b'{"spec": {"$patch": "delete", "holderIdentity": "a"}}', "$patch"),
        (b'{"spec": {"$retainKeys": ["renewTime"]}}', "$retainKeys"),
        (b'{"metadata": {"$patch": "replace"}, "spec": {}}', "$patch"),
        (b'{"spec": {"holder_identity": "a"}}', "spec.holder_identity"),
        (b'{"Spec": {"holderIdentity": "a"}, "spec": {}}', "Spec"),
        (b'{"spec": {"holderIdentity": "a"}, "spec": {}}', "twice"),
        (b'{"spec": {"holderIdentity": "a", "holderIdentity": ""}}', "twice"),
        (b'{"spec": {"holderIdentity": 0}}', "spec.holderIdentity is 0"),
        (b'{"spec": {"holderIdentity": false}}', "spec.holderIdentity is false"),
        (b'{"spec": {"leaseDurationSeconds": true}}', "spec.leaseDurationSeconds is true"),
        (b'{"spec": {"leaseDurationSeconds": 1.0}}', "spec.leaseDurationSeconds is 1.0"),
        (b'{"spec": {"leaseDurationSeconds": "1"}}', "spec.leaseDurationSeconds is '1'"),
        (b'{"spec": {"leaseDurationSeconds": 2147483648}}', "2147483648"),
        (b'{"spec": {"leaseDurationSeconds": -2147483649}}', "-2147483649"),
        (b'{"spec": {"leaseTransitions": NaN}}', "NaN"),
        pytest.param(b'{"spec": {"leaseTransitions": %s}}' % (b"9" * 5_000), "64 bits", id="huge"),
        (b'{"metadata": {"resourceVersion": 7}, "spec": {}}', "metadata.resourceVersion"),
        (b'{"metadata": {"name": "other"}, "spec": {}}', "'other'"),
        (b'{"metadata": {"namespace": "other"}, "spec": {}}', "'other'"),
        (b'{"kind": "Pod", "spec": {}}', "'Pod'"),
        (b'{"apiVersion": "v1", "spec": {}}', "'v1'"),
    ],
)
def test_l13_doubtful_json_is_refused(method: str, body: bytes, named: str) -> None:
    _refused(request(method, body), Code.MALFORMED, named)


@pytest.mark.parametrize(("body", "media_type"), [(b"{}", JSON), (enveloped(b""), PROTOBUF), (b"k8s\x00", PROTOBUF)])
def test_l13_put_without_a_spec_is_not_a_release(body: bytes, media_type: str) -> None:
    _refused(request("PUT", body, media_type), Code.MALFORMED, "spec")


@pytest.mark.parametrize(
    ("body", "write"),
    [
        (GO_CLAIM, Write(holder="pod-a_ü", duration_s=15, version=VERSION)),
        (GO_RELEASE, Write(holder="", duration_s=1, version=VERSION)),
        (GO_NEGATIVE, Write(holder="pod-a", duration_s=-5, version=VERSION)),
        (GO_EMPTY, Write(holder="", version=VERSION)),
    ],
    ids=["claim", "release", "negative", "empty"],
)
def test_l13_protobuf_of_client_go_is_read(body: bytes, write: Write) -> None:
    assert _read("PUT", body, PROTOBUF) == write


def test_l13_truncated_protobuf_is_refused_unless_the_lease_is_complete() -> None:
    """The envelope ends with two empty fields of two bytes each."""
    found = {size: _read("PUT", GO_CLAIM[:size], PROTOBUF) for size in range(len(GO_CLAIM))}
    accepted = {size: write for size, write in found.items() if isinstance(write, Write)}
    assert accepted == dict.fromkeys((len(GO_CLAIM) - 4, len(GO_CLAIM) - 2), _read("PUT", GO_CLAIM, PROTOBUF))


def _nested(depth: int) -> bytes:
    data = b""
    for _ in range(depth):
        data = field(9, data)
    return data


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(enveloped(field(2, field(1, "a")) + field(2, field(2, 15))), id="merged messages"),
        pytest.param(enveloped(SPEC + field(2, b"")), id="an empty message later"),
        pytest.param(enveloped(field(2, field(1, "") + field(2, 1)) + SPEC), id="repeated values"),
        pytest.param(enveloped(field(1, field(6, "7"))) + field(2, SPEC), id="repeated bytes"),
        pytest.param(enveloped(field(9, 1) + b"\x49" + bytes(8) + b"\x4d" + bytes(4) + SPEC), id="unknown fields"),
        pytest.param(enveloped(_nested(5_000) + SPEC), id="deep"),
        pytest.param(enveloped(SPEC) + field(4, PROTOBUF), id="a content type"),
    ],
)
def test_l13_protobuf_fields_are_merged_replaced_and_skipped(body: bytes) -> None:
    assert _read("PUT", body, PROTOBUF) == CLAIMED


@pytest.mark.parametrize(
    ("body", "named"),
    [
        (CLAIM, "k8s"),
        (enveloped(SPEC, kind="Pod"), "'Pod'"),
        (enveloped(field(1, field(1, "other")) + SPEC), "metadata.name"),
        (enveloped(field(1, field(3, "other")) + SPEC), "metadata.namespace"),
        (enveloped(SPEC) + field(3, "gzip"), "contentEncoding"),
        (enveloped(SPEC) + field(4, JSON), "plain protobuf"),
        (enveloped(field(2, field(1, b"\xc3"))), "UTF-8"),
        (enveloped(field(2, field(1, 0))), "spec.holderIdentity"),
        (enveloped(field(2, b"\x0d" + bytes(4))), "spec.holderIdentity"),
        (enveloped(field(2, field(2, "1"))), "spec.leaseDurationSeconds"),
        (enveloped(field(2, field(2, 2**32 + 1))), "4294967297"),
        (enveloped(field(2, field(2, 2**64 + 1))), "64 bits"),
        (enveloped(field(2, b"\x10" + b"\x80" * 10 + b"\x00")), "64 bits"),
        (enveloped(field(2, b"\x10\x80")), "ends"),
        (enveloped(field(2, b"\x0a\x05")), "ends"),
        (enveloped(field(2, b"\x0a" + varint(-1))), "ends"),
        (enveloped(field(2, b"\x0a") + field(2, b"\x01a")), "ends"),
        (enveloped(field(2, b"\x4b" + field(1, "a") + b"\x4c")), "wire type 3"),
        (enveloped(field(2, bytes(8))), "number 0"),
        (enveloped(field(2, field(2**32 + 1, "a"))), "number 4294967297"),
    ],
)
def test_l13_doubtful_protobuf_is_refused(body: bytes, named: str) -> None:
    _refused(request("PUT", body, PROTOBUF), Code.MALFORMED, named)


@pytest.mark.parametrize(
    ("method", "media_type"),
    [
        ("PUT", MERGE),
        ("PUT", "application/cbor"),
        ("PUT", "application/yaml"),
        ("PATCH", PROTOBUF),
        ("PATCH", "application/json-patch+json"),
        ("PATCH", "application/apply-patch+yaml"),
    ],
)
def test_l13_other_media_types_are_refused(method: str, media_type: str) -> None:
    _refused(request(method, CLAIM, media_type), Code.UNSUPPORTED_MEDIA_TYPE, media_type, JSON)


def test_l13_compressed_body_is_refused() -> None:
    _refused(request("PUT", CLAIM, content_encoding="gzip"), Code.UNSUPPORTED_MEDIA_TYPE, "Content-Encoding", "gzip")
    assert read_write(request("PUT", CLAIM, content_encoding="identity"), SERVE_AS) == CLAIMED


@pytest.mark.parametrize("value", ["All", ""])
def test_l13_dry_run_is_refused(value: str) -> None:
    asked = request("PUT", CLAIM)
    asked.query["dryRun"] = value
    _refused(asked, Code.DRY_RUN, "dryRun")


def test_l13_body_may_have_64_kib() -> None:
    assert _read("PUT", CLAIM.ljust(BODY_BYTES_MAX)) == CLAIMED
    _refused(request("PUT", CLAIM.ljust(BODY_BYTES_MAX + 1)), Code.TOO_LARGE, str(BODY_BYTES_MAX))


def test_refusal_quotes_a_request_as_one_short_line() -> None:
    found = _read("PUT", json.dumps({"kind": "\x1b[2J\n" + "x" * 10_000}).encode())
    assert isinstance(found, Refusal)
    assert found.message.isprintable()
    assert len(found.message) < 500


@given(st.text(), st.integers(-(2**31), 2**31 - 1), st.text(), st.binary(), st.booleans())
def test_every_write_survives_each_encoding(
    holder: str, duration_s: int, version: str, unknown: bytes, is_ascii: bool
) -> None:
    write = Write(holder=holder, duration_s=duration_s, version=version)
    spec = {"holderIdentity": holder, "leaseDurationSeconds": duration_s}
    text = json.dumps({"metadata": {"resourceVersion": version}, "spec": spec}, ensure_ascii=is_ascii).encode()
    lease = field(1, field(6, version)) + field(2, field(1, holder) + field(8, unknown) + field(2, duration_s))
    assert _read("PUT", text) == _read("PATCH", text, MERGE) == _read("PUT", enveloped(lease), PROTOBUF) == write
