"""Finds the members that are not among a command's endpoints, at the addresses that the nodes announce.

- An address is used only if the announced member answers there. Through a tunnel, it may lead nowhere, or to the node
  of another quorum.
- The SDK's rule for announced addresses applies: the check of the certificate must be no weaker than at the given
  endpoints.
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Mapping, Sequence, Set
from typing import Final

from leaderlease.cli.connection import Connection
from leaderlease.cli.survey import announced_to, ask_each, ask_status
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.client.transport.routes import Routes
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.session.members import Endpoints, MemberEndpoint

ANSWER_S: Final = 1.5
"""How long each step of the search waits for a silent node."""


class KnownEndpoints:
    """The endpoints of a command: those that were given, and those at which further members have answered.

    It remembers what the nodes have announced, so a member is also found after the node that announced it has failed.
    """

    def __init__(self, given: Connection) -> None:
        self._given = given
        self._announced = self._new_routes() if not given.has_all_nodes else None
        self._found: dict[str, str] = {}
        """The endpoint of each further member, by its UUID."""

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The given endpoints, and then the further ones."""
        return tuple(dict.fromkeys((*self._given.endpoints, *sorted(self._found.values()))))

    @property
    def connection(self) -> Connection:
        """The connection to all of these."""
        return dataclasses.replace(self._given, endpoints=self.endpoints)

    async def ask_all(self) -> dict[str, NodeStatus]:
        """Return the status of each node that answers promptly, by endpoint. Announced members are included."""
        given = await _ask_statuses(self._given)
        return given | await self.complete(given)

    async def complete(self, answers: Mapping[str, NodeStatus]) -> dict[str, NodeStatus]:
        """Like ``search``, but ask nobody if an endpoint was given for each member."""
        is_complete = all(one.members_total <= len(self._given.endpoints) for one in answers.values())
        return {} if is_complete else await self.search(answers)

    async def search(self, answers: Mapping[str, NodeStatus]) -> dict[str, NodeStatus]:
        """Add the members that are not among ``answers``, and return the status of those that answer promptly."""
        if self._announced is None:
            return {}
        if answers and (members := await _announced(self._given, tuple(answers))):
            self._announced.learn(Endpoints(tuple(members)))
        known = {status.member for status in answers.values()}
        missing = {one.member: one for one in self._announced.members if one.member not in known}
        routes = self._new_routes()
        routes.learn(Endpoints(tuple(missing.values())))
        # A connection to one endpoint cannot ask for another name in the certificate.
        usable = tuple(str(route) for route in routes.learned if not route.certified)
        statuses = await _ask_statuses(dataclasses.replace(self._given, endpoints=usable))
        found = {endpoint: status for endpoint, status in statuses.items() if status.member in missing}
        self._found |= {status.member: endpoint for endpoint, status in found.items()}
        return found

    def forget_all_but(self, members: Set[str]) -> None:
        """Forget the further endpoints of nodes that are no longer members."""
        self._found = {member: endpoint for member, endpoint in self._found.items() if member in members}

    def _new_routes(self) -> Routes:
        return Routes(parse_endpoints(self._given.endpoints), has_tls=self._given.tls is not None)


async def _announced(connection: Connection, endpoints: tuple[str, ...]) -> Sequence[MemberEndpoint]:
    with contextlib.suppress(LeaderLeaseError, TimeoutError):
        async with (
            asyncio.timeout(ANSWER_S),
            dataclasses.replace(connection, endpoints=endpoints).connected() as client,
        ):
            await client.status()
            return announced_to(client)
    return ()


async def _ask_statuses(connection: Connection) -> dict[str, NodeStatus]:
    answers = await ask_each(connection, ask_status, patience_s=ANSWER_S)
    return {endpoint: one.status for endpoint, one in answers.items() if one.status is not None}
