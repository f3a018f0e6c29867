"""Fake nodes with scripted responses."""

from collections.abc import AsyncIterator

import pytest_asyncio

from support.fakenode import FakeNode, FakeQuorum


@pytest_asyncio.fixture
async def quorum() -> AsyncIterator[FakeQuorum]:
    made = FakeQuorum()
    yield made
    await made.close()


@pytest_asyncio.fixture
async def node(quorum: FakeQuorum) -> FakeNode:
    return await quorum.node()
