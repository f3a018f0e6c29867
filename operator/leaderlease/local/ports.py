"""Finds free ports on 127.0.0.1 for the nodes of a local quorum.

There is a delay between choosing a port and binding it. To prevent other processes from choosing the same port in that
time, each process reserves a block of ports and allocates from it. A block is reserved by binding an abstract Unix
socket, which the kernel releases when the process exits.
"""

import errno
import os
import socket
from collections import deque
from typing import Final

from leaderlease.errors import ConfigError

FREE_PORT_MIN: Final = 15_000
FREE_PORT_MAX: Final = 32_000
"""The range from which free ports are chosen.

It lies below the kernel's ephemeral ports, so that an outgoing connection cannot take a node's port during a restart.
"""
BLOCK_PORTS: Final = 120
BLOCKS: Final = (FREE_PORT_MAX - FREE_PORT_MIN) // BLOCK_PORTS
CLAIMS_MAX: Final = 3
"""Maximum number of port blocks that a process keeps reserved.

Older reservations can be released because the nodes have already bound those ports.
"""

_block = os.getpid() % BLOCKS
_unused: list[int] = []
"""The first port of each unallocated three-port range in the most recently reserved block."""
_claims: deque[int] = deque()
"""File descriptors of the sockets that reserve port blocks, oldest first."""


def free_ports() -> int:
    """Find three consecutive free ports and return the first.

    Raises:
        ConfigError: No three consecutive ports are free.
    """
    for _ in range(BLOCKS):
        while _unused:
            first = _unused.pop(0)
            if all(is_free(port) for port in range(first, first + 3)):
                return first
        _claim_next_block()
    raise ConfigError(
        f"could not find three consecutive free ports between {FREE_PORT_MIN} and {FREE_PORT_MAX} on 127.0.0.1"
    )


def is_free(port: int) -> bool:
    """Return whether a server can listen on this port now."""
    try:
        with socket.create_server(("127.0.0.1", port)):
            return True
    except OSError:
        return False


def _claim_next_block() -> None:
    """Reserve the next port block and add its ports to the pool, unless another process has already reserved it."""
    global _block
    _block = (_block + 1) % BLOCKS
    first = FREE_PORT_MIN + _block * BLOCK_PORTS
    try:
        with socket.socket(socket.AF_UNIX) as claim:
            claim.bind(f"\0leaderlease-ports-{first}")
            _claims.append(claim.detach())
    except OSError as error:
        # Where abstract sockets do not exist or are forbidden, the block is used without a claim.
        if error.errno == errno.EADDRINUSE:
            return
    if len(_claims) > CLAIMS_MAX:
        os.close(_claims.popleft())
    _unused.extend(range(first, first + BLOCK_PORTS, 3))
