"""Asks every endpoint what it knows, also nodes that wait or have stopped voting."""

import asyncio
import time

import msgspec

from leaderlease.cli.connection import Connection
from leaderlease.client.transport.standing import ask_standing
from leaderlease.errors import ConnectionFailed, LeaderLeaseError
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.standing import Standing


class Seen(msgspec.Struct, frozen=True):
    """The answers of one endpoint.

    Attributes:
        status: Only from a node that serves clients.
        standing: From any node that answers.
        failure: Why there is no ``status``.
    """

    endpoint: str
    status: NodeStatus | None = None
    standing: Standing | None = None
    round_trip_ms: float | None = None
    failure: str = ""

    @property
    def reason(self) -> str:
        """What is wrong with this node, in its own words if it has answered; empty if nothing is."""
        return (self.standing.reason if self.standing is not None else "") or self.failure


async def survey(connection: Connection) -> list[Seen]:
    """Return the answers of all endpoints, in their order."""
    asked = asyncio.gather(*(_ask_status(connection, endpoint) for endpoint in connection.endpoints))
    answers, standings = await asyncio.gather(asked, ask_standings(connection, connection.timeout_s))
    return [msgspec.structs.replace(one, standing=standing) for one, standing in zip(answers, standings, strict=True)]


async def ask_standings(connection: Connection, timeout_s: float) -> list[Standing | None]:
    """Return the standing of each endpoint; None if it does not answer."""

    async def ask(endpoint: str) -> Standing | None:
        await connection.resolve([endpoint])
        try:
            return await ask_standing(endpoint, timeout_s=timeout_s, tls=connection.tls, token=connection.token)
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
        reasons = error.reasons if isinstance(error, ConnectionFailed) else {}
        return Seen(endpoint, failure=reasons.get(endpoint) or str(error))
