"""A request to step down reaches a holder whose own node is bad, whatever the duration of its lease."""

import asyncio
import contextlib
from typing import Any

import pytest

from leaderlease import LeaseLost
from simulation.one_bad_node.cells import CALLER, FAULTS, REQUEST, ROUTES, Scene, play
from simulation.one_bad_node.rows import NEVER, next_holder
from support.durations import LONG_LEASE
from support.nodes import NAME

HEALTHY_S = 0.2


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("duration", [LONG_LEASE, NEVER])
@pytest.mark.parametrize("fault", ["frozen", "cut-off"])
def test_holder_in_a_lead_block_is_asked_to_step_down_soon(fault: str, duration: str, route: str) -> None:
    async def lead_until_asked(scene: Scene) -> Any:
        client = await scene.connect()
        with contextlib.suppress(LeaseLost):
            async with client.lead(NAME, CALLER, duration=duration) as lease:
                scene.track(lease)
                bob = await next_holder(scene, duration)
                scene.begin()
                asked = scene.start(scene.other.step_down(NAME))
                await asyncio.Event().wait()
        return await asked, await bob

    found = play(lead_until_asked, FAULTS[fault], REQUEST, route)
    assert found.result == (1, 2)
    assert found.took_s <= HEALTHY_S + FAULTS[fault].delay_s
