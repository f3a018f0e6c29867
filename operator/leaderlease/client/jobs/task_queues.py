"""Recognizes what a task queue passes to its task, and the worker that runs one. It imports no queue."""

import inspect
import sys
from types import FrameType
from typing import Any, Final

ARQ_KEYS: Final = frozenset({"job_id", "job_try", "enqueue_time", "score"})
"""What arq adds to the ``ctx`` of each job."""
WORKERS: Final = {
    ("celery.app.trace", "trace_task"): ("task", "run"),
    ("dramatiq.worker", "process_message"): ("actor", "fn"),
    ("huey.api", "execute"): ("func", ""),
    ("taskiq.receiver.receiver", "run_task"): ("target", ""),
}
"""The module and function in which a worker runs a task, with the variable and attribute that have its function."""
LOCAL_STORES: Final = ("huey.storage.FileStorage", "huey.storage.MemoryStorage", "huey.storage.SqliteStorage")
"""With one of these, each replica has a queue of its own."""


def may_take_context(function: object, parameter: str) -> bool:
    """Return whether a queue's own object usually has this name, so that only a call shows what the parameter is."""
    name = parameter.lstrip("_")
    if name == "self":
        owner = getattr(function, "__qualname__", "").rpartition(".")[0]
        return not owner or owner.endswith("<locals>")  # Otherwise this is a method.
    return name in ("", "ctx", "task")


def is_context(value: Any, function: object) -> bool:
    """Return whether this is arq's ``ctx``, or the task of Celery around ``function``. Another task is other work."""
    return _is_context_of_arq(value) or (_is_a(value, "celery.app.task.Task") and _wraps(value.run, function))


def is_delivered(function: object, args: tuple[object, ...]) -> bool:
    """Return whether a worker makes this call of ``function`` as a task that any replica could have got.

    That is not so for a direct call, even from a task: its caller sees the result.
    """
    if args and _is_context_of_arq(args[0]):  # Its worker is not on the stack.
        return True
    frame: FrameType | None = sys._getframe()  # noqa: SLF001
    while frame is not None:
        if place := WORKERS.get((frame.f_globals.get("__name__", ""), frame.f_code.co_name)):
            variable, attribute = place
            task = frame.f_locals.get(variable)
            return _wraps(getattr(task, attribute, task), function) and not _is_own_tick(frame)
        frame = frame.f_back
    return False


def _is_own_tick(worker: FrameType) -> bool:
    """Return whether Huey runs a periodic task that this replica has enqueued for itself, as each other one does."""
    if not _is_a(worker.f_locals.get("self"), "huey.api.PeriodicTask") or worker.f_back is None:
        return False
    return _is_a(getattr(worker.f_back.f_locals.get("self"), "storage", None), *LOCAL_STORES)


def _wraps(outer: Any, function: object) -> bool:
    def is_found(layer: object) -> bool:
        return layer is function or getattr(layer, "__func__", None) is function

    return is_found(inspect.unwrap(outer, stop=is_found))


def _is_context_of_arq(value: object) -> bool:
    return type(value) is dict and value.keys() >= ARQ_KEYS


def _is_a(value: object, *classes: str) -> bool:
    # Unlike ``isinstance``, this evaluates no lazy object.
    return any(f"{kind.__module__}.{kind.__qualname__}" in classes for kind in type(value).__mro__)
