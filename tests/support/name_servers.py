"""DNS servers in a test's network namespaces, and the resolver configuration that points processes to them."""

import socket
import socketserver
import struct
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.processes import Place

HEADER_BYTES = 12
TYPE_A = 1
FOUND, NO_SUCH_NAME = 0x8580, 0x8583
"""The flags of an authoritative answer."""


class NameServer(socketserver.UDPServer):
    """A DNS server with fixed IPv4 addresses. It drops all queries while ``is_dead`` is set."""

    def __init__(self, host: str, addresses: Mapping[str, str]) -> None:
        super().__init__((host, 53), socketserver.BaseRequestHandler)
        self.is_dead = False
        self._addresses = addresses

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Answer one query."""
        if not self.is_dead:
            self.socket.sendto(self._answer(request[0]), client_address)

    def _answer(self, query: bytes) -> bytes:
        labels, at = [], HEADER_BYTES
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        address = self._addresses.get(".".join(labels))
        record = b""
        if address and int.from_bytes(query[at + 1 : at + 3]) == TYPE_A:
            record = struct.pack("!HHHIH", 0xC000 + HEADER_BYTES, TYPE_A, 1, 0, 4) + socket.inet_aton(address)
        header = struct.pack("!HHHHH", FOUND if address else NO_SUCH_NAME, 1, bool(record), 0, 0)
        return query[:2] + header + query[HEADER_BYTES : at + 5] + record


@contextmanager
def name_server(place: Place, addresses: Mapping[str, str]) -> Iterator[NameServer]:
    """Run a DNS server in the network namespace of ``place``."""
    with place.call(lambda: NameServer(place.host, addresses)) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def resolve_at(places: Sequence[Place], servers: Sequence[Place], file: Path) -> None:
    """Make new processes in ``places`` query these servers in order, each with the default timeout of 5 s."""
    file.write_text("".join(f"nameserver {server.host}\n" for server in servers))
    for place in places:
        # ``ip netns exec`` gives each command its own mount namespace, so the host's resolv.conf is unaffected.
        assert place.prefix[:3] == ("ip", "netns", "exec")
        place.prefix += ("sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', str(file))
