"""An updated lease declaration applies to candidates that are already waiting."""

import asyncio
from collections.abc import Iterator

import pytest

import leaderlease
from leaderlease.errors import LeaderLeaseError
from support import messages as said
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.waiting import PATIENCE_S, until_answer, until_candidate

LEASE = "shop/billing"


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """Three nodes with auto-declare disabled."""
    with Quorum(tmp_path_factory.mktemp("quorum"), auto_declare=False) as found:
        yield found


@pytest.mark.parametrize(
    ("change", "what"),
    [
        ({"mode": "Paused"}, "Paused"),
        ({"identities": ["alice"]}, "bob.*alice"),
        (None, said.NOT_DECLARED),
    ],
)
async def test_waiting_candidate_is_rejected_when_lease_declaration_no_longer_admits_it(
    quorum: Quorum, change: dict[str, object] | None, what: str
) -> None:
    """The candidate is rejected immediately, and the current holder keeps its lease."""
    async with (
        leaderlease.connect(quorum.endpoints[0]) as first,
        leaderlease.connect(quorum.endpoints[1]) as second,
        leaderlease.connect(quorum.endpoints[2]) as admin,
    ):
        await admin.withdraw(LEASE)
        await admin.declare(LEASE, duration=LONG_LEASE)
        lease = await first.acquire(LEASE, "alice")
        bob = asyncio.create_task(second.acquire(LEASE, "bob"))
        await until_candidate(second, LEASE, "bob")
        if change is None:
            await admin.withdraw(LEASE)
        else:
            await admin.declare(LEASE, duration=LONG_LEASE, **change)  # type: ignore[arg-type]
        with pytest.raises(LeaderLeaseError, match=what):
            await asyncio.wait_for(bob, PATIENCE_S)
        assert await admin.verify(LEASE, lease.term)
        await lease.release()


async def test_waiting_candidate_gets_the_new_duration_after_the_lease_is_redeclared(quorum: Quorum) -> None:
    async with (
        leaderlease.connect(quorum.endpoints[0]) as first,
        leaderlease.connect(quorum.endpoints[1]) as second,
        leaderlease.connect(quorum.endpoints[2]) as admin,
    ):
        await admin.withdraw(LEASE)
        await admin.declare(LEASE, duration=LONG_LEASE)
        lease = await first.acquire(LEASE, "alice")
        bob = asyncio.create_task(second.acquire(LEASE, "bob"))
        await until_candidate(second, LEASE, "bob")
        await admin.declare(LEASE, duration="50s")
        # Only a majority is certain to have the new declaration, so wait until Bob's node has received it.
        await until_answer(lambda: second.declared(LEASE), lambda found: found[LEASE].duration_ms == 50_000)
        await lease.release()
        granted = await asyncio.wait_for(bob, PATIENCE_S)
        assert granted.duration == 50
        await granted.release()
