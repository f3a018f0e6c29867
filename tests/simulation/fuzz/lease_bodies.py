"""Fuzzes the Lease endpoint's decoders for JSON and protobuf.

Any body must give a write or a refusal that can be sent. An accepted JSON body must mean the same to a second parser.
A protobuf body may not change its meaning when fields are added that do not matter, or when it is cut short.
"""

import json

import msgspec

from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.api.answers import status_response
from leaderlease.endpoint.api.bodies import read_write
from leaderlease.endpoint.messages import Refusal, Write
from simulation.fuzz.source import Source
from support import lease_bodies as bodies
from support.lease_bodies import MERGE, PROTOBUF, SERVE_AS, enveloped, field, request

MESSAGE_CHARS_MAX = 5_000
"""A message quotes 400 characters, each of which may need an escape."""


def _read(method: str, body: bytes, media_type: str | None) -> Write | None:
    found = read_write(request(method, body, media_type), SERVE_AS)
    if isinstance(found, Refusal):
        assert found.code is Code.MALFORMED
        assert found.message.isprintable()
        assert len(found.message) <= MESSAGE_CHARS_MAX
        assert json.loads(status_response(found, SERVE_AS).body)["code"] == 400
        return None
    assert msgspec.json.decode(msgspec.json.encode(found), type=Write) == found
    assert found.duration_s is None or -(2**31) <= found.duration_s < 2**31
    assert found.holder is not None or method == "PATCH"
    return found


class _Spec(msgspec.Struct, rename="camel"):
    holder_identity: str | msgspec.UnsetType | None = msgspec.UNSET
    lease_duration_seconds: int | msgspec.UnsetType | None = msgspec.UNSET


class _Lease(msgspec.Struct):
    spec: _Spec = msgspec.field(default_factory=_Spec)


def _json(method: str, body: bytes) -> None:
    if (write := _read(method, body, MERGE if method == "PATCH" else None)) is None:
        return
    try:
        lease = msgspec.json.decode(body)
    except msgspec.DecodeError, RecursionError:
        # msgspec also refuses lone surrogates and huge floats in fields that the endpoint does not read.
        lease = json.loads(body)
    spec = msgspec.convert({"spec": lease["spec"]} if "spec" in lease else {}, _Lease).spec
    absent = None if method == "PATCH" else ""
    assert write.holder == (absent if spec.holder_identity is msgspec.UNSET else spec.holder_identity or "")
    duration = spec.lease_duration_seconds
    assert write.duration_s == (None if duration is msgspec.UNSET else duration or 0)


def _protobuf(body: bytes, cut: int) -> None:
    if (write := _read("PUT", body, PROTOBUF)) is not None:
        assert _read("PUT", body + field(99, b"\xff"), PROTOBUF) == write
        _read("PUT", body[:cut], PROTOBUF)


def _spec(spec: bytes, cut: int) -> None:
    body = enveloped(field(2, spec))
    if (write := _read("PUT", body, PROTOBUF)) is None:
        return
    assert _read("PUT", body[: cut % len(body)], PROTOBUF) is None, "a truncated body was accepted"
    assert _read("PUT", enveloped(field(2, spec) + field(2, field(99, 1))), PROTOBUF) == write
    named = _read("PUT", enveloped(field(2, spec) + field(2, field(1, "last"))), PROTOBUF)
    assert named == msgspec.structs.replace(write, holder="last")


def one_input(data: bytes) -> None:
    """Decode the input as a JSON body, a protobuf body, or the spec within a valid protobuf body."""
    source = Source(data)
    kind, cut = source.whole(0, 3), source.whole(0, 255)
    match kind:
        case 0 | 1:
            _json(("PUT", "PATCH")[kind], source.rest())
        case 2:
            _protobuf(source.rest(), cut)
        case _:
            _spec(source.rest(), cut)


_JSON = (
    b'{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":"my.controller",'
    b'"namespace":"kube-system","resourceVersion":"7"},"spec":{"holderIdentity":"pod-a","leaseDurationSeconds":15}}',
    b'{"spec":{"holderIdentity":null,"leaseDurationSeconds":null,"renewTime":"2027-01-15T08:00:00.123456Z"}}',
    b'{"metadata":{"$setElementOrder/finalizers":[[1.5e3,true]]},"spec":{"leaseDurationSeconds":1}}',
    rb'{"spec":{"$patch":"replace","holderIdentity":"\ud83d\ude00"}}',
)
SAMPLES = (
    *(bytes([kind, 0]) + body for kind in (0, 1) for body in _JSON),
    *(b"\x02\x40" + body for body in (bodies.GO_CLAIM, bodies.GO_RELEASE, bodies.GO_NEGATIVE, bodies.GO_EMPTY)),
    b"\x03\x28" + field(1, "pod-a") + field(2, 15) + field(3, field(1, 1_800_000_000)),
    b"\x03\x28" + field(2, -1) + b"\x49" + bytes(8) + b"\x4d" + bytes(4),
)
