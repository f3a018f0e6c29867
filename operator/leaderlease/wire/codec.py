"""Encodes messages into size-limited, checksummed frames, and decodes them.

    frame = u32 length of the body | u8 FRAME_VERSION | u32 CRC32C of the body | body      (big endian)
    body  = msgpack array of at most MESSAGES_PER_FRAME_MAX tagged messages

- For any input, the decoder returns the messages that were sent, waits for more data, or raises
  ``RemoteProtocolError``. It never allocates memory based only on a length field.
- This module validates only types. Message handlers validate values such as ballots, names and durations.
- Messages keep their order, but are not delivered atomically. A sender may split a list across frames anywhere.
"""

import struct
from collections.abc import Sequence
from types import UnionType
from typing import Annotated, Any, Final, get_args

import google_crc32c
import msgspec

from leaderlease.errors import LocalProtocolError, RemoteProtocolError
from leaderlease.paxos.messages import Message
from leaderlease.wire.session import ClientMessage, Hello, NodeMessage, Refused
from leaderlease.wire.session.members import Endpoints

FRAME_VERSION: Final = 1
FRAME_BYTES_MAX: Final = 1 << 20
"""Maximum size of a frame in bytes, including its header."""
HEADER_BYTES: Final = 9
BODY_BYTES_MAX: Final = FRAME_BYTES_MAX - HEADER_BYTES
MESSAGE_BYTES_MAX: Final = BODY_BYTES_MAX - 1_024
"""Size to which a sender limits the items of a message. It leaves room for the other fields."""
MESSAGES_PER_FRAME_MAX: Final = 4096

PeerMessage = Message | Endpoints | Hello | Refused
"""The messages between members."""

_HEADER = struct.Struct(">IBI")
_pack = _HEADER.pack
_unpack_from = _HEADER.unpack_from
_crc32c = google_crc32c.value
_encode = msgspec.msgpack.Encoder().encode
_TLS_RECORDS = range(0x14, 0x19)


class Codec[Sends, Receives]:
    """Encodes and decodes the messages for one end of a connection.

    Args:
        sends: Union of the messages that ``encode`` takes.
        receives: Union of the messages that decoders return.
    """

    def __init__(self, *, sends: UnionType, receives: UnionType) -> None:
        self._kinds = frozenset(get_args(sends))
        bounded = msgspec.Meta(max_length=MESSAGES_PER_FRAME_MAX)
        # For mypy, a union that is known only at run time is not a type.
        array: Any = Annotated[list[receives], bounded]  # type: ignore[valid-type]
        self._decode = msgspec.msgpack.Decoder(array).decode

    def encode(self, messages: Sequence[Sends]) -> bytes:
        """Encode the messages, in order, into a single frame.

        Raises:
            LocalProtocolError: There are too many messages, the frame is too large, a message type is not in ``sends``,
                or a field cannot be encoded as msgpack.
        """
        if len(messages) > MESSAGES_PER_FRAME_MAX:
            raise LocalProtocolError(
                f"a frame must contain at most {MESSAGES_PER_FRAME_MAX} messages, got {len(messages)}; use encode_many"
            )
        body = self._body(messages)
        if len(body) > BODY_BYTES_MAX:
            raise LocalProtocolError(
                f"a frame body must be at most {BODY_BYTES_MAX} bytes, got {len(body)}; use encode_many"
            )
        return _pack(len(body), FRAME_VERSION, _crc32c(body)) + body

    def encode_many(self, messages: Sequence[Sends]) -> bytes:
        """Encode the messages in order, using as many frames as needed. An empty sequence produces no bytes.

        Raises:
            LocalProtocolError: A message is not in ``sends``, cannot be encoded, or is too large for a frame.
        """
        if 0 < len(messages) <= MESSAGES_PER_FRAME_MAX and len(body := self._body(messages)) <= BODY_BYTES_MAX:
            return _pack(len(body), FRAME_VERSION, _crc32c(body)) + body
        frames: list[bytes] = []
        for start in range(0, len(messages), MESSAGES_PER_FRAME_MAX):
            self._split(messages[start : start + MESSAGES_PER_FRAME_MAX], frames)
        return b"".join(frames)

    def decoder(self) -> Decoder[Receives]:
        """Create a decoder for the incoming data on one connection."""
        return Decoder(self._decode)

    def _body(self, messages: Sequence[Sends]) -> bytes:
        kinds = self._kinds
        for message in messages:
            if type(message) not in kinds:
                raise LocalProtocolError(f"{type(message).__name__} cannot be sent from this side of the connection")
        try:
            return _encode(messages)
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            raise LocalProtocolError(f"could not encode a message: {error}") from error

    def _split(self, messages: Sequence[Sends], frames: list[bytes]) -> None:
        body = self._body(messages)
        if len(body) <= BODY_BYTES_MAX:
            frames.append(_pack(len(body), FRAME_VERSION, _crc32c(body)) + body)
        elif len(messages) == 1:
            raise LocalProtocolError(
                f"{type(messages[0]).__name__} message of {len(body)} bytes exceeds the frame size limit of "
                f"{BODY_BYTES_MAX} bytes"
            )
        else:
            middle = len(messages) // 2
            self._split(messages[:middle], frames)
            self._split(messages[middle:], frames)


