"""Stages two rival values of one register, of which only copies spread the first to a majority (K5)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from leaderlease import Client
from leaderlease.paxos.messages import Accept, CopyPage, Peek, Prepare
from leaderlease.paxos.register import LEASE
from support.served import ServedCluster


async def read_twice_after_rival_writes[T](
    cluster: ServedCluster,
    client: Client,
    *,
    writes: tuple[Callable[[], Awaitable[object]], Callable[[], Awaitable[object]]],
    read: Callable[[], Awaitable[T]],
) -> tuple[T, T]:
    """Return what ``read`` finds after a compaction has copied the first value, and again without member 2.

    Args:
        client: A client of member 1.
        writes: The write through member 1, and the one through member 3.
    """
    send, reply = cluster.send, cluster.reply

    def send_unless_lost(source: str, target: str, message: Any) -> None:
        # A new set first asks all members whether its name is in use as a lease.
        is_hidden = source + target == "31" and type(message) in (Peek, Prepare) and not message.key.startswith(LEASE)
        if type(message) is not Accept and not is_hidden:
            send(source, target, message)

    def reply_late_from_3(source: str, target: str, message: Any) -> None:
        cluster.at(2_000 * (source == "3" and type(message) is CopyPage), lambda: reply(source, target, message))

    # Members 1 and 3 each store their own value, and the power fails before another member has it.
    cluster.send = send_unless_lost
    for write in writes:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(write(), 0.02)
    assert _values(cluster, "1") - _values(cluster, "3")
    assert _values(cluster, "3") - _values(cluster, "1")
    for member in "123":
        cluster.crash(member)
    cluster.send = send
    cluster.heal()
    await asyncio.sleep(5)
    cluster.reply = reply_late_from_3
    await client.quorum.compact()
    await asyncio.sleep(60)
    before = await read()
    cluster.crash("2")
    await asyncio.sleep(5)
    return before, await read()


def _values(cluster: ServedCluster, member: str) -> set[bytes]:
    registers = cluster[member].driver.acceptor.registers.values()
    return {register.value.body for register in registers if register.value is not None}
