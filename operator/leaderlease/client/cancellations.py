"""Reports each cancellation of a task, also one that the task takes back (H23).

``Task.cancelling`` forgets the cancellation of a timeout or a task group when its block ends, and asyncio has no hook.
So a task that is watched gets a ``cancel`` of its own, until it is done. A method that was bound earlier, as for a
signal handler, bypasses that, so a block also reads the count.
"""

import asyncio
from typing import Any, Protocol
from weakref import WeakSet


class Listener(Protocol):
    """Something that hears of cancellations."""

    def on_cancel(self) -> None:
        """Note that the task was asked to cancel. This runs in the context of whatever has asked."""


class _Cancel:
    """Stands in for the method ``cancel`` of one task."""

    def __init__(self, task: Any) -> None:
        self.listeners: WeakSet[Listener] = WeakSet()
        self._cancel = task.cancel
        task.cancel = task.leaderlease_cancel = self
        task.add_done_callback(self._detach)

    def __call__(self, msg: object = None) -> bool:
        is_requested: bool = self._cancel(msg)
        if is_requested:
            for listener in self.listeners:
                listener.on_cancel()
        return is_requested

    @staticmethod
    def _detach(task: Any) -> None:
        """Break the cycle, so that the task is freed without the garbage collector."""
        del task.cancel, task.leaderlease_cancel


def listeners_of(task: asyncio.Task[Any]) -> WeakSet[Listener]:
    """Return the set whose members hear of the cancellations of a task. Call this in the task's thread."""
    cancel: _Cancel = getattr(task, "leaderlease_cancel", None) or _Cancel(task)
    return cancel.listeners


def this_task() -> asyncio.Task[Any] | None:
    """Return the current task, or None outside any, also in a thread without an event loop."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
