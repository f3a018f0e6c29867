"""A TCP load balancer on loopback, whose only backend can go away without losing its state."""

import contextlib
import socket
import threading

from support.program import free_ports

CHUNK_BYTES = 64 << 10


class Balancer:
    """Forwards the connections at ``port`` to the port ``target``."""

    def __init__(self, target: int) -> None:
        (self.port,) = free_ports(1)
        self._target = target
        self._sockets: list[socket.socket] = []
        self._copies: list[threading.Thread] = []
        self.open()

    def open(self) -> None:
        """Accept connections."""
        self._is_open = True
        self._listener = socket.create_server(("127.0.0.1", self.port), backlog=socket.SOMAXCONN)
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def close(self) -> None:
        """End all connections, and refuse new ones."""
        # Otherwise a client could repeat its request on a connection that ends a moment later.
        self._is_open = False
        _end([self._listener], [self._accepting])
        _end(self._sockets, self._copies)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, server = self._listener.accept()[0], socket.socket()
                self._sockets += (client, server)
                server.connect_ex(("127.0.0.1", self._target))
                for ends in ((client, server), (server, client)):
                    self._copies.append(threading.Thread(target=self._copy, args=ends, daemon=True))
                    self._copies[-1].start()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(CHUNK_BYTES)) and self._is_open:
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_WR)


def _end(sockets: list[socket.socket], users: list[threading.Thread]) -> None:
    for one in sockets:
        with contextlib.suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)
    while users:
        users.pop().join()
    while sockets:
        sockets.pop().close()
