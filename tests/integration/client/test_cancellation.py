"""The SDK propagates cancellation, even while it waits for its own tasks to finish."""

import asyncio
import itertools

import pytest

import leaderlease
from support.fakenode import FakeNode


async def test_close_does_not_swallow_cancellation(node: FakeNode) -> None:
    """The test cancels close() at each event loop iteration in turn.

    A swallowed cancellation would make an operator in a reconnect loop ignore SIGTERM.
    """
    for turns in itertools.count(1):
        async with leaderlease.connect([node.endpoint]) as client:
            closing = asyncio.create_task(client.close())
            for _ in range(turns):
                await asyncio.sleep(0)
            if not closing.cancel():
                break
            with pytest.raises(asyncio.CancelledError):
                await closing
    assert turns > 1
