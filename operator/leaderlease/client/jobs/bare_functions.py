"""Finds the two ways in which a scheduler runs a job without its decorator, and so on every replica.

The scheduler's decorator can come first, and register the bare function. Or a job store keeps only the name of the
decorated function, and that name leads to the bare one, as after ``add_job(leader.only(job))``.
"""

import gc
import importlib
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial, wraps
from types import FunctionType, MethodType
from typing import Any, Final

from leaderlease.errors import ConfigError

LAYERS_MAX: Final = 32
"""How many decorators are followed down to a ``def``."""
TASK_PACKAGES: Final = frozenset({"aiocron", "celery", "dramatiq", "procrastinate", "taskiq"})
"""Packages whose decorator returns an object, and whose workers or timers run the function inside it."""
SENDING_METHODS: Final = ("apply_async", "defer", "delay", "enqueue", "kiq", "send_with_options")
"""With one of these, an object around a function is a task of some other queue."""
_MARK: Final = "_leaderlease_decoration"
"""The attribute of a wrapper that has its ``_Decoration``. ``functools.wraps`` copies it to any further wrapper."""
_IS_CHECKED: Final = "_leaderlease_is_checked"


@dataclass(frozen=True, slots=True)
class _Decoration:
    """What a job would lose if it were loaded as its bare function."""

    function: object
    decorator: str


def is_scheduled(function: object) -> bool:
    """Return whether a job of APScheduler or of ``schedule`` has this function, or one that it wraps.

    If one of them is imported, this reads the whole heap, so do not call it at each tick.
    """
    apscheduler_job, schedule_job = _job_class("apscheduler.job"), _job_class("schedule")
    if not apscheduler_job and not schedule_job:
        return False
    holders = gc.get_referrers(*_layers(function))
    if any(issubclass(type(holder), apscheduler_job) for holder in holders):
        return True
    # ``schedule`` keeps a partial in the attribute ``job_func``. Depending on the version of Python, the referrer of
    # an attribute is the object or its dictionary.
    if not schedule_job or not (calls := [holder for holder in holders if type(holder) is partial]):
        return False
    return any(
        issubclass(type(holder), schedule_job) or (type(holder) is dict and "job_func" in holder)
        for holder in gc.get_referrers(*calls)
    )


def is_queued_task(function: object) -> bool:
    """Return whether this is a task object, or wraps one. Its workers run the function inside it."""
    task = _layers(function)[-1]
    kind = type(task)
    if kind.__module__ == "huey.api":  # A call of any other task of Huey only sends it, which is right.
        return hasattr(getattr(task, "task_class", None), "validate_datetime")
    if any(str(base.__module__).partition(".")[0] in TASK_PACKAGES for base in kind.__mro__):
        # A call of Celery's ``task.s()`` has no function of its own that a worker could run instead.
        return not issubclass(kind, dict)
    can_be_sent = any(callable(getattr(kind, method, None)) for method in SENDING_METHODS)
    return can_be_sent and any(type(value) is FunctionType for value in getattr(task, "__dict__", {}).values())


def hide_from_job_stores(wrapper: Callable[..., object], function: object, *, decorator: str) -> None:
    """Make APScheduler refuse to store ``wrapper`` by its name, if that name then leads to the bare ``function``.

    The store raises ``ConfigError``, in ``add_job`` or when the scheduler starts. Pickle refuses it by itself.

    Args:
        wrapper: The result of the decorator, which has the name of ``function``.
        decorator: The name of the decorator, for the message.
    """
    # Renaming the wrapper to ``only.<locals>.job`` was rejected. It breaks ``job = leader.only(job)``, renames the job
    # in a store that needs no name, and APScheduler's error then advises passing the bare function's name as text.
    vars(wrapper)[_MARK] = _Decoration(function, decorator)
    if job_classes := _job_class("apscheduler.job"):
        _check_before_storing(*job_classes)
    elif _leads_to(f"{wrapper.__module__}:{wrapper.__qualname__}", function) and _LATER_IMPORT not in sys.meta_path:
        sys.meta_path.insert(0, _LATER_IMPORT)


class _LaterImport:
    """Adds the check if the program imports a scheduler of APScheduler after the decoration. It finds no module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name == "apscheduler.schedulers.base":
            with suppress(ImportError):
                _check_before_storing(importlib.import_module("apscheduler.job").Job)


_LATER_IMPORT: Final = _LaterImport()


def _check_before_storing(job_class: Any) -> None:
    """Extend the method with which each persistent store serializes a job. APScheduler has no hook at that point."""
    get_state = job_class.__getstate__
    if hasattr(get_state, _IS_CHECKED):
        return

    @wraps(get_state)
    def checked(job: Any) -> object:
        if isinstance(job.func, FunctionType) and job.func_ref and (decoration := vars(job.func).get(_MARK)):
            _check_reference(job.func_ref, decoration)
        return get_state(job)

    vars(checked)[_IS_CHECKED] = True
    job_class.__getstate__ = checked


def _check_reference(reference: str, decoration: _Decoration) -> None:
    if _leads_to(reference, decoration.function):
        raise ConfigError(
            f"{reference}: the job store keeps only this name, which leads to the function without "
            f"`{decoration.decorator}`, so every replica runs the job; put the decorator directly above the `def`"
        )


def _leads_to(reference: str, function: object) -> bool:
    """Return whether ``module:qualified.name`` is this function, or one that it wraps."""
    module, _, path = reference.partition(":")
    found: object = sys.modules.get(module)
    for name in path.split("."):
        found = getattr(found, name, None)
    if type(found) is MethodType:
        found = found.__func__
    return any(found is layer for layer in _layers(function))


def _layers(function: object) -> list[object]:
    """Return a function and those that it wraps. Other callables end the list: reading a lazy one would evaluate it."""
    layers = [function]
    while len(layers) < LAYERS_MAX:
        outer = layers[-1]
        if type(outer) is MethodType:
            layers.append(outer.__func__)
        elif type(outer) is FunctionType and "__wrapped__" in vars(outer):
            layers.append(vars(outer)["__wrapped__"])
        else:
            break
    return layers


def _job_class(module: str) -> tuple[type, ...]:
    """Return the class ``Job`` of a module for ``issubclass``, or an empty tuple if the module is not imported."""
    found = getattr(sys.modules.get(module), "Job", None)
    return (found,) if isinstance(found, type) else ()
