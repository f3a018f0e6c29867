"""Computes how many clients this process can serve: the limit of open files, less what the process needs itself.

Without this limit, a process without free descriptors could not refuse clients, answer probes or open its disk.
"""

import logging
import resource
from typing import Final

CONNECTIONS_MAX: Final = 20_000
"""Client connections of one node."""
RESERVED: Final = 512
"""Descriptors for HTTP, members, the disk, certificates, handshakes, and clients that are being refused."""

logger = logging.getLogger("leaderlease.node")


def raise_descriptor_limit() -> int:
    """Raise the soft limit as far as needed and allowed; return how many client connections fit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = CONNECTIONS_MAX + RESERVED
    reachable = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < reachable:
        resource.setrlimit(resource.RLIMIT_NOFILE, (reachable, hard))
        soft = reachable
    limit = wanted if soft == resource.RLIM_INFINITY else min(wanted, soft)
    if limit == wanted:
        return CONNECTIONS_MAX
    fitting = max(limit - RESERVED, limit // 2)
    logger.info(
        "at most %d client connections, not %d: the hard limit of open files is %d", fitting, CONNECTIONS_MAX, limit
    )
    return fitting
