"""A running node stops after a disk failure or a violated invariant (R9)."""

import asyncio
from pathlib import Path

import pytest

from leaderlease.errors import InvariantViolated, StorageError
from leaderlease.node.config import NodeConfig
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.node import Node
from support.disks import record
from support.nodes import CLUSTER
from support.waiting import until_async


def _single(tmp_path: Path) -> NodeConfig:
    return NodeConfig(
        name="n1",
        data=tmp_path / "data",
        peers=(("n1", "127.0.0.1:1"),),
        cluster=CLUSTER,
        bootstrap=True,
        listen_s=0,
        listen_client="127.0.0.1:0",
        listen_peer="127.0.0.1:0",
        listen_http="",
        auto_declare=True,
    )


async def _serving(node: Node) -> asyncio.Task[None]:
    task = asyncio.create_task(node.serve())
    await until_async(lambda: node.is_serving or task.done())
    return task


async def test_h26_disk_failure_stops_node_with_storage_error(tmp_path: Path) -> None:
    """The test uses a real node and disk. The exception from ``serve`` determines the exit code."""
    node = Node(_single(tmp_path))
    task = await _serving(node)
    assert node.storage is not None
    assert node.sessions is not None
    driver = node.sessions.driver
    node.storage._connection.execute("PRAGMA query_only=ON")  # type: ignore[attr-defined]
    node.storage.append(record("l/a", 1), lambda: pytest.fail("announced"))
    with pytest.raises(StorageError):
        async with asyncio.timeout(30):
            await task
    assert driver.is_stopped


async def test_h26_node_stops_handling_messages_as_soon_as_its_disk_fails(tmp_path: Path) -> None:
    """If the driver ran until ``serve`` cleaned up, it could reply to another message first."""
    node = Node(_single(tmp_path))
    task = await _serving(node)
    assert node.sessions is not None
    node.lifecycle._on_failure(StorageError("a write failed"))
    assert node.sessions.driver.is_stopped
    with pytest.raises(StorageError):
        await task


async def test_invariant_violation_in_callback_stops_node(tmp_path: Path) -> None:
    """By default, the event loop would only log the exception, leaving the node running with a batch half handled."""
    node = Node(_single(tmp_path))
    task = await _serving(node)
    assert node.sessions is not None
    driver: Driver = node.sessions.driver

    def break_a_rule() -> None:
        raise InvariantViolated("persisted out of order")

    asyncio.get_running_loop().call_soon(break_a_rule)
    with pytest.raises(InvariantViolated):
        async with asyncio.timeout(30):
            await task
    assert driver.is_stopped
