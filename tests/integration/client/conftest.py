"""Fake nodes with scripted responses."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from support.fakenode import FakeNode, FakeQuorum


@pytest_asyncio.fixture
async def quorum(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FakeQuorum]:
    """A quorum that grants a lease for 60 s unless the test asks for another duration."""
    monkeypatch.setattr("support.fakenode.DURATION_DEFAULT_MS", 60_000)
    made = FakeQuorum()
    yield made
    await made.close()


@pytest_asyncio.fixture
async def node(quorum: FakeQuorum) -> FakeNode:
    return await quorum.node()
