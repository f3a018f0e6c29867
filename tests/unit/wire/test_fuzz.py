"""Tests that, for any input, the decoder returns the sent messages, waits, or raises ``RemoteProtocolError``."""

import struct
import tracemalloc
from collections.abc import Iterable

import google_crc32c
import msgspec
import pytest

from leaderlease.errors import RemoteProtocolError
from leaderlease.paxos import messages as peer
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.wire.codec import (
    BODY_BYTES_MAX,
    HEADER_BYTES,
    MESSAGES_PER_FRAME_MAX,
    PEER,
    Decoder,
    PeerMessage,
)
from support import messages as said

BALLOT = Ballot(300, "member-1", 7)
FRAMES: list[list[PeerMessage]] = [
    [peer.Ping(1, 2)],
    [peer.Accept(1, "default/lease", BALLOT, Value(3, Holder("pod", "uid", "0" * 32), None, 5, 6, b"body"))],
    [],
    [peer.Accepted("a", BALLOT), peer.Renewed(9, (1, 2), (300,)), peer.Vacant("ключ", 2**53)],
    [peer.Renew(1, 2, "member-1", 3, tuple(peer.RenewItem(f"k{i}", i, bytes([i])) for i in range(20)))],
]
STREAM = b"".join(map(PEER.encode, FRAMES))
SENT = [message for frame in FRAMES for message in frame]


def framed(body: bytes, version: int = 1) -> bytes:
    """Wrap any body in a frame with a valid header."""
    return struct.pack(">IBI", len(body), version, google_crc32c.value(body)) + body


def with_extra_field(rest: bytes) -> bytes:
    """Return a frame body containing a ``DigestRequest`` with ``rest`` appended as an unknown fourth field."""
    return b"\x91\x95\xa1g\x01\x02\xc0" + rest


def renew_with(items: bytes) -> bytes:
    """Return a frame body containing a ``Renew`` message whose item list is the raw bytes ``items``."""
    return b"\x91\x96\xa1r\x01\x02\xa1m\x03" + items


def feed_all(decoder: Decoder[PeerMessage], chunks: Iterable[bytes]) -> list[PeerMessage]:
    """Feed all chunks to the decoder, and return the decoded messages."""
    return [message for chunk in chunks for message in decoder.feed(chunk)]


def fed(chunks: Iterable[bytes]) -> tuple[list[PeerMessage], str]:
    """Decode the chunks. Return the messages before the first error, and the error message or an empty string."""
    decoder = PEER.decoder()
    received: list[PeerMessage] = []
    for chunk in chunks:
        try:
            received += decoder.feed(chunk)
        except RemoteProtocolError as error:
            return received, str(error)
    return received, ""


def single_bytes(data: bytes) -> list[bytes]:
    """Split the data into one-byte chunks."""
    return [data[i : i + 1] for i in range(len(data))]


def assert_refused(data: bytes, what: str) -> None:
    """Assert that decoding fails with the error ``what``, whether the data is fed all at once or byte by byte."""
    for chunks in ([data], single_bytes(data)):
        decoder = PEER.decoder()
        with pytest.raises(RemoteProtocolError, match=what):
            feed_all(decoder, chunks)
        with pytest.raises(RemoteProtocolError, match=what):
            decoder.feed(PEER.encode([peer.Ping(1, 2)]))
        assert decoder.pending_bytes == 0


def test_decoder_waits_for_rest_of_truncated_stream() -> None:
    """Every prefix yields the messages of its complete frames. Feeding the rest yields the remaining messages."""
    ends = [sum(len(PEER.encode(frame)) for frame in FRAMES[:count]) for count in range(len(FRAMES) + 1)]
    for size in range(len(STREAM) + 1):
        decoder = PEER.decoder()
        received = decoder.feed(STREAM[:size])
        whole = max(count for count, end in enumerate(ends) if end <= size)
        assert received == [message for frame in FRAMES[:whole] for message in frame]
        assert decoder.pending_bytes == size - ends[whole]
        assert received + decoder.feed(STREAM[size:]) == SENT
        assert decoder.pending_bytes == 0


def test_decoding_byte_by_byte_matches_decoding_all_at_once() -> None:
    assert fed(single_bytes(STREAM)) == fed([STREAM]) == (SENT, "")


@pytest.mark.parametrize("bit", range(8))
def test_bit_flip_never_produces_corrupt_message(bit: int) -> None:
    """The decoder returns no messages from the corrupt frame or from any later frame."""
    for position in range(len(STREAM)):
        damaged = bytearray(STREAM)
        damaged[position] ^= 1 << bit
        received, failure = fed(single_bytes(bytes(damaged)))
        assert received == SENT[: len(received)], position
        assert len(received) < len(SENT), position
        at_once, failure_at_once = fed([bytes(damaged)])
        assert bool(failure) == bool(failure_at_once), position
        assert at_once == ([] if failure else received), position


