"""When a blocking block releases after SIGTERM. Each case needs a process of its own, without pytest's threads."""

import signal
import sys
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
from support.program import Program
from support.refusals import names
from support.waiting import until

HOLDER = """
import _thread, os, queue, signal, subprocess, sys, threading, types
from leaderlease import blocking

endpoint, name, form, beside = sys.argv[1:]
may_end, has_begun, told = threading.Event(), threading.Event(), queue.Queue()
children = []

def start_child(program):
    children.append(subprocess.Popen([program], stdin=subprocess.PIPE))
    return children[-1]

def end_workers(*_):
    may_end.set()
    for child in children:
        child.stdin.close()

def tell(*_):
    told.put(threading.current_thread())

def work(lease):
    lease.check(need=600)
    if beside in ("thread", "joined", "released"):
        thread = threading.Thread(target=may_end.wait, name="idle", daemon=True)
        thread.start()
    if beside == "joined":
        thread.is_alive = lambda: False  # as after an interrupted join, in some versions of Python
    if beside == "unlisted":
        _thread.start_new_thread(lambda: (has_begun.set(), may_end.wait()), ())
        has_begun.wait()
    if beside in ("ended", "hidden"):
        os.waitid(os.P_PID, start_child("true").pid, os.WEXITED | os.WNOWAIT)
    if beside in ("child", "hidden"):
        start_child("cat")
    if beside in ("gevent", "eventlet"):
        sys.modules[beside] = types.ModuleType(beside)
    if beside == "unknown":
        del os.waitid
    if form == "elect":
        told.get().join()
    try:
        print("working", flush=True)
        while not lease.ending.wait(0.05):
            pass
    finally:
        if beside == "released":
            lease.release()

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
signal.signal(signal.SIGUSR1, end_workers)
with blocking.connect(endpoint, wait=60) as client, blocking.connect(endpoint, wait=60):
    if form == "elect":
        blocking.elect(client, name, "alice", on_started=work, on_new_leader=tell)
    elif form == "shards":
        client.shards(name, "alice", lambda _, lease: work(lease))
    else:
        with getattr(client, form)(name, "alice") as lease:
            work(lease)
"""
WAITS = "check(need)"

Start = Callable[..., tuple[Program, Callable[[], bool]]]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[blocking.Client]:
    with LocalQuorum(tmp_path_factory.mktemp("quorum"), 1) as quorum, blocking.connect(quorum.endpoints) as made:
        yield made


@pytest.fixture
def interrupt(client: blocking.Client, tmp_path: Path) -> Iterator[Start]:
    """Send SIGTERM to a holder that has checked for 10 minutes. Return it, and a function that says if it holds."""
    program = Program("holder", tmp_path / "log")

    def start(form: str, beside: str, duration: str) -> tuple[Program, Callable[[], bool]]:
        name = f"shop/{uuid.uuid4()}"
        is_key, is_shard = form == "key", form == "shards"
        client.declare(name, duration=duration, keys=is_key, shards=int(is_shard))
        held = f"{name}/0" if is_key or is_shard else name
        arguments = (held, "lead") if is_key else (name, form)
        program.launch([sys.executable, "-P", "-c", HOLDER, client.endpoint, *arguments, beside])
        until("the program works", lambda: "working" in program.output)
        program.signal(signal.SIGTERM)
        return program, lambda: (info := client.get(held)) is not None and info.holder is not None

    yield start
    program.kill()


@pytest.mark.parametrize(
    "form", ["lead", "shards", *(pytest.param(one, marks=pytest.mark.slow) for one in ("acquire", "key", "elect"))]
)
def test_h23_sigterm_lets_a_lease_expire_even_if_no_thread_or_child_is_left(interrupt: Start, form: str) -> None:
    program, is_held = interrupt(form, "nothing", "1h")
    assert program.exit_code() == 0
    assert (is_held(), program.output.count(WAITS)) == (True, 1)
    names(program.output, "SystemExit", "lock delay")


@pytest.mark.parametrize(
    ("form", "beside", "duration"),
    [
        ("lead", "nothing", "never"),
        ("lead", "ended", "never"),
        ("elect", "nothing", "never"),
        ("lead", "released", "1h"),
        ("shards", "released", "1h"),
        pytest.param("acquire", "nothing", "never", marks=pytest.mark.slow),
    ],
)
def test_sigterm_frees_a_released_lease_or_a_permanent_lock_without_workers_at_once(
    interrupt: Start, form: str, beside: str, duration: str
) -> None:
    program, is_held = interrupt(form, beside, duration)
    assert program.exit_code() == 0
    assert not is_held()
    assert WAITS not in program.output


@pytest.mark.parametrize(
    ("form", "beside"),
    [
        *(("lead", beside) for beside in ("thread", "joined", "unlisted", "child", "hidden", "gevent", "unknown")),
        pytest.param("lead", "eventlet", marks=pytest.mark.slow),
        pytest.param("elect", "child", marks=pytest.mark.slow),
    ],
)
def test_h23_permanent_lock_waits_for_the_checked_time_beside_a_worker(
    interrupt: Start, form: str, beside: str
) -> None:
    program, is_held = interrupt(form, beside, "never")
    until("the program waits or exits", lambda: WAITS in program.output or not program.is_running)
    assert is_held()
    if beside in ("gevent", "eventlet", "unknown"):
        names(program.output, "cannot be listed")
        return
    program.signal(signal.SIGUSR1)
    assert program.exit_code() == 0
    assert (is_held(), program.output.count(WAITS)) == (False, 1)
