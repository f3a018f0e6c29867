"""Pure functions that choose peer addresses, reconnect delays and the address advertised to clients (F3, F11)."""

import ipaddress
from collections.abc import Collection
from typing import Final

from leaderlease.base.backoff import doubled, jittered
from leaderlease.base.parsing.hosts import bracketed, is_loopback, is_unspecified, parse_listen
from leaderlease.wire.session.members import MemberEndpoint

BACKOFF_FIRST_S: Final = 0.05
BACKOFF_MAX_S: Final = 2.0
"""The initial and maximum interval between connection attempts to each address of an unreachable member."""
PAUSE_SHARE: Final = 0.7
"""The fraction of the backoff interval to wait between rounds of connection attempts.

The remainder is a margin for staggered attempts, DNS lookups and a busy event loop.
"""
ROUND_MAX_S: Final = PAUSE_SHARE * BACKOFF_MAX_S
"""Time after which a new round of connection attempts starts, even if earlier attempts are still pending."""


def pause_s(failures: int, chance: float) -> float:
    """Return the interval between rounds of connection attempts, which doubles with each failure up to a limit.

    Args:
        chance: A random number from 0 to 1, used for jitter. A value of 0 halves the interval.
    """
    limit_s = doubled(failures + 1, first=BACKOFF_FIRST_S, longest=BACKOFF_MAX_S)
    return jittered(PAUSE_SHARE * limit_s, chance=chance)


def addresses_to_dial(
    *, announced: str, configured: str, stored: str, last_used: str, taken: Collection[str]
) -> list[str]:
    """Return the addresses to try when connecting to a member, most likely address first.

    Args:
        announced: The address from the member's latest hello message. May be empty.
        configured: The address from ``--peers``. May be empty.
        stored: The address in the stored cluster configuration.
        last_used: The address at which the member last responded.
        taken: Addresses to skip because they belong to this node or to an already connected node.
    """
    known = [one for one in dict.fromkeys((announced, configured, stored)) if one and one not in taken]
    return sorted(known, key=lambda one: one != last_used)


def own_endpoint(member: str, *, listen_client: str, peer_address: str, bound_port: int = 0) -> MemberEndpoint:
    """Return the endpoint at which clients can reach this node.

    If the node listens on all interfaces, its host from ``--peers`` is used.

    Args:
        bound_port: The port that the OS assigned if port 0 was configured. Until it is known, the address is empty.
    """
    host, port = parse_listen(listen_client, "--listen-client")
    peer_host = peer_address.strip().rpartition(":")[0].strip("[]")
    host = peer_host if is_unspecified(host) else host
    port = port or bound_port
    if not port or is_unspecified(host):
        return MemberEndpoint(member)
    return MemberEndpoint(member, f"{bracketed(host)}:{port}", peer_host)


def own_names(*addresses: str) -> list[str]:
    """Return the hosts in the given ``host:port`` addresses that are DNS names rather than IP addresses."""
    hosts = [address.strip().rpartition(":")[0].strip("[]") for address in addresses]
    return [host for host in hosts if host not in ("", "*") and not _is_address(host)]


def endpoint_for_remote(endpoint: MemberEndpoint, *, is_local: bool) -> MemberEndpoint:
    """Return the endpoint to advertise over a connection. Loopback addresses are not advertised to other machines."""
    return endpoint if is_local or not is_loopback(endpoint.address) else MemberEndpoint(endpoint.member)


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
