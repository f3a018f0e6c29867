"""Keeps an event loop apart from the application's greenlets, after gevent has patched the standard library.

A patched thread is a greenlet of the native thread that starts it. All greenlets of a native thread see its running
event loop as their own, and a busy one stops that loop. So the loop gets a native thread to itself, and the threads
that it starts become greenlets of the application. Without gevent, these functions do what the standard library does.

- The loop's thread never waits in a hub of gevent. Python ends a daemon thread at exit, which crashes the process if
  that thread has switched to another greenlet. That rules out gevent's selector, resolver and thread pool.
- The patch may come after the import of this package, as in a preloaded Gunicorn, so each call checks for it.
"""

import _thread
import asyncio
import selectors
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    from gevent.hub import Hub

_homes: Final["WeakKeyDictionary[Hub, Hub]"] = WeakKeyDictionary()
"""For the hub of each thread of ``run_natively``, the hub of its caller."""


def run_natively(work: Callable[[], None]) -> None:
    """Run ``work`` in a native thread that has no other greenlets. Call this in a thread that exists only for that."""
    if not _is_patched("threading"):
        work()
        return
    from gevent import get_hub, monkey
    from gevent.event import Event

    def run() -> None:
        try:
            _homes[get_hub()] = home
            work()
            get_hub().destroy(destroy_loop=True)
        finally:
            signal.send()

    home = get_hub()
    ended = Event()
    # This watcher also keeps the hub from raising LoopExit while all greenlets wait for the native thread.
    signal = home.loop.async_()
    with closing(signal):
        signal.start(ended.set)
        monkey.get_original("_thread", "start_new_thread")(run, ())
        ended.wait()


def is_apart() -> bool:
    """Return whether ``run_natively`` has started the current thread, which therefore must not wait for a greenlet."""
    if not _is_patched("threading"):
        return False
    from gevent import get_hub

    return get_hub() in _homes


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for the current thread, which must run nothing else."""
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
    if not _is_patched("threading"):
        thread.start()
        return
    from gevent import get_hub, spawn_raw

    hub = get_hub()
    _homes.get(hub, hub).loop.run_callback_threadsafe(spawn_raw, thread.start)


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
