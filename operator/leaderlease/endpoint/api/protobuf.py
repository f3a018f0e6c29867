"""Reads a Lease in the protobuf encoding of Kubernetes, which client-go sends by default.

The ``protobuf`` package would add 2.8 MiB, a schema and a generator, to replace 50 lines that read ten fields.

- As in every protobuf decoder, unknown fields are skipped, the last occurrence of a value wins, and the occurrences of
  a message are merged.
- Only the messages named here are opened, so the depth of the input does not matter.
- Nothing is truncated or repaired. A number that is out of range and text that is not UTF-8 are errors.
"""

from collections.abc import Iterator
from typing import Final, cast

from leaderlease.endpoint.api.fields import Fields, MalformedError

MEDIA_TYPE: Final = "application/vnd.kubernetes.protobuf"
MAGIC: Final = b"k8s\x00"
VARINT_BYTES_MAX: Final = 10
FIELD_NUMBER_MAX: Final = (1 << 29) - 1

_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
"""The size of the values of each wire type that has a fixed size."""


def decode(body: bytes) -> Fields:
    """Return the fields of the Lease in a ``runtime.Unknown`` envelope.

    Raises:
        MalformedError: The body is not such a Lease.
    """
    if not body.startswith(MAGIC):
        raise MalformedError("a protobuf body must begin with 'k8s' and a zero byte")
    envelope = _Message([body[len(MAGIC) :]])
    if envelope.text(3, "contentEncoding") or envelope.text(4, "contentType") not in (None, "", MEDIA_TYPE):
        raise MalformedError("the protobuf envelope must contain plain protobuf, without a contentEncoding")
    type_meta = _Message(envelope.delimited(1, "typeMeta"))
    lease = _Message(envelope.delimited(2, "raw")[-1:])
    metadata = _Message(lease.delimited(1, "metadata"))
    parts = lease.delimited(2, "spec")
    spec = _Message(parts)
    return Fields(
        api_version=type_meta.text(1, "apiVersion") or "",
        kind=type_meta.text(2, "kind") or "",
        name=metadata.text(1, "metadata.name") or "",
        namespace=metadata.text(3, "metadata.namespace") or "",
        version=metadata.text(6, "metadata.resourceVersion") or "",
        has_spec=bool(parts),
        holder=spec.text(1, "spec.holderIdentity"),
        duration_s=spec.integer(2, "spec.leaseDurationSeconds"),
    )


class _Message:
    """The fields of one message, merged from its occurrences."""

    def __init__(self, parts: list[bytes]) -> None:
        self._fields: dict[int, list[tuple[int, int | bytes]]] = {}
        """The wire type and value of each occurrence, by the field's number."""
        for part in parts:
            for number, wire_type, value in _split(part):
                self._fields.setdefault(number, []).append((wire_type, value))

    def delimited(self, number: int, name: str) -> list[bytes]:
        """Return each occurrence of a field that holds bytes, text or a message."""
        return cast("list[bytes]", self._values(number, _DELIMITED, name))

    def text(self, number: int, name: str) -> str | None:
        """Return the value of a string field, or None if it is absent."""
        if not (values := self.delimited(number, name)):
            return None
        try:
            return values[-1].decode()
        except UnicodeDecodeError:
            raise MalformedError(f"{name} must be valid UTF-8") from None

    def integer(self, number: int, name: str) -> int | None:
        """Return the value of a signed integer field, or None if it is absent."""
        values = cast("list[int]", self._values(number, _VARINT, name))
        if not values:
            return None
        return values[-1] - (1 << 64) if values[-1] >> 63 else values[-1]

    def _values(self, number: int, wire_type: int, name: str) -> list[int | bytes]:
        found = self._fields.get(number, ())
        for given, _ in found:
            if given != wire_type:
                raise MalformedError(f"{name} has the protobuf wire type {given}; it must have {wire_type}")
        return [value for _, value in found]


def _split(data: bytes) -> Iterator[tuple[int, int, int | bytes]]:
    """Yield the number, wire type and value of each field."""
    position = 0
    while position < len(data):
        tag, position = _varint(data, position)
        number, wire_type = tag >> 3, tag & 7
        if not 1 <= number <= FIELD_NUMBER_MAX:
            raise MalformedError(f"a protobuf field has the number {number}; it must be 1 to {FIELD_NUMBER_MAX}")
        if wire_type == _VARINT:
            value, position = _varint(data, position)
            yield number, wire_type, value
            continue
        if wire_type == _DELIMITED:
            size, position = _varint(data, position)
        elif wire_type in _FIXED_BYTES:
            size = _FIXED_BYTES[wire_type]
        else:
            raise MalformedError(f"protobuf field {number} has the wire type {wire_type}; it must be 0, 1, 2 or 5")
        if position + size > len(data):
            raise MalformedError(f"the protobuf message ends in the middle of field {number}")
        yield number, wire_type, data[position : position + size]
        position += size


def _varint(data: bytes, position: int) -> tuple[int, int]:
    """Return the unsigned number that begins at ``position``, and the position after it."""
    # Nearly all tags and sizes have one byte.
    if position < len(data) and data[position] < 0x80:
        return data[position], position + 1
    value = 0
    for index, byte in enumerate(data[position : position + VARINT_BYTES_MAX]):
        value |= (byte & 0x7F) << (7 * index)
        if byte < 0x80 and not value >> 64:
            return value, position + index + 1
    if len(data) - position < VARINT_BYTES_MAX:
        raise MalformedError("the protobuf message ends in the middle of a number")
    raise MalformedError("a protobuf number has more than 64 bits")
