"""Runs an event loop in a green thread of eventlet, where no other green thread sees it.

asyncio keeps its running loop for each native thread, so a second loop would refuse to run. The green thread therefore
gets its own state of asyncio whenever the hub switches to it.

A native thread, as under gevent, was rejected: the locks and events of eventlet do not work between native threads.
So was ``greenlet.settrace``, which slows every switch of the application, and which a profiler can replace.
"""

import asyncio
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class _State:
    """What asyncio keeps for each native thread."""

    loop: asyncio.AbstractEventLoop | None = None
    task: asyncio.Task[Any] | None = None
    generator_hooks: tuple[Any, Any] = (None, None)


def is_green() -> bool:
    """Return whether eventlet has turned threads into green threads."""
    patcher = sys.modules.get("eventlet.patcher")
    return patcher is not None and bool(patcher.is_monkey_patched("thread"))


def run_green(work: Callable[[], None]) -> None:
    """Run ``work`` in a green thread that has its own state of asyncio, and wait for its end."""
    eventlet = sys.modules["eventlet"]
    base = eventlet.greenthread.GreenThread
    process, state = os.getpid(), _State()

    def resume(thread: Any, how: Callable[..., object], *arguments: object) -> object:
        nonlocal state
        outer = _exchange(state)
        try:
            if os.getpid() != process:
                # A green thread survives a fork. It would read the parent's answers, and renew the parent's leases.
                return base.throw(thread)
            return how(thread, *arguments)  # This returns when the thread next waits in the hub.
        finally:
            state = _exchange(outer)

    class LoopGreenThread(base):  # type: ignore[misc, valid-type]
        def switch(self, *arguments: object) -> object:
            return resume(self, base.switch, *arguments)

        def throw(self, *arguments: object) -> object:
            return resume(self, base.throw, *arguments)

    hub = eventlet.hubs.get_hub()
    thread = LoopGreenThread(hub.greenlet)
    ended = eventlet.Event()
    thread.link(lambda _: ended.send())
    hub.schedule_call_global(0, thread.switch, work, (), {})
    ended.wait()  # Unlike the thread's own ``wait``, this raises no exception that the hub has already reported.


def _exchange(new: _State) -> _State:
    """Install a state of asyncio, and return the one that it replaces."""
    loop: asyncio.AbstractEventLoop | None = asyncio._get_running_loop()
    old = _State(loop, None if loop is None else asyncio.current_task(loop), sys.get_asyncgen_hooks())
    # The current task also belongs to the native thread.
    if old.task is not None:
        asyncio._leave_task(old.task.get_loop(), old.task)
    asyncio._set_running_loop(new.loop)
    if new.task is not None:
        asyncio._enter_task(new.task.get_loop(), new.task)
    sys.set_asyncgen_hooks(*new.generator_hooks)
    return old
