"""Derives the maximum number of client connections from the process's open file limit.

Some file descriptors are reserved for the node itself. Otherwise clients could use them all, leaving the node unable to
reject connections, respond to probes or open its data files.
"""

import logging
from typing import Final

from leaderlease.base.open_files import raise_limit

CONNECTIONS_MAX: Final = 20_000
"""Maximum number of client connections per node."""
RESERVED: Final = 512
"""File descriptors reserved for HTTP, peers, storage, certificates, handshakes and rejecting excess clients."""

logger = logging.getLogger("leaderlease.node")


def raise_descriptor_limit() -> int:
    """Increase the soft open file limit as needed, and return the maximum number of client connections.

    The soft limit is never increased beyond the hard limit.
    """
    wanted = CONNECTIONS_MAX + RESERVED
    limit = raise_limit(wanted)
    if limit == wanted:
        return CONNECTIONS_MAX
    fitting = max(limit - RESERVED, limit // 2)
    logger.info(
        "at most %d client connections, not %d: the hard limit of open files is %d", fitting, CONNECTIONS_MAX, limit
    )
    return fitting
