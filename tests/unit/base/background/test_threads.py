"""Running a function in its own daemon thread (``base/background/threads.py``)."""

import asyncio
import threading

from leaderlease.base.background.threads import call_in_thread, call_on_loop
from support.threads import no_new_threads


async def outcome_of(work):
    outcome = asyncio.get_running_loop().create_future()
    call_in_thread(work, name="probe", on_done=outcome.set_result)
    assert not outcome.done()
    return await outcome


async def test_function_runs_in_a_named_daemon_thread():
    thread = await outcome_of(threading.current_thread)
    assert (thread.name, thread.daemon) == ("probe", True)


async def test_exception_raised_in_thread_is_passed_to_callback():
    assert isinstance(await outcome_of(lambda: 1 / 0), ZeroDivisionError)


async def test_callback_receives_an_os_error_if_no_thread_can_start():
    with no_new_threads():
        assert isinstance(await outcome_of(lambda: None), OSError)


def test_callback_is_dropped_if_its_event_loop_is_closed():
    loop = asyncio.new_event_loop()
    loop.close()
    called = threading.Event()
    call_on_loop(loop, called.set)
    assert not called.is_set()
