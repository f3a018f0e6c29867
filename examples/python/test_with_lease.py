"""Tests that hold a lease, with pytest-asyncio. Run: pytest test_with_lease.py

A fixture runs in a task that ends before the test begins. `client.lead` could not cancel the test then, and says so:
use `acquire`, and look at `lease.lost`.
"""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

import leaderlease
from leaderlease.testing import Quorum


@pytest_asyncio.fixture
async def lease() -> AsyncIterator[leaderlease.Lease]:
    """Hold the lease for one test."""
    with Quorum():
        async with leaderlease.connect() as client, await client.acquire("shop/tests", "pytest") as held:
            yield held


@pytest.mark.asyncio
async def test_migration(lease: leaderlease.Lease) -> None:
    """The work under test runs alone."""
    lease.check(need=0.2)
    assert not lease.lost.is_set()