@pytest.mark.parametrize(
    ("data", "what"),
    [
        pytest.param(framed(b"\x90", version=2), "frame version 2", id="newer version"),
        pytest.param(framed(b"\x90", version=0), "frame version 0", id="version 0"),
        pytest.param(b"\x00\x00\x00\x01\x01\x00\x00\x00\x00\x90", "checksum", id="wrong CRC"),
        pytest.param(framed(b""), "msgpack", id="empty body"),
        pytest.param(framed(b"\x91"), "msgpack", id="truncated body"),
        pytest.param(framed(b"\x90\x90"), "msgpack.*trailing", id="two values"),
        pytest.param(framed(b"\xc1"), "msgpack", id="unused code"),
        pytest.param(framed(b"\x91\x93\xa1v\xa1\xff\x01"), "msgpack.*(?i:utf-8)", id="not UTF-8"),
        pytest.param(framed(b"\x80"), "Expected `array`", id="map"),
        pytest.param(framed(b"\x91\xc0"), "Expected `array`", id="null message"),
        pytest.param(framed(b"\x91\x90"), "length 1", id="message without a tag"),
        pytest.param(framed(b"\x91\x92\xa2??\x01"), "Invalid value", id="unknown tag"),
        pytest.param(framed(b"\x91\x92\xa1i\x01"), "length 3, got 2", id="field missing"),
        pytest.param(framed(b"\x91\x93\xa1i\xa11\x02"), "Expected `int`, got `str`", id="wrong type"),
        pytest.param(framed(b"\x91\x92\xa2ka\x01"), "Invalid value", id="client's message to a peer"),
        pytest.param(
            framed(msgspec.msgpack.encode([["i", 1, 1]] * (MESSAGES_PER_FRAME_MAX + 1))),
            f"length <= {MESSAGES_PER_FRAME_MAX}",
            id="too many messages",
        ),
        pytest.param(framed(with_extra_field(b"\x91" * 100_000)), "msgpack", id="deep nesting, cut"),
        # As deep as a frame allows: the size of the stack is the only limit.
        pytest.param(framed(with_extra_field(b"\x91" * 1_000_000 + b"\x01")), "msgpack", id="deep nesting"),
        pytest.param(framed(with_extra_field(b"\x81\x01" * 500_000 + b"\x01")), "msgpack", id="deep maps"),
    ],
)
def test_decoder_rejects_malformed_frame_and_all_later_input(data: bytes, what: str) -> None:
    """Each kind of corruption has its own error message. Afterwards, the decoder rejects even valid frames."""
    assert_refused(data, what)


@pytest.mark.parametrize(
    ("data", "what"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", f"{said.OTHER_PROTOCOL}.* b'G"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "TLS"),
        (b"\x15\x03\x03\x00\x02\x02\x46", "TLS"),
        (b"\xff" * 3, said.OTHER_PROTOCOL),
    ],
    ids=["HTTP", "TLS client", "TLS alert", "noise"],
)
def test_decoder_rejects_data_from_other_protocols_with_a_descriptive_error(data: bytes, what: str) -> None:
    """The error helps to diagnose a wrong port or TLS setting. The TLS alert is shorter than a frame header."""
    assert_refused(data, what)


@pytest.mark.parametrize("length", [BODY_BYTES_MAX + 1, 2**24 - 1, 2**24, 2**32 - 1])
def test_oversized_frame_is_rejected_before_its_body_arrives(length: int) -> None:
    decoder = PEER.decoder()
    with pytest.raises(RemoteProtocolError, match=f"{length} bytes"):
        decoder.feed(struct.pack(">IBI", length, 1, 0))
    assert decoder.pending_bytes == 0


def test_header_with_maximum_body_length_is_accepted() -> None:
    decoder = PEER.decoder()
    assert decoder.feed(struct.pack(">IBI", BODY_BYTES_MAX, 1, 0)) == []
    assert decoder.pending_bytes == HEADER_BYTES


@pytest.mark.parametrize(
    "body",
    [
        b"\xdd\xff\xff\xff\xff",
        renew_with(b"\xdd\xff\xff\xff\xff"),
        renew_with(b"\xdd\x00\xff\xff\xff\x93"),
        with_extra_field(b"\xdf\xff\xff\xff\xff"),
        b"\x91\x93\xa1v\xdb\xff\xff\xff\xff",
        b"\x91\x93\xa1v\xdb\x7f\xff\xff\xff",
    ],
)
def test_huge_length_prefix_in_body_does_not_cause_large_allocation(body: bytes) -> None:
    decoder = PEER.decoder()
    data = framed(body)
    tracemalloc.start()
    try:
        with pytest.raises(RemoteProtocolError):
            decoder.feed(data)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1 << 20
