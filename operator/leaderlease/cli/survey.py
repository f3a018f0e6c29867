"""Queries the state of every endpoint, including nodes that are waiting to join a quorum or have stopped voting."""

import asyncio
import time

import msgspec

from leaderlease.cli.connection import Connection
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.reasons import reason_at
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.standing import Standing


class Seen(msgspec.Struct, frozen=True):
    """The results of querying one endpoint.

    Attributes:
        status: The node's full status. Available only if the node is serving clients.
        standing: The node's lifecycle state, such as voting or waiting. Available from any node that responds.
        failure: The error message if the status query failed.
    """

    endpoint: str
    status: NodeStatus | None = None
    standing: Standing | None = None
    round_trip_ms: float | None = None
    failure: str = ""

    @property
    def reason(self) -> str:
        """The problem reported by the node, falling back to the query error. Empty if there is neither."""
        return (self.standing.reason if self.standing is not None else "") or self.failure


async def survey(connection: Connection) -> list[Seen]:
    """Query all endpoints concurrently, and return the results in endpoint order."""
    asked = asyncio.gather(*(_ask_status(connection, endpoint) for endpoint in connection.endpoints))
    answers, standings = await asyncio.gather(asked, ask_standings(connection, connection.timeout_s))
    return [msgspec.structs.replace(one, standing=standing) for one, standing in zip(answers, standings, strict=True)]


async def ask_standings(connection: Connection, timeout_s: float) -> list[Standing | None]:
    """Return each node's lifecycle state, such as voting or waiting, with None for nodes that do not respond."""

    async def ask(endpoint: str) -> Standing | None:
        try:
            return await connection.standing(endpoint, timeout_s)
        except LeaderLeaseError:
            return None

    return await asyncio.gather(*map(ask, connection.endpoints))


async def _ask_status(connection: Connection, endpoint: str) -> Seen:
    try:
        async with connection.connected([endpoint]) as client:
            began_s = time.perf_counter()
            status = await client.status()
            return Seen(endpoint, status, round_trip_ms=round((time.perf_counter() - began_s) * 1000, 3))
    except LeaderLeaseError as error:
        return Seen(endpoint, failure=reason_at(endpoint, error))
