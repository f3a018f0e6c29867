"""Where a member is dialled, how often, and which address it announces to clients (F3, F11). Pure."""

import ipaddress
from collections.abc import Collection
from typing import Final

from leaderlease.backoff import doubled, jittered
from leaderlease.parsing.hosts import is_loopback, parse_listen
from leaderlease.wire.session.members import MemberEndpoint

BACKOFF_FIRST_S: Final = 0.05
BACKOFF_MAX_S: Final = 2.0
"""Bounds of the time from the start of one attempt to the start of the next, at each address of a missing member."""
PAUSE_SHARE: Final = 0.7
"""The share of that time between two rounds. The rest is left for head starts, lookups and a busy event loop."""
ROUND_MAX_S: Final = PAUSE_SHARE * BACKOFF_MAX_S
"""After this time, the next round begins even if attempts of the last one are still waiting."""


def pause_s(failures: int, chance: float) -> float:
    """Return the time between the starts of two rounds. It doubles with each failure.

    Args:
        chance: From 0 to 1; 0 halves the time.
    """
    limit_s = doubled(failures + 1, first=BACKOFF_FIRST_S, longest=BACKOFF_MAX_S)
    return jittered(PAUSE_SHARE * limit_s, chance=chance)


def addresses_to_dial(
    *, announced: str, configured: str, stored: str, last_used: str, taken: Collection[str]
) -> list[str]:
    """Return the addresses at which a member may be, the most likely one first.

    Args:
        announced: From its latest hello; may be empty, like ``configured``.
        configured: From ``--peers``.
        stored: From the configuration.
        last_used: Where it answered last.
        taken: Addresses of this node, and of the nodes that it is connected to.
    """
    known = [one for one in dict.fromkeys((announced, configured, stored)) if one and one not in taken]
    return sorted(known, key=lambda one: one != last_used)


def own_endpoint(member: str, *, listen_client: str, peer_address: str, bound_port: int = 0) -> MemberEndpoint:
    """Return where clients reach this node. If it listens on every address, that is its host in ``--peers``.

    Args:
        bound_port: The port that the system chose for port 0. Without it, such a node has no address yet.
    """
    host, port = parse_listen(listen_client, "--listen-client")
    peer_host = peer_address.strip().rpartition(":")[0].strip("[]")
    host = peer_host if _is_unspecified(host) else host
    port = port or bound_port
    if not port or _is_unspecified(host):
        return MemberEndpoint(member)
    return MemberEndpoint(member, f"[{host}]:{port}" if ":" in host else f"{host}:{port}", peer_host)


def own_names(*addresses: str) -> list[str]:
    """Return the DNS names in the addresses at which this node listens."""
    hosts = [address.strip().rpartition(":")[0].strip("[]") for address in addresses]
    return [host for host in hosts if host and not _is_address(host)]


def endpoint_for_remote(endpoint: MemberEndpoint, *, is_local: bool) -> MemberEndpoint:
    """Return what remains of an endpoint at the other end of a connection: a loopback address stays on its machine."""
    return endpoint if is_local or not is_loopback(endpoint.address) else MemberEndpoint(endpoint.member)


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _is_unspecified(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return not host