class Decoder[Receives]:
    """Incrementally decodes the bytes received on one connection into messages.

    At most one incomplete frame is buffered. The decoder cannot recover from an error, because the next frame boundary
    is unknown.
    """

    __slots__ = ("_buffer", "_decode", "_failure", "_needed")

    def __init__(self, decode: Any) -> None:
        self._decode = decode
        self._buffer = bytearray()
        self._needed = 0
        self._failure = ""

    @property
    def pending_bytes(self) -> int:
        """The number of bytes buffered for an incomplete frame. A nonzero value at EOF indicates truncation."""
        return len(self._buffer)

    def feed(self, data: bytes | bytearray | memoryview) -> list[Receives]:
        """Consume received bytes, and return the messages from all frames that are now complete.

        Args:
            data: The received bytes, which need not end at a frame boundary. No reference to ``data`` is retained.

        Returns:
            The decoded messages, in the order in which they were sent.

        Raises:
            RemoteProtocolError: The data contains an invalid frame. Messages decoded earlier in the same call are
                discarded.
        """
        if self._failure:
            raise RemoteProtocolError(self._failure)
        if self._buffer:
            self._buffer += data
            # Compare only the length until the frame is complete, so that many small reads stay cheap.
            if len(self._buffer) < self._needed:
                return []
            data = bytes(self._buffer)
            self._buffer.clear()
        elif type(data) is not bytes:
            data = bytes(data)
        try:
            return self._frames(data)
        except RemoteProtocolError as error:
            self._failure = str(error)
            self._buffer.clear()
            raise

    def _frames(self, data: bytes) -> list[Receives]:
        messages: list[Receives] = []
        start = 0
        size = len(data)
        while size - start >= HEADER_BYTES:
            length, version, checksum = _unpack_from(data, start)
            if version != FRAME_VERSION or length > BODY_BYTES_MAX:
                raise RemoteProtocolError(_why_not_a_header(data[start : start + HEADER_BYTES]))
            body_start = start + HEADER_BYTES
            end = body_start + length
            if end > size:
                self._buffer_rest(data, start, HEADER_BYTES + length)
                return messages
            body = data[body_start:end]
            if _crc32c(body) != checksum:
                raise RemoteProtocolError(f"checksum mismatch in a frame of {length} bytes")
            decoded = self._messages(body)
            if end == size and not start:
                return decoded
            messages += decoded
            start = end
        if start < size:
            # No length reaches 2^24, so a nonzero first byte is already an error. A TLS alert has only 7 bytes.
            if data[start]:
                raise RemoteProtocolError(_why_not_a_header(data[start:]))
            self._buffer_rest(data, start, HEADER_BYTES)
        return messages

    def _buffer_rest(self, data: bytes, start: int, needed: int) -> None:
        self._buffer += data[start:] if start else data
        self._needed = needed

    def _messages(self, body: bytes) -> list[Receives]:
        try:
            # msgspec allocates memory for the elements that exist, not for those that a length field announces.
            decoded: list[Receives] = self._decode(body)
        except msgspec.ValidationError as error:
            raise RemoteProtocolError(f"received a frame with an invalid or unsupported message: {error}") from error
        except (msgspec.DecodeError, ValueError, OverflowError, RecursionError) as error:
            raise RemoteProtocolError(f"the frame body is not valid msgpack: {error}") from error
        return decoded


def _why_not_a_header(head: bytes) -> str:
    if len(head) == HEADER_BYTES:
        length, version, _ = _unpack_from(head)
        if version == FRAME_VERSION:
            return f"a frame of {length} bytes was announced, but at most {BODY_BYTES_MAX} are allowed"
        if not head[0]:
            return f"frame version {version} is not supported; the supported version is {FRAME_VERSION}"
    if head[0] in _TLS_RECORDS and head[1:2] in (b"", b"\x03"):
        return "the other side uses TLS, but this side does not: check the TLS settings of both"
    return f"the other side does not speak this protocol: its bytes begin with {head!r}"


PEER: Codec[PeerMessage, PeerMessage] = Codec(sends=PeerMessage, receives=PeerMessage)
"""The codec for both ends of a connection between members."""
CLIENT: Codec[ClientMessage, NodeMessage] = Codec(sends=ClientMessage, receives=NodeMessage)
"""The codec for the client's end of a session."""
NODE: Codec[NodeMessage, ClientMessage] = Codec(sends=NodeMessage, receives=ClientMessage)
"""The codec for the node's end of a session."""
