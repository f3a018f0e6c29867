"""Watching the cancellations of a task leaves nothing behind."""

import asyncio
import gc
import weakref

from leaderlease.client.cancellations import listeners_of


class Count:
    times = 0

    def on_cancel(self) -> None:
        self.times += 1


async def test_watched_task_is_cancelled_as_usual_and_freed_without_the_garbage_collector() -> None:
    async def work() -> tuple[object, ...]:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError as error:
            return error.args
        return ()

    task, count = asyncio.create_task(work()), Count()
    for listener in (count, count, Count()):
        listeners_of(task).add(listener)
    del listener
    await asyncio.sleep(0)
    assert list(listeners_of(task)) == [count]
    gc.disable()
    try:
        assert task.cancel(msg="why")
        assert (await task, task.cancel(), count.times) == (("why",), False, 1)
        gone = weakref.ref(task)
        del task
        await asyncio.sleep(0)
        assert gone() is None
    finally:
        gc.enable()
