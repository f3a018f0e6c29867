"""When a blocking block releases after SIGTERM. Each case needs a process of its own, without pytest's threads."""

import signal
import sys
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease import blocking
from support.processes import Quorum
from support.program import Program
from support.refusals import names
from support.waiting import until

HOLDER = """
import atexit, signal, sys, threading
from leaderlease import blocking

endpoint, name, form, cleanup = sys.argv[1:]

def work(lease):
    lease.check(need=600)
    try:
        print("working", flush=True)
        while not lease.ending.wait(0.05):
            pass
    finally:
        if cleanup == "release":
            lease.release()

def share(client):
    client.shards(name, "alice", lambda _, lease: work(lease))

def share_in_thread(client):
    threading.Thread(target=share, args=(client,), daemon=True).start()
    while True:
        threading.Event().wait(0.05)

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
client = blocking.connect(endpoint, wait=60)
if form == "atexit":
    atexit.register(client.__enter__().close)
    share_in_thread(client)
elif form == "finally":
    try:
        share_in_thread(client.__enter__())
    finally:
        client.close()
with client:
    if form == "elect":
        blocking.elect(client, name, "alice", on_started=work)
    elif form == "shards":
        share(client)
    elif form == "thread":
        share_in_thread(client)
    else:
        with getattr(client, form)(name, "alice") as lease:
            work(lease)
"""
WAITS = "check(need)"
OF_SHARDS = ("shards", "thread", "finally", "atexit")

Start = Callable[..., tuple[Program, Callable[[], bool]]]


def slow(*forms: str) -> list[object]:
    return [pytest.param(form, marks=pytest.mark.slow) for form in forms]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[blocking.Client]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum, blocking.connect(quorum.endpoints) as made:
        yield made


@pytest.fixture
def interrupt(client: blocking.Client, tmp_path: Path) -> Iterator[Start]:
    """Send SIGTERM to a holder that has checked for 10 minutes. Return it, and a function that says if it holds."""
    program = Program("holder", tmp_path / "log")

    def start(form: str, duration: str, cleanup: str = "") -> tuple[Program, Callable[[], bool]]:
        name = f"shop/{uuid.uuid4()}"
        is_key, is_shard = form == "key", form in OF_SHARDS
        client.declare(name, duration=duration, keys=is_key, shards=int(is_shard))
        held = f"{name}/0" if is_key or is_shard else name
        arguments = (held, "lead") if is_key else (name, form)
        program.launch([sys.executable, "-P", "-c", HOLDER, client.endpoint, *arguments, cleanup])
        until("the program works", lambda: "working" in program.output)
        program.signal(signal.SIGTERM)
        return program, lambda: (info := client.get(held)) is not None and info.holder is not None

    yield start
    program.kill()


@pytest.mark.parametrize("form", ["lead", *OF_SHARDS, *slow("acquire", "key", "elect")])
def test_h23_sigterm_lets_a_lease_expire_even_if_no_thread_or_child_is_left(interrupt: Start, form: str) -> None:
    program, is_held = interrupt(form, "1h")
    assert program.exit_code() == 0
    assert (is_held(), program.output.count(WAITS)) == (True, 1)
    names(program.output, "exits" if form == "atexit" else "SystemExit", "lock delay")


@pytest.mark.parametrize(("form", "duration"), [("lead", "1h"), ("lead", "never"), ("shards", "1h"), ("thread", "1h")])
def test_sigterm_frees_a_released_lease_at_once(interrupt: Start, form: str, duration: str) -> None:
    program, is_held = interrupt(form, duration, "release")
    assert program.exit_code() == 0
    assert not is_held()
    assert WAITS not in program.output


@pytest.mark.parametrize("form", ["lead", *slow("acquire", "elect")])
def test_h23_permanent_lock_waits_for_the_checked_time_and_outlasts_a_second_signal(
    interrupt: Start, form: str
) -> None:
    program, is_held = interrupt(form, "never")
    until("the program waits or exits", lambda: WAITS in program.output or not program.is_running)
    assert program.is_running
    program.signal(signal.SIGTERM)
    assert program.exit_code() == 0
    assert (is_held(), program.output.count(WAITS)) == (True, 1)
    names(program.output, "SystemExit", "stays held", "lease.release()")
