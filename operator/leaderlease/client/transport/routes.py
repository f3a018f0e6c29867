"""Where a session connects: its own endpoints first, then those of the members, which nodes tell it (F11). Pure.

Rule 1: a learned endpoint gets at least the TLS checks of the client's own. If all of those are names, the certificate
        of a learned IP address is compared, too.
Rule 2: a learned endpoint gets the token only over TLS.
"""

import contextlib
import ipaddress
from collections.abc import Sequence
from typing import Final, NamedTuple

from leaderlease.client.transport.endpoints import Endpoint, parse_endpoint
from leaderlease.errors import ConfigError
from leaderlease.parsing.hosts import is_host
from leaderlease.paxos.membership import MEMBERS_MAX
from leaderlease.wire.session.members import Endpoints, MemberEndpoint

LEARNED_MAX: Final = MEMBERS_MAX
"""Members whose endpoints a session keeps."""


class Route(NamedTuple):
    """One way to a node.

    Attributes:
        certified: The name or IP address that the certificate must show. Empty treats the host like an own endpoint's.
    """

    endpoint: Endpoint
    is_learned: bool = False
    certified: str = ""

    def __str__(self) -> str:
        return str(self.endpoint)

    def may_get_token(self, *, has_tls: bool) -> bool:
        """Return whether the hello may carry the token (rule 2)."""
        return has_tls or not self.is_learned


class Routes:
    """The routes of one session.

    Args:
        own: The endpoints that the application gave.
        has_tls: The session uses TLS.
    """

    def __init__(self, own: Sequence[Endpoint], *, has_tls: bool) -> None:
        self.own = tuple(map(Route, own))
        self.learned: tuple[Route, ...] = ()
        self._compares_names = has_tls and not any(_is_address(endpoint.host) for endpoint in own)
        self._members: dict[str, MemberEndpoint] = {}

    @property
    def members(self) -> tuple[MemberEndpoint, ...]:
        """The members that were announced last."""
        return tuple(self._members.values())

    def learn(self, message: Endpoints) -> None:
        """Forget former members. A member for which the node knows no address keeps its last one."""
        self._members = {
            one.member: one if one.address else self._members.get(one.member, one)
            for one in message.members[:LEARNED_MAX]
        }
        routes: list[Route] = []
        for member in self._members.values():
            with contextlib.suppress(ConfigError):
                routes += self._routes_to(member)
        own = {route.endpoint for route in self.own}
        self.learned = tuple(route for route in dict.fromkeys(routes) if route.endpoint not in own)

    def in_order(self, current: Route) -> list[Route]:
        """Return the own routes and then the learned ones, each in a circle that begins at the current route."""
        return [*_starting_with(current, self.own), *_starting_with(current, self.learned)]

    def _routes_to(self, member: MemberEndpoint) -> list[Route]:
        endpoint = parse_endpoint(member.address)
        if not self._compares_names or not _is_address(endpoint.host):
            return [Route(endpoint, is_learned=True)]
        if is_host(member.peer_host) and not _is_address(member.peer_host):
            return [Route(endpoint, is_learned=True, certified=member.peer_host)]
        # The node has no name. Its certificate may list its address, or be the one that all nodes share.
        return [Route(endpoint, is_learned=True, certified=name) for name in (endpoint.host, self.own[0].endpoint.host)]


def _starting_with(first: Route, routes: Sequence[Route]) -> list[Route]:
    at = routes.index(first) if first in routes else 0
    return [*routes[at:], *routes[:at]]


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return True
