"""How many connections the endpoint keeps open, given the process's limit of open files."""

import logging
from typing import Final, NamedTuple

from leaderlease.base.open_files import raise_limit

UPSTREAM_MAX: Final = 1_000
"""The most connections to the API server (L18)."""
CLIENTS_MAX: Final = 2_000
"""The most connections from clients. It exceeds ``UPSTREAM_MAX``, so passed requests cannot occupy them all."""
RESERVED: Final = 256
"""File descriptors for the quorum, for probes and for files."""

log = logging.getLogger("leaderlease.endpoint")


class Limits(NamedTuple):
    """The most connections of each kind."""

    clients: int
    upstream: int


def fitting(descriptors: int) -> Limits:
    """Return the limits for a process that may open that many files."""
    usable = max(descriptors - RESERVED, descriptors // 2)
    upstream = min(UPSTREAM_MAX, usable // 3)
    return Limits(clients=min(CLIENTS_MAX, usable - upstream), upstream=upstream)


def raise_descriptor_limit() -> Limits:
    """Raise the soft limit of open files as far as needed and allowed, and return the limits that fit it."""
    wanted = CLIENTS_MAX + UPSTREAM_MAX + RESERVED
    reachable = raise_limit(wanted)
    if reachable == wanted:
        return Limits(clients=CLIENTS_MAX, upstream=UPSTREAM_MAX)
    limits = fitting(reachable)
    log.info(
        "at most %d client connections, not %d: the hard limit of open files is %d",
        limits.clients,
        CLIENTS_MAX,
        reachable,
    )
    return limits
