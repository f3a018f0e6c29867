"""Finds free ports of 127.0.0.1 for the nodes of a local quorum.

A node opens its ports some time after they were chosen. So that no other process chooses them meanwhile, each process
takes its ports from a block that it has claimed. A claim is an abstract Unix socket, which ends with the process.
"""

import errno
import os
import socket
from collections import deque
from typing import Final

from leaderlease.errors import ConfigError

FREE_PORT_MIN: Final = 15_000
FREE_PORT_MAX: Final = 32_000
"""Free ports are taken from here: below those that the kernel gives to outgoing connections, which could take the port
of a node between two of its starts."""
BLOCK_PORTS: Final = 120
BLOCKS: Final = (FREE_PORT_MAX - FREE_PORT_MIN) // BLOCK_PORTS
CLAIMS_MAX: Final = 3
"""Blocks that one process keeps. The nodes of earlier blocks have long since opened their ports."""

_block = os.getpid() % BLOCKS
_unused: list[int] = []
"""The first port of each group of three in the latest block that is not used yet."""
_claims: deque[int] = deque()
"""File descriptors of the claims, the oldest first."""


def free_ports() -> int:
    """Return the first of three free ports in a row.

    Raises:
        ConfigError: There are none.
    """
    for _ in range(BLOCKS):
        while _unused:
            first = _unused.pop(0)
            if all(is_free(port) for port in range(first, first + 3)):
                return first
        _claim_next_block()
    raise ConfigError(
        f"cannot find three consecutive free ports between {FREE_PORT_MIN} and {FREE_PORT_MAX} of 127.0.0.1"
    )


def is_free(port: int) -> bool:
    """Return whether a server can listen on this port now."""
    try:
        with socket.create_server(("127.0.0.1", port)):
            return True
    except OSError:
        return False


def _claim_next_block() -> None:
    """Move on to the next block, and take its ports unless another process has claimed it."""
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
