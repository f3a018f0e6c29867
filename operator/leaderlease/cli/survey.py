"""Asks all endpoints at once, including nodes that are waiting to join a quorum or have stopped voting."""

import asyncio
import time
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from leaderlease.base.net.reasons import reason_at
from leaderlease.cli.connection import Connection
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.errors import ConnectionFailed, LeaderLeaseError
from leaderlease.wire.session.handshake import TOO_OLD
from leaderlease.wire.session.members import MemberEndpoint
from leaderlease.wire.standing import Standing

if TYPE_CHECKING:
    from leaderlease.client.sdk import Client

LATE_S: Final = 0.8
"""How much longer a node may take to report its state if the others have a majority, unless ``--timeout`` is set."""


async def ask_each[T](
    connection: Connection,
    question: Callable[[Connection, str], Coroutine[Any, Any, T]],
    *,
    patience_s: float,
    after: asyncio.Event | None = None,
    factor: float = 0,
) -> dict[str, T]:
    """Ask all endpoints concurrently, and return the answers in their order. The first exception ends all questions.

    Args:
        patience_s: How long to wait. An endpoint that has not answered by then is left out.
        after: If given, that time counts only from this event.
        factor: The wait after the event is at least this many times as long as the wait for it.
    """

    async def be_patient() -> None:
        began_s = time.monotonic()
        if after is not None:
            await after.wait()
        await asyncio.sleep(max(patience_s, factor * (time.monotonic() - began_s)))

    tasks = {endpoint: asyncio.create_task(question(connection, endpoint)) for endpoint in connection.endpoints}
    waits: list[asyncio.Future[Any]] = [asyncio.gather(*tasks.values()), asyncio.create_task(be_patient())]
    try:
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        return {endpoint: task.result() for endpoint, task in tasks.items() if task.done()}
    finally:
        for one in (*tasks.values(), *waits):
            one.cancel()
        await asyncio.gather(*tasks.values(), *waits, return_exceptions=True)


async def survey(connection: Connection) -> list[NodeFacts]:
    """Return the status and the lifecycle state of the node at each endpoint, in order."""
    is_enough = asyncio.Event()

    async def ask_statuses() -> list[NodeFacts]:
        answers = await asyncio.gather(*map(partial(ask_status, connection), connection.endpoints))
        if connection.is_timeout_default and any(one.status and one.status.is_quorum_available for one in answers):
            is_enough.set()
        return answers

    states, answers = await asyncio.gather(
        ask_each(connection, ask_state, patience_s=LATE_S, after=is_enough), ask_statuses()
    )
    return [with_state(one, states.get(one.endpoint, one)) for one in answers]


def with_state(answer: NodeFacts, state: NodeFacts) -> NodeFacts:
    """Add the result of ``ask_state`` to an answer."""
    return replace(answer, standing=state.standing, is_too_old=state.is_too_old)


async def ask_standings(connection: Connection, timeout_s: float) -> list[Standing | None]:
    """Return each node's lifecycle state, such as voting or waiting, with None for nodes that do not respond."""
    states = await asyncio.gather(*(ask_state(connection, one, timeout_s) for one in connection.endpoints))
    return [one.standing for one in states]


async def ask_state(connection: Connection, endpoint: str, timeout_s: float | None = None) -> NodeFacts:
    """Return only the node's lifecycle state, or that its release is too old to tell it."""
    try:
        return NodeFacts(endpoint, standing=await connection.standing(endpoint, timeout_s or connection.timeout_s))
    except LeaderLeaseError as error:
        return NodeFacts(endpoint, is_too_old=isinstance(error, ConnectionFailed) and error.cause == TOO_OLD)


def announced_to(client: Client) -> tuple[MemberEndpoint, ...]:
    """Return the members that a client knows. A node announces them before its first answer."""
    from leaderlease.client.requester import Requester

    return Requester.of(client).session.routes.members


async def ask_status(connection: Connection, endpoint: str) -> NodeFacts:
    """Return only the node's status, or why it has given none."""
    try:
        async with connection.connected([endpoint]) as client:
            began_s = time.perf_counter()
            status = await client.status()
            round_trip_ms = round((time.perf_counter() - began_s) * 1000, 3)
            return NodeFacts(endpoint, status, round_trip_ms=round_trip_ms, announced=announced_to(client))
    except LeaderLeaseError as error:
        return NodeFacts(endpoint, failure=reason_at(endpoint, error))
