"""Asks Linux for the listener of one port, with the lookup of ``sock_diag(7)``. No packet is sent to the port.

The lookup takes constant time. A read of ``/proc/net/tcp`` that reaches the last listener makes the kernel scan its
hash table of connections, which all pods of the host share. That can take milliseconds.
"""

import socket
import struct
from typing import Final

NETLINK_SOCK_DIAG: Final = 4
SOCK_DIAG_BY_FAMILY: Final = 20
NLM_F_REQUEST: Final = 1
TCP_LISTEN: Final = 10
LOOPBACK: Final = socket.inet_aton("127.0.0.1")
NO_COOKIE: Final = b"\xff" * 8
REQUEST: Final = struct.Struct("=IHH8x BB2xI 2s2x16s16x4x8s")
"""``nlmsghdr`` (length, type, flags), ``inet_diag_req_v2`` (family, protocol, states), and ``inet_diag_sockid`` (local
port, local address, cookie)."""
REPLY: Final = struct.Struct("=4xH10x xB2x 2s")
"""The type of the ``nlmsghdr``, and the state and the local port of the ``inet_diag_msg``."""


def finds_listener(port: int) -> bool:
    """Return whether the kernel has a listener for this TCP port on 127.0.0.1, which includes one for all addresses.

    False proves nothing: the application may listen on another address, and the lookup may be missing or forbidden.
    """
    number = port.to_bytes(2, "big")
    header = (REQUEST.size, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST)
    request = REQUEST.pack(*header, socket.AF_INET, socket.IPPROTO_TCP, 1 << TCP_LISTEN, number, LOOPBACK, NO_COOKIE)
    try:
        # Each lookup has its own socket, so that it cannot read the reply to an earlier one.
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
            kernel.send(request, socket.MSG_DONTWAIT)
            reply = kernel.recv(REPLY.size, socket.MSG_DONTWAIT)
    except OSError:
        return False
    return len(reply) == REPLY.size and REPLY.unpack(reply) == (SOCK_DIAG_BY_FAMILY, TCP_LISTEN, number)
