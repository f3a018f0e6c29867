"""Queries the state of every endpoint, including nodes that are waiting to join a quorum or have stopped voting."""

import asyncio
import time
from collections.abc import Sequence
from typing import Final

import msgspec

from leaderlease.cli.connection import Connection
from leaderlease.errors import ConnectionFailed, LeaderLeaseError
from leaderlease.net.reasons import reason_at
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.session.handshake import TOO_OLD
from leaderlease.wire.standing import Standing

LATE_S: Final = 0.8
"""How much longer a node may take to report its state if the others have a majority, unless ``--timeout`` is set."""


class Seen(msgspec.Struct, frozen=True):
    """The results of querying one endpoint.

    Attributes:
        status: The node's full status. Available only if the node is serving clients.
        standing: The node's lifecycle state, such as voting or waiting. Available from any node that responds.
        failure: The error message if the status query failed.
        is_too_old: Whether the node runs a release with which this one does not work.
    """

    endpoint: str
    status: NodeStatus | None = None
    standing: Standing | None = None
    round_trip_ms: float | None = None
    failure: str = ""
    is_too_old: bool = False

    @property
    def reason(self) -> str:
        """The problem reported by the node, falling back to the query error. Empty if there is neither."""
        return (self.standing.reason if self.standing is not None else "") or self.failure


async def survey(connection: Connection) -> list[Seen]:
    """Query all endpoints concurrently, and return the results in endpoint order."""
    endpoints = connection.endpoints
    standings = [asyncio.create_task(ask_state(connection, one, connection.timeout_s)) for one in endpoints]
    try:
        answers = await asyncio.gather(*(_ask_status(connection, endpoint) for endpoint in endpoints))
        has_majority = any(one.status is not None and one.status.is_quorum_available for one in answers)
        await asyncio.wait(standings, timeout=LATE_S if has_majority and connection.is_timeout_default else None)
        states = [task.result() if task.done() else Seen(one) for one, task in zip(endpoints, standings, strict=True)]
        return [
            msgspec.structs.replace(one, standing=state.standing, is_too_old=state.is_too_old)
            for one, state in zip(answers, states, strict=True)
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
    states = await asyncio.gather(*(ask_state(connection, one, timeout_s) for one in connection.endpoints))
    return [one.standing for one in states]


async def ask_state(connection: Connection, endpoint: str, timeout_s: float) -> Seen:
    """Return only the node's lifecycle state, or that its release is too old to tell it."""
    try:
        return Seen(endpoint, standing=await connection.standing(endpoint, timeout_s))
    except LeaderLeaseError as error:
        return Seen(endpoint, is_too_old=isinstance(error, ConnectionFailed) and error.cause == TOO_OLD)


async def _ask_status(connection: Connection, endpoint: str) -> Seen:
    try:
        async with connection.connected([endpoint]) as client:
            began_s = time.perf_counter()
            status = await client.status()
            return Seen(endpoint, status, round_trip_ms=round((time.perf_counter() - began_s) * 1000, 3))
    except LeaderLeaseError as error:
        return Seen(endpoint, failure=reason_at(endpoint, error))
