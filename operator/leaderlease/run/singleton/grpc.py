"""The kubelet's ``grpc`` action: one call of ``grpc.health.v1.Health/Check``.

grpcio would add 19 MB to each pod's copy. Each of the two messages has one field, so they need no protobuf library.
"""

import os
import socket
from typing import Final

from h2 import events
from h2.connection import H2Connection
from h2.exceptions import H2Error

from leaderlease.conventions.singleton import VARIABLE_ADDRESS
from leaderlease.run.singleton import network

STREAM: Final = 1
READ_BYTES: Final = 16 << 10
PREFIX_BYTES: Final = 5
"""Before each message: whether it is compressed, and its length."""
SERVICE_TAG: Final = b"\x0a"
STATUS_TAG: Final = b"\x08"
SERVING: Final = b"\x01"
STATUSES: Final = {b"\x02": "NOT_SERVING", b"\x03": "SERVICE_UNKNOWN"}


def check(host: str, port: str, service: str, *, is_tls: bool) -> str:
    """Return why a service is not ``SERVING``, or an empty string. An empty service is the whole server."""
    host = host or os.environ[VARIABLE_ADDRESS]
    headers = {
        ":method": "POST",
        ":scheme": "https" if is_tls else "http",
        ":authority": network.authority_of(host, port),
        ":path": "/grpc.health.v1.Health/Check",
        "content-type": "application/grpc",
        "te": "trailers",  # codespell:ignore
        "user-agent": "kube-probe/1",
    }
    connection = network.connect(host, port)
    if is_tls:
        connection = network.with_tls(connection, host, "h2")
    with connection:
        try:
            fields, body = _call(connection, headers, _request(service))
        except H2Error as error:
            return f"the response is not HTTP/2: {error!r}"
    if "grpc-status" not in fields:
        return f"the response is not gRPC: HTTP status {fields.get(':status')}"
    if fields["grpc-status"] != "0":
        return f"gRPC status {fields['grpc-status']} {fields.get('grpc-message', '')}".strip()
    message = body[PREFIX_BYTES:]
    status = message[1:2] if message.startswith(STATUS_TAG) else b""
    return "" if status == SERVING else f"the service is {STATUSES.get(status, 'UNKNOWN')}"


def _request(service: str) -> bytes:
    name = os.fsencode(service)
    length, rest = bytearray(), len(name)
    while rest > 0x7F:
        length.append(rest & 0x7F | 0x80)
        rest >>= 7
    message = SERVICE_TAG + bytes([*length, rest]) + name if name else b""
    return len(message).to_bytes(PREFIX_BYTES) + message


def _call(connection: socket.socket, headers: dict[str, str], request: bytes) -> tuple[dict[str, str], bytes]:
    """Return the headers and trailers, and the body. The window of HTTP/2 is never extended, so it limits the body."""
    http = H2Connection()
    http.initiate_connection()
    http.send_headers(STREAM, list(headers.items()))
    http.send_data(STREAM, request, end_stream=True)
    fields: dict[str, str] = {}
    body = b""
    while True:
        connection.sendall(http.data_to_send())
        if not (data := connection.recv(READ_BYTES)):
            raise ConnectionError("the server has closed the connection without a gRPC response")
        for event in http.receive_data(data):
            if isinstance(event, events.ResponseReceived | events.TrailersReceived):
                fields |= {os.fsdecode(name): os.fsdecode(value) for name, value in event.headers}
            elif isinstance(event, events.DataReceived):
                body += event.data
            elif isinstance(event, events.StreamEnded):
                return fields, body
            elif isinstance(event, events.StreamReset):
                raise ConnectionError(f"the server has reset the request: {event.error_code!r}")
