"""Tests that hold a lease, with pytest-asyncio. Start `leaderlease dev`, then run: pytest test_with_lease.py

A fixture runs in a task that ends before the test begins. `client.lead` could not cancel the test then, and says so:
use `acquire`, and look at `lease.lost`.
"""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

import leaderlease


@pytest_asyncio.fixture
async def lease() -> AsyncIterator[leaderlease.Lease]:
    """Hold the lease for one test."""
    async with leaderlease.connect() as client:
        held = await client.acquire("shop/tests", "pytest", timeout=30)
        async with held:
            yield held


@pytest.mark.asyncio
async def test_migration(lease: leaderlease.Lease) -> None:
    """The work under test runs alone."""
    lease.check(need=0.2)
    assert not lease.lost.is_set()
