"""Declarations with ``replaces`` in a quorum that is upgraded from an earlier release and rolled back (L21)."""

import asyncio
from pathlib import Path

import pytest

import leaderlease
from compat.mixed import mixed_quorum, restart_as
from leaderlease.client.queries import declare_spec
from leaderlease.client.sdk import require_level
from leaderlease.errors import LeaseRefused
from leaderlease.wire.session import REPLACES_LEVEL, Spec
from support.releases import CURRENT, V0_1_1, unpack

NAME = "shop/controller"
CLOSED = Spec(16_000, identities=("alice",))
OPEN = Spec(16_000, identities=("alice",), replaces="kube-system/my.controller")


async def declare(endpoint: str, spec: Spec) -> int:
    async with leaderlease.connect(endpoint) as client:
        return await declare_spec(client, NAME, spec)


async def read(endpoints: list[str], level: int = 0) -> Spec | None:
    client = leaderlease.connect(endpoints)
    require_level(client, level, "this test")
    async with client:
        return (await client.declaration(NAME)).spec


def test_replaces_waits_for_the_last_member_and_survives_its_rollback(tmp_path: Path) -> None:
    earlier = unpack(V0_1_1)
    with mixed_quorum(tmp_path, (earlier, CURRENT, CURRENT)) as quorum:
        old, new, third = quorum.nodes
        asyncio.run(declare(old.endpoint, CLOSED))
        assert asyncio.run(read([new.endpoint])) == CLOSED
        with pytest.raises(LeaseRefused, match="replaces"):
            asyncio.run(declare(old.endpoint, OPEN))
        with pytest.raises(LeaseRefused, match=old.name):
            asyncio.run(declare(new.endpoint, OPEN))

        restart_as(quorum, old)
        asyncio.run(declare(old.endpoint, OPEN))
        # The report of a member that is down still counts.
        third.kill()
        asyncio.run(declare(old.endpoint, CLOSED))
        asyncio.run(declare(old.endpoint, OPEN))

        restart_as(quorum, old, earlier)
        assert asyncio.run(read([old.endpoint])) == CLOSED
        assert asyncio.run(read([old.endpoint, new.endpoint], REPLACES_LEVEL)) == OPEN
        asyncio.run(declare(old.endpoint, CLOSED))
        assert asyncio.run(read([new.endpoint])) == CLOSED
