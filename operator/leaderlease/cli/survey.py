"""Queries the state of every endpoint, including nodes that are waiting to join a quorum or have stopped voting."""

import asyncio
import time
from collections.abc import Sequence
from typing import Final

import msgspec

from leaderlease.cli.connection import Connection
from leaderlease.errors import LeaderLeaseError
from leaderlease.net.reasons import reason_at
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.standing import Standing

LATE_S: Final = 0.8
"""How much longer a node may take to report its state if the others have a majority, unless ``--timeout`` is set."""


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
    endpoints = connection.endpoints
    standings = [asyncio.create_task(_ask_standing(connection, one, connection.timeout_s)) for one in endpoints]
    try:
        answers = await asyncio.gather(*(_ask_status(connection, endpoint) for endpoint in endpoints))
        has_majority = any(one.status is not None and one.status.is_quorum_available for one in answers)
        await asyncio.wait(standings, timeout=LATE_S if has_majority and connection.is_timeout_default else None)
        return [
            msgspec.structs.replace(one, standing=standing.result() if standing.done() else None)
            for one, standing in zip(answers, standings, strict=True)
        ]
    finally:
        await stop_asking(standings)


async def stop_asking(questions: Sequence[asyncio.Task[object]]) -> list[object]:
    """Cancel the questions that nodes have not answered yet, and return the result or the exception of each one."""
    for question in questions:
        question.cancel()
    return await asyncio.gather(*questions, return_exceptions=True)


async def ask_standings(connection: Connection, timeout_s: float) -> list[Standing | None]:
    """Return each node's lifecycle state, such as voting or waiting, with None for nodes that do not respond."""
    return await asyncio.gather(*(_ask_standing(connection, one, timeout_s) for one in connection.endpoints))


async def _ask_standing(connection: Connection, endpoint: str, timeout_s: float) -> Standing | None:
    try:
        return await connection.standing(endpoint, timeout_s)
    except LeaderLeaseError:
        return None


async def _ask_status(connection: Connection, endpoint: str) -> Seen:
    try:
        async with connection.connected([endpoint]) as client:
            began_s = time.perf_counter()
            status = await client.status()
            return Seen(endpoint, status, round_trip_ms=round((time.perf_counter() - began_s) * 1000, 3))
    except LeaderLeaseError as error:
        return Seen(endpoint, failure=reason_at(endpoint, error))
