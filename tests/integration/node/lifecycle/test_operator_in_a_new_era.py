"""Tests that the operator declares its own lease: after all nodes have lost their disks, and after an upgrade."""

import asyncio
import shutil

import pytest

from leaderlease.controller.connections.leadership import LEASE_DURATION_MS, SOURCE, Leadership
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.wire.session import Spec
from support.controller import SETTINGS, Listener
from support.three import Three, running
from support.waiting import until_async

LEASE = "leaderlease-system/operator"


class NoReporter:
    """A stub reporter, because there is no API server to report an outage to."""

    is_chosen = False

    async def run(self, is_blind, news) -> None:
        pass


@pytest.mark.slow
@running
async def test_operator_redeclares_its_own_lease_after_all_disks_are_lost(three: Three) -> None:
    """Other candidates wait for the operator to declare their leases, but the operator must declare its own lease."""
    watcher = QuorumWatcher("default", three.endpoints, {}, Listener())
    leadership = Leadership(SETTINGS, {"default": watcher}, NoReporter(), Listener())
    watcher.start()
    leading = asyncio.create_task(leadership.run())
    try:
        await until_async(lambda: leadership.is_held)
        await three.stop(0, 1)
        for data in three.data:
            shutil.rmtree(data)
        await until_async(lambda: not leadership.is_held)
        await three.start(0, 1, 2, era=1)
        await until_async(lambda: leadership.is_held)
        assert leadership.term == (1 << 40) + 1
    finally:
        leading.cancel()
        await asyncio.gather(leading, return_exceptions=True)
        await watcher.stop()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "declared_ms", "duration_ms"),
    [(SOURCE, 2_000, LEASE_DURATION_MS), (SOURCE, 10_000, LEASE_DURATION_MS), ("cli", 2_000, 2_000)],
)
@running
async def test_operator_corrects_the_lease_of_an_earlier_release_but_not_that_of_an_administrator(
    three: Three, source: str, declared_ms: int, duration_ms: int
) -> None:
    watcher = QuorumWatcher("default", three.endpoints, {}, Listener())
    leadership = Leadership(SETTINGS, {"default": watcher}, NoReporter(), Listener())
    watcher.start()
    await watcher.connected.wait()
    await watcher.declare(LEASE, Spec(declared_ms, source=source))
    leading = asyncio.create_task(leadership.run())
    try:
        await until_async(lambda: leadership.is_held)
        assert (await watcher.client.get(LEASE)).duration_ms == duration_ms
    finally:
        leading.cancel()
        await asyncio.gather(leading, return_exceptions=True)
        await watcher.stop()
