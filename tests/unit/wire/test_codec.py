"""Tests for the frame codec: round trips of all message types, arbitrary chunking of the stream, and size limits."""

import struct
import types
from collections.abc import Sequence
from functools import cache
from typing import Any, Union, get_args, get_origin, get_type_hints

import google_crc32c
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from leaderlease.errors import LocalProtocolError
from leaderlease.paxos import messages as peer
from leaderlease.wire import session
from leaderlease.wire.codec import (
    BODY_BYTES_MAX,
    CLIENT,
    FRAME_BYTES_MAX,
    HEADER_BYTES,
    MESSAGES_PER_FRAME_MAX,
    NODE,
    PEER,
    Codec,
    PeerMessage,
)
from leaderlease.wire.session import members

DIRECTIONS: dict[str, tuple[Codec[Any, Any], Codec[Any, Any], types.UnionType]] = {
    "peer": (PEER, PEER, PeerMessage),
    "client": (CLIENT, NODE, session.ClientMessage),
    "node": (NODE, CLIENT, session.NodeMessage),
}
EXAMPLES = 25
"""The number of examples per message type. The fuzzer tries as many as time allows."""
KINDS = [
    pytest.param(sender, receiver, kind, id=f"{side}-{kind.__name__}")
    for side, (sender, receiver, union) in DIRECTIONS.items()
    for kind in get_args(union)
]
SCALARS: dict[Any, st.SearchStrategy[Any]] = {
    bool: st.booleans(),
    int: st.integers(-(2**63), 2**64 - 1),
    float: st.floats(allow_nan=False),
    str: st.text(),
    bytes: st.binary(),
    type(None): st.none(),
}


def test_every_message_class_is_registered_with_a_codec() -> None:
    """A receiver cannot decode a message whose class is missing from the codecs' union types."""
    known = {kind for _, _, union in DIRECTIONS.values() for kind in get_args(union)}
    written = {
        kind
        for module in (peer, session, members)
        for name, kind in vars(module).items()
        if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and name[0] != "_" and kind.__struct_config__.tag
    }
    assert written == known


@cache
def anything(kind: Any) -> st.SearchStrategy[Any]:
    """Generate arbitrary values that match the type annotation ``kind`` and can be encoded with MessagePack."""
    if kind in SCALARS:
        return SCALARS[kind]
    if get_origin(kind) in (types.UnionType, Union):
        return st.one_of(*map(anything, get_args(kind)))
    if get_origin(kind) is tuple:
        first, *rest = get_args(kind)
        if rest == [...]:
            return st.lists(anything(first), max_size=3).map(tuple)
        return st.tuples(*map(anything, (first, *rest)))
    hints = get_type_hints(kind)
    return st.builds(kind, **{field: anything(hints[field]) for field in kind.__struct_fields__})


def pings(count: int) -> list[PeerMessage]:
    """Return ``count`` distinct Ping messages."""
    return [peer.Ping(number, 0) for number in range(count)]


def frame_sizes(data: bytes) -> list[int]:
    """Return the size of each frame in ``data``, including its header."""
    sizes, start = [], 0
    while start < len(data):
        sizes.append(HEADER_BYTES + int.from_bytes(data[start : start + 4], "big"))
        start += sizes[-1]
    return sizes


@pytest.mark.parametrize(("sender", "receiver", "kind"), KINDS)
@settings(max_examples=EXAMPLES)
@given(st.data())
def test_every_message_type_survives_encode_decode_round_trip(
    sender: Codec[Any, Any], receiver: Codec[Any, Any], kind: type[msgspec.Struct], data: st.DataObject
) -> None:
    messages = data.draw(st.lists(anything(kind), min_size=1, max_size=3))
    received = receiver.decoder().feed(sender.encode(messages))
    assert received == messages
    assert {type(message) for message in received} == {kind}


@pytest.mark.parametrize("side", DIRECTIONS)
@settings(max_examples=EXAMPLES)
@given(st.data())
def test_decoding_is_independent_of_chunk_boundaries(side: str, data: st.DataObject) -> None:
    sender, receiver, union = DIRECTIONS[side]
    lists = data.draw(st.lists(st.lists(anything(union), max_size=2), max_size=4))
    stream = b"".join(map(sender.encode, lists))
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=6)))
    decoder = receiver.decoder()
    received = []
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        received += decoder.feed(stream[start:end])
    assert received == [message for messages in lists for message in messages]
    assert decoder.pending_bytes == 0


