"""Lets the kernel end a dead connection to the API server. A watch can be silent, and HTTP/1.1 has no ping (L18)."""

import socket
import struct
from typing import Final

KEEPALIVE_IDLE_S: Final = 15
KEEPALIVE_INTERVAL_S: Final = 5
UNACKNOWLEDGED_MAX_MS: Final = 30_000
"""The kernel ends a connection whose peer has acknowledged neither data nor keepalives for that long."""
REVIEW_S: Final = 5.0
"""How often ``review`` must be called."""

_TCP_INFO: Final = struct.Struct("3xBB19xI")
"""Of Linux's ``struct tcp_info``: ``tcpi_probes``, ``tcpi_backoff`` and ``tcpi_unacked``."""


def detect_death(connected: socket.socket) -> None:
    """Set keepalive and the user timeout."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MAX_MS)


def review(connected: socket.socket) -> None:
    """Suspend the user timeout while the peer is alive, but does not read.

    Linux applies that timeout to a closed window too. It would end an ``exec`` whose command reads no input for a
    while, although back pressure has no time limit (L17).
    """
    probes, backoff, unacknowledged = _TCP_INFO.unpack(
        connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    )
    # The kernel is probing a closed window, and at most the latest probe is unanswered.
    is_held_back = backoff > 0 and unacknowledged == 0 and probes <= 1
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0 if is_held_back else UNACKNOWLEDGED_MAX_MS)
