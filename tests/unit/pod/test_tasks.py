"""A background task of a sidecar or a Lease endpoint never ends unnoticed (``pod/tasks.py``)."""

import asyncio
import logging

import pytest

from leaderlease.pod.tasks import Tasks


@pytest.mark.parametrize(("end", "is_fatal"), [("exception", True), ("cancelled future", True), ("cancelled", False)])
async def test_task_that_ends_against_the_will_of_its_owner_stops_the_process(
    caplog: pytest.LogCaptureFixture, end: str, is_fatal: bool
) -> None:
    stop = asyncio.Event()
    tasks = Tasks("the sidecar", log=logging.getLogger(__name__), stop=stop.set)
    awaited = asyncio.get_running_loop().create_future()

    async def campaign() -> None:
        await awaited

    task = tasks.start(campaign())
    if end == "exception":
        awaited.set_exception(OSError())
    elif end == "cancelled future":
        awaited.cancel()
    else:
        tasks.cancel()
    await asyncio.wait({task})
    assert (stop.is_set(), tasks.failure is not None, len(caplog.records)) == (is_fatal, is_fatal, is_fatal)
