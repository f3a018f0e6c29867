"""Keeps an event loop apart from the application's greenlets, after gevent has patched the standard library.

A patched thread is a greenlet of the native thread that starts it. All greenlets of a native thread see its running
event loop as their own, and a busy one stops that loop. So the loop gets a native thread to itself, and the threads
that it starts become greenlets of the application. For eventlet, see ``green_loop``. Without either, these
functions do what the standard library does.

- The loop's thread never waits in a hub of gevent. Python ends a daemon thread at exit, which crashes the process if
  that thread has switched to another greenlet. That rules out gevent's selector, resolver and thread pool.
- The patch may come after the import of this package, as in a preloaded Gunicorn, so each call checks for it.
"""

import _thread
import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from leaderlease.base.background.green_loop import is_green, run_green
from leaderlease.base.background.thread_ends import ThreadEnds

if TYPE_CHECKING:
    from gevent.hub import Hub

_homes: Final[WeakKeyDictionary[Hub, Hub]] = WeakKeyDictionary()
"""For the hub of each thread of ``run_apart``, the hub of its caller."""


def _pause_natively(seconds: float) -> None:
    with (lock := native_lock()):
        lock.acquire(timeout=seconds)


_ends: Final = ThreadEnds(_pause_natively)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_ends.before_fork, after_in_parent=_ends.after_fork, after_in_child=_ends.reset)


def run_apart(work: Callable[[], None]) -> None:
    """Run ``work`` where no other greenlet sees its event loop. Call this in a thread that exists only for that."""
    if _is_patched("threading"):
        _run_natively(work)
    elif is_green():
        run_green(work)
    else:
        _run_to_end(work)


def wait_for_ending_threads() -> None:
    """Wait until the native threads that have done their work are gone, because uWSGI forks without Python's hooks."""
    _ends.wait(threading.Event().wait)  # The tests of an application often replace ``time.sleep``.


def _may_use_greenlets() -> bool:
    return "gevent.monkey" in sys.modules or "eventlet.patcher" in sys.modules


def _run_to_end(work: Callable[[], None]) -> None:
    """Run all the work of a native thread, and keep its end apart from any fork."""
    try:
        work()
    finally:
        if _may_use_greenlets():
            _ends.begin()


def _run_natively(work: Callable[[], None]) -> None:
    from gevent import get_hub, monkey
    from gevent.event import Event

    def run() -> None:
        try:
            _homes[get_hub()] = home
            work()
            get_hub().destroy(destroy_loop=True)
        finally:
            _ends.begin()
            signal.send()

    home, process = get_hub(), os.getpid()
    ended = Event()
    # This watcher also keeps the hub from raising LoopExit while all greenlets wait for the native thread.
    signal = home.loop.async_()
    with closing(signal):
        signal.start(ended.set)
        monkey.get_original("_thread", "start_new_thread")(run, ())
        ended.wait()
        while os.getpid() != process:
            # This greenlet has survived a fork. ``threading`` has forgotten it, and would fail at its end.
            ended.clear()
            ended.wait()


def is_apart() -> bool:
    """Return whether ``run_apart`` has started the current native thread, which must not wait for a greenlet."""
    if not _is_patched("threading"):
        return False
    from gevent import get_hub

    return get_hub() in _homes


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for the current thread, which must run nothing else."""
    if is_green():
        # With eventlet's asyncio hub, the default selector of asyncio would block all green threads.
        return asyncio.SelectorEventLoop(selectors.DefaultSelector())
    if not _is_patched("select") or not hasattr(selectors, "PollSelector"):
        return asyncio.new_event_loop()
    from gevent import get_hub, monkey
    from gevent.resolver.blocking import Resolver

    class NativeSelector(selectors.PollSelector):
        _selector_cls = monkey.get_original("select", "poll")

    # The loop itself converts only numeric addresses.
    get_hub().resolver = Resolver()  # type: ignore[assignment]
    return asyncio.SelectorEventLoop(NativeSelector())


def start_thread(thread: threading.Thread) -> None:
    """Start a thread. Under gevent, make it a greenlet of the application, and return without switching to it."""
    if _is_patched("threading"):
        from gevent import get_hub, spawn_raw

        hub = get_hub()
        _homes.get(hub, hub).loop.run_callback_threadsafe(spawn_raw, thread.start)
        return
    if _may_use_greenlets() and not is_green():
        # The thread is native, but uses greenlets if only the sockets or the clock are patched.
        def run(*_: object) -> None:  # Sentry passes the thread, as it would to the method.
            del thread.run  # It refers to the thread, which would keep its arguments until a garbage collection.
            _run_to_end(thread.run)

        thread.run = run  # type: ignore[method-assign]
    thread.start()


def shared_lock() -> threading.RLock:
    """Return a reentrant lock that an event loop may share with the application. Never wait for anything under it.

    A lock of gevent is handed over by the application's hub, so the loop would wait for any busy greenlet.
    """
    return _thread.RLock() if _is_patched("threading") else threading.RLock()


def native_lock() -> _thread.LockType:
    """Return a lock that blocks the whole native thread, also under gevent."""
    if not _is_patched("threading"):
        return _thread.allocate_lock()
    from gevent import monkey

    lock: _thread.LockType = monkey.get_original("_thread", "allocate_lock")()
    return lock


def _is_patched(module: str) -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched(module))
