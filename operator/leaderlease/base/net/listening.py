"""Chooses the addresses on which a server listens, and the length of its queue.

- An empty host and ``::`` mean all addresses of every family that the kernel has. In most dual-stack clusters, probes
  and Services use IPv4, and asyncio would open ``::`` for IPv6 alone.
- ``0.0.0.0`` means IPv4 alone, because the firewall of such a machine may not cover IPv6.
"""

import asyncio
import socket

from leaderlease.base.parsing.hosts import is_unspecified


def bind_address(host: str, port: int) -> tuple[str, int]:
    """Return the host and port for ``loop.create_server``, given the result of ``parse_listen``.

    Raises:
        OSError: The port is 0, and none is free.
    """
    if host == "0.0.0.0" or not is_unspecified(host):
        return host, port
    if port == 0 and socket.has_dualstack_ipv6():
        # The loop opens one socket for each family, and each would get a different port.
        with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as probe:
            port = probe.getsockname()[1]
    return "", port


def set_backlog(server: asyncio.Server, connections: int) -> None:
    """Set how many connections may wait in the kernel, without changing how many the loop accepts at a time."""
    for listener in server.sockets:
        with listener.dup() as copy:
            copy.listen(connections)