@pytest.mark.parametrize("container", [bytes, bytearray, memoryview])
def test_decoder_is_unaffected_by_reuse_of_read_buffer(container: type) -> None:
    """A transport may overwrite its read buffer as soon as ``feed`` returns."""
    messages = [peer.Renew(1, 2, "m", 3, (peer.RenewItem("k", 1, b"digest"),))]
    frame = PEER.encode(messages)
    decoder = PEER.decoder()
    received = []
    for part in (frame[:20], frame[20:] + frame):
        buffer = bytearray(part)
        received += decoder.feed(container(buffer))
        buffer[:] = bytes(len(buffer))
    assert received == messages * 2


def test_encoded_frame_matches_the_version_1_wire_format() -> None:
    """The frame layout is part of the protocol, so it must never change for version 1."""
    body = b"\x91\x94\xa1g\x05\x07\xc0"
    assert PEER.encode([peer.DigestRequest(5, 7)]) == struct.pack(">IBI", 7, 1, google_crc32c.value(body)) + body


def test_fields_appended_by_newer_version_are_ignored() -> None:
    """Messages are encoded as arrays, so a newer sender can add fields at the end."""
    body = msgspec.msgpack.encode([["g", 5, 7, None, {"new": [1, None]}]])
    frame = struct.pack(">IBI", len(body), 1, google_crc32c.value(body)) + body
    assert PEER.decoder().feed(frame) == [peer.DigestRequest(5, 7)]


def test_empty_message_list_encodes_to_no_bytes() -> None:
    """A frame without messages is also valid, and decodes to an empty list."""
    assert PEER.encode_many([]) == b""
    assert PEER.decoder().feed(PEER.encode([])) == []
    assert PEER.decoder().feed(b"") == []


def test_encoder_enforces_the_maximum_frame_size() -> None:
    overhead = len(PEER.encode([peer.Vacant("k" * 70_000, 1)])) - 70_000
    largest = peer.Vacant("k" * (FRAME_BYTES_MAX - overhead), 1)
    frame = PEER.encode([largest])
    assert len(frame) == FRAME_BYTES_MAX == BODY_BYTES_MAX + HEADER_BYTES
    assert PEER.decoder().feed(frame) == [largest]
    with pytest.raises(LocalProtocolError, match="encode_many"):
        PEER.encode([peer.Vacant(largest.key + "k", 1)])


def test_encoder_enforces_the_maximum_number_of_messages_per_frame() -> None:
    fullest = pings(MESSAGES_PER_FRAME_MAX)
    assert PEER.decoder().feed(PEER.encode(fullest)) == fullest
    with pytest.raises(LocalProtocolError, match="encode_many"):
        PEER.encode([*fullest, peer.Ping(0, 0)])


@pytest.mark.parametrize(
    "messages",
    [
        pings(3),
        pings(2 * MESSAGES_PER_FRAME_MAX + 1),
        [peer.Vacant(str(number) * 400_000, number) for number in range(7)],
        tuple(pings(MESSAGES_PER_FRAME_MAX + 1)),
    ],
    ids=["few", "many", "large", "tuple"],
)
def test_encode_many_splits_messages_into_valid_frames_in_order(messages: Sequence[PeerMessage]) -> None:
    stream = PEER.encode_many(messages)
    assert max(frame_sizes(stream)) <= FRAME_BYTES_MAX
    assert PEER.decoder().feed(stream) == list(messages)


def test_encode_many_uses_single_frame_when_messages_fit() -> None:
    assert PEER.encode_many(pings(5)) == PEER.encode(pings(5))


def test_encode_many_rejects_single_oversized_message() -> None:
    """A single message cannot be split across frames."""
    with pytest.raises(LocalProtocolError, match="Vacant message of 1048584 bytes"):
        PEER.encode_many([peer.Ping(1, 1), peer.Vacant("k" * (FRAME_BYTES_MAX - 2), 1)])


@pytest.mark.parametrize(
    ("codec", "message"),
    [
        (CLIENT, session.KeptAlive(1, 1)),
        (NODE, session.KeepAlive(1)),
        (PEER, session.KeepAlive(1)),
        (CLIENT, peer.Ping(1, 1)),
        (PEER, {"tag": "i"}),
    ],
)
def test_encoder_rejects_a_message_type_that_the_sender_is_not_allowed_to_send(
    codec: Codec[Any, Any], message: object
) -> None:
    """Sending such a message is a local bug, so the error is raised at the sender instead of the receiver."""
    with pytest.raises(LocalProtocolError, match=type(message).__name__):
        codec.encode([message])


@pytest.mark.parametrize(
    "message", [peer.Ping(2**64, 0), peer.Ping(-(2**63) - 1, 0), peer.Vacant("\ud800", 1), peer.Vacant(object(), 1)]
)
def test_encoder_rejects_values_that_msgpack_cannot_represent(message: PeerMessage) -> None:
    """The cases are integers beyond 64 bits, a lone surrogate and an arbitrary object."""
    with pytest.raises(LocalProtocolError):
        PEER.encode([message])
