"""Finds the members that are not among a command's endpoints, at the addresses that the nodes announce.

- An address is used only if the announced member answers there. Through a tunnel, it may lead nowhere, or to the node
  of another quorum.
- The SDK's rule for announced addresses applies: the check of the certificate must be no weaker than at the given
  endpoints.
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from leaderlease.cli.connection import Connection
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.client.transport.routes import Routes
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.session.members import Endpoints, MemberEndpoint

ANSWER_S: Final = 1.5
"""How long each step of the search waits for a silent node."""


async def ask_members(connection: Connection) -> dict[str, NodeStatus]:
    """Return the status of each node that answers promptly, by endpoint. Announced members are included."""
    given = await _ask_statuses(connection, connection.endpoints)
    return given | await ask_announced(connection, given)


async def ask_announced(connection: Connection, given: Mapping[str, NodeStatus]) -> dict[str, NodeStatus]:
    """Return the status of each further member that answers promptly, by endpoint.

    Args:
        given: The answers of the connection's own endpoints. Nobody is asked if there is an endpoint for each member.
    """
    if connection.has_all_nodes or all(one.members_total <= len(connection.endpoints) for one in given.values()):
        return {}
    known = {status.member for status in given.values()}
    missing = [one for one in await _announced(connection, tuple(given)) if one.member not in known]
    routes = Routes(parse_endpoints(connection.endpoints), has_tls=connection.tls is not None)
    routes.learn(Endpoints(tuple(missing)))
    # A connection to one endpoint cannot ask for another name in the certificate.
    usable = (str(route) for route in routes.learned if not route.certified)
    found = await _ask_statuses(connection, usable)
    wanted = {one.member for one in missing}
    return {endpoint: status for endpoint, status in found.items() if status.member in wanted}


def with_endpoints(connection: Connection, endpoints: Iterable[str]) -> Connection:
    """Return the connection with these endpoints after its own."""
    return dataclasses.replace(connection, endpoints=tuple(dict.fromkeys((*connection.endpoints, *endpoints))))


async def _announced(connection: Connection, endpoints: tuple[str, ...]) -> Sequence[MemberEndpoint]:
    from leaderlease.client.requester import Requester

    members: list[Sequence[MemberEndpoint]] = [()]
    with contextlib.suppress(LeaderLeaseError, TimeoutError):
        async with (
            asyncio.timeout(ANSWER_S),
            dataclasses.replace(connection, endpoints=endpoints).connected() as client,
        ):
            await client.status()  # The node announces the members before it answers.
            Requester.of(client).follow_members(members.append)
    return members[-1]


async def _ask_statuses(connection: Connection, endpoints: Iterable[str]) -> dict[str, NodeStatus]:
    async def ask(endpoint: str) -> tuple[str, NodeStatus | None]:
        with contextlib.suppress(LeaderLeaseError, TimeoutError):
            async with asyncio.timeout(ANSWER_S), connection.connected([endpoint]) as client:
                return endpoint, await client.status()
        return endpoint, None

    return {endpoint: status for endpoint, status in await asyncio.gather(*map(ask, endpoints)) if status is not None}
