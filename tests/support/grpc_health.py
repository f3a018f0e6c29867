"""A server of ``grpc.health.v1.Health/Check``, for probes."""

import contextlib
import socket
import ssl
import threading
from collections.abc import Mapping

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection

UNKNOWN, SERVING, NOT_SERVING = b"", b"\x08\x01", b"\x08\x02"
"""The responses, as protobuf writes them."""
NOT_FOUND = "5"


class HealthServer:
    """Answers with the response of each service. Names have at most 127 bytes."""

    def __init__(self, host: str, responses: Mapping[str, bytes], tls: ssl.SSLContext | None = None) -> None:
        self._responses = {
            _framed(name.encode() and bytes([10, len(name.encode())]) + name.encode()): _framed(response)
            for name, response in responses.items()
        }
        self._tls = tls
        self._socket = socket.create_server((host, 0))
        self.port = self._socket.getsockname()[1]
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop listening."""
        self._socket.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._socket.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                plain = self._socket.accept()[0]
                with contextlib.suppress(OSError), plain:
                    connection = self._tls.wrap_socket(plain, server_side=True) if self._tls else plain
                    with connection:
                        self._serve(connection)

    def _serve(self, connection: socket.socket) -> None:
        http = H2Connection(H2Configuration(client_side=False))
        http.initiate_connection()
        while data := connection.recv(4096):
            for event in http.receive_data(data):
                if isinstance(event, events.DataReceived):
                    headers = [(":status", "200"), ("content-type", "application/grpc")]
                    if response := self._responses.get(event.data):
                        http.send_headers(event.stream_id, headers)
                        http.send_data(event.stream_id, response)
                        http.send_headers(event.stream_id, [("grpc-status", "0")], end_stream=True)
                    else:
                        http.send_headers(event.stream_id, [*headers, ("grpc-status", NOT_FOUND)], end_stream=True)
            connection.sendall(http.data_to_send())


def _framed(message: bytes) -> bytes:
    return len(message).to_bytes(5) + message
