"""The blocking client in a process that gevent has patched. Each case needs a process of its own."""

import sys
import uuid
from collections.abc import Callable, Iterator
from itertools import product
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.cli.bench.sessions import CA_FILE, tls_options
from support.processes import Quorum
from support.program import Program
from support.tables import first_in_ci
from support.waiting import until

PATCHES = {
    "first": "from gevent import monkey; monkey.patch_all()",
    "after the import": "from leaderlease import blocking; from gevent import monkey; monkey.patch_all()",
    "without threads": "from gevent import monkey; monkey.patch_all(thread=False)",
}
PRELUDE = """
import logging, os, sys, threading, time
import gevent
from leaderlease import blocking

endpoint, name = sys.argv[1:]
"""
CALLBACKS = """
from django.utils.asyncio import async_unsafe

places = {}

@async_unsafe  # as Django's database calls are
def note(what):
    places[what] = threading.get_native_id()

def expect(what):
    while what not in places:
        time.sleep(0.01)
    assert places[what] == os.getpid() or not monkey.is_module_patched("threading"), what

class Handler(logging.Handler):
    def emit(self, record):
        note("log")

def work(shard, lease):
    note("work")

logging.getLogger("leaderlease.lease").addHandler(Handler())
by_name = endpoint.replace("127.0.0.1", "localhost")
with blocking.connect(by_name, token=lambda: note("token"), wait=30) as client:
    expect("token")
    with blocking.connect(endpoint, wait=30) as other:
        note("view")
        lease = client.acquire(name, "alice", duration="1h", on_lost=lambda: note("on_lost"))
        asking = threading.Thread(target=other.step_down, args=(name,))
        asking.start()
        lease.ending.wait()
        asking.join()
    client.let_expire(lease)
    expect("on_lost")
    client.acquire(f"{name}-b", "alice", duration="1h").release(successor=5)
    expect("log")
    blocking.elect(
        client, f"{name}-c", "alice", duration="1h",
        on_started=lambda lease: expect("on_new_leader"), on_new_leader=lambda *_: note("on_new_leader"),
    )
    client.declare(f"{name}-d", shards=1, duration="1h")
    client.shards(f"{name}-d", "alice", work)
    expect("work")
assert not client._bridge.thread._thread.is_alive()
"""
BUSY = """
def compute(lease):
    least = lease.remaining()
    while 0 < (left := lease.remaining()) <= least:
        least = left
    print("renewed" if left else "lost", flush=True)
    while not lease.ending.is_set():
        pass
    assert lease.step_down_requested.is_set(), lease.reason

with blocking.connect(endpoint, wait=30) as client, client.lead(name, "alice", duration="10s") as lease:
    gevent.spawn(compute, lease).get()
"""
FORK_AND_EXIT = """
client = blocking.connect(endpoint, wait=30).__enter__()
lease = client.acquire(name, "alice", duration="1h")
if (child := os.fork()) == 0:
    with blocking.connect(endpoint, wait=30) as own:
        assert own.verify(name, lease.term) and lease.lost.is_set()
    sys.exit()
assert (status := os.waitpid(child, 0)[1]) == 0, status
assert lease.renew()
"""
EXIT_AT_WORK = """
def ask():
    while True:
        client.get(name)

client = blocking.connect(endpoint, wait=30).__enter__()
for _ in range(8):
    gevent.spawn(ask)
client.acquire(name, "alice", duration="1h")
"""
REOPENED = """
def descriptors_after_use():
    with blocking.connect(endpoint, wait=30) as client:
        client.get(name)
    while len(os.listdir("/proc/self/task")) > 1:
        time.sleep(0.01)
    return len(os.listdir("/proc/self/fd"))

assert descriptors_after_use() == descriptors_after_use()
"""
SLOW_ENDS = """
import asyncio, contextlib, ctypes, warnings

warnings.filterwarnings("ignore", ".*multi-threaded")

libc, key, slow = ctypes.CDLL(None), ctypes.c_uint(), {}
assert libc.pthread_key_create(ctypes.byref(key), libc.usleep) == 0

def end_slowly():
    # The thread stays for 0.3 s after Python is done with it, which is when greenlet holds its mutex.
    assert libc.pthread_setspecific(key, ctypes.c_void_p(300_000)) == 0
    slow[threading.get_native_id()] = monkey.get_original("_thread", "get_ident")()

def close(loop, close=asyncio.SelectorEventLoop.close):
    if threading.get_native_id() != os.getpid():
        end_slowly()
    close(loop)

def assert_gone():
    assert slow and not [thread for thread in slow if os.path.exists(f"/proc/self/task/{thread}")]

def fork_during_the_end():
    while not slow or set(slow.values()) & set(sys._current_frames()):
        time.sleep(0.001)
    if (child := os.fork()) == 0:
        sys.exit()
    assert_gone()
    assert os.waitpid(child, 0)[1] == 0
"""
SLOW_LOOPS = SLOW_ENDS + "asyncio.SelectorEventLoop.close = close\n"
CLOSES = {
    "with": """
with blocking.connect(endpoint, wait=30):
    pass
""",
    "failed connect": """
with contextlib.suppress(ZeroDivisionError):
    client = blocking.connect(endpoint)
    client._inner.__aenter__ = lambda: 1 / 0
    client.__enter__()
""",
    "Elector": """
from leaderlease import Elector
elector = Elector(name, endpoints=endpoint)
elector.start()
elector.close()
""",
    "once_per": """
from leaderlease import once_per
assert once_per("1h", name, endpoints=endpoint)(lambda: 1)() == 1
""",
}
UNAWAITED_ENDS = {
    "async once_per": """
from leaderlease import once_per

@once_per("1h", name, endpoints=endpoint)
async def job():
    return 1

assert asyncio.run(job()) == 1
""",
    "close in another greenlet": """
gevent.spawn(blocking.connect(endpoint, wait=30).__enter__().close)
""",
}
UNNOTICED_END = """
client = blocking.connect(endpoint, wait=30).__enter__()
client._bridge.call(client._inner.close())
client._bridge.loop.call_soon_threadsafe(client._bridge.loop.stop)
while len(os.listdir("/proc/self/task")) > 1:
    monkey.get_original("time", "sleep")(0.001)  # The hub must not run before the fork.
if (child := os.fork()) == 0:
    gevent.idle()
    sys.exit()
assert os.waitpid(child, 0)[1] == 0
"""
WRAPPED_THREADS = """
def start(thread, start=threading.Thread.start):  # as Sentry does
    run = getattr(thread.run, "__func__", thread.run)
    thread.run = lambda: run(threading.current_thread())
    start(thread)

threading.Thread.start = start
lost = threading.Event()
with blocking.connect(endpoint, wait=30) as client:
    client.let_expire(client.acquire(name, "alice", on_lost=lost.set))
    assert lost.wait(30)
"""
MOCKED_SLEEP = """
time.sleep = lambda seconds: 1 / 0
with blocking.connect(endpoint, wait=30):
    pass
"""
TOKEN_THREAD = """
client = blocking.connect(endpoint, token=end_slowly, wait=30).__enter__()
"""

TLS = """
with blocking.connect(endpoint, tls=(None, None, name), wait=30) as client:
    assert client.endpoint == endpoint
"""

Start = Callable[..., tuple[Program, str]]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as made:
        yield made


@pytest.fixture
def start(nodes: Quorum, tmp_path: Path) -> Iterator[Start]:
    program = Program("application", tmp_path / "log")

    def launch(source: str, patch: str = "first") -> tuple[Program, str]:
        name = f"shop/{uuid.uuid4().hex}"
        program.launch([sys.executable, "-P", "-c", PATCHES[patch] + PRELUDE + source, nodes.endpoints[0], name])
        return program, name

    yield launch
    program.kill()


@pytest.mark.parametrize(
    "patch", ["first", "after the import", pytest.param("without threads", marks=pytest.mark.slow)]
)
def test_no_greenlet_of_the_application_sees_the_event_loop(start: Start, patch: str) -> None:
    program, _ = start(CALLBACKS, patch)
    assert (program.exit_code(), program.output) == (0, "")


@pytest.mark.slow
def test_busy_greenlet_stops_neither_renewals_nor_events(start: Start, nodes: Quorum) -> None:
    program, name = start(BUSY)
    until("the lease is renewed", lambda: program.output)
    with blocking.connect(nodes.endpoints) as client:
        client.step_down(name)
    assert (program.exit_code(), program.output) == (0, "renewed\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    "source",
    [FORK_AND_EXIT, EXIT_AT_WORK, REOPENED],
    ids=["fork", "exit while the client works", "no thread or descriptor stays"],
)
def test_process_ends_cleanly(start: Start, source: str) -> None:
    program, _ = start(source)
    assert (program.exit_code(), program.output) == (0, "")


@pytest.mark.parametrize(("how", "patch"), first_in_ci(product(CLOSES, PATCHES)))
def test_native_thread_is_gone_when_its_client_has_closed(start: Start, how: str, patch: str) -> None:
    """A fork of uWSGI runs no hook that could wait for the thread."""
    program, _ = start(SLOW_LOOPS + CLOSES[how] + "assert_gone()", patch)
    assert (program.exit_code(), program.output) == (0, "")


@pytest.mark.parametrize(("how", "patch"), first_in_ci(product(UNAWAITED_ENDS, PATCHES)))
def test_fork_waits_for_a_native_thread_that_is_ending(start: Start, how: str, patch: str) -> None:
    program, _ = start(SLOW_LOOPS + UNAWAITED_ENDS[how] + "fork_during_the_end()", patch)
    assert (program.exit_code(), program.output) == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize("patch", ["first", "after the import"])
def test_child_ignores_the_end_of_a_thread_of_its_parent(start: Start, patch: str) -> None:
    program, _ = start(UNNOTICED_END, patch)
    assert (program.exit_code(), program.output) == (0, "")


def test_callbacks_run_if_a_tracing_library_wraps_every_thread(start: Start) -> None:
    program, _ = start(WRAPPED_THREADS, "without threads")
    assert (program.exit_code(), program.output) == (0, "")


def test_close_does_not_call_a_sleep_that_a_test_has_replaced(start: Start) -> None:
    program, _ = start(SLOW_LOOPS + MOCKED_SLEEP)
    assert (program.exit_code(), program.output) == (0, "")


@pytest.mark.slow
def test_fork_waits_for_a_helper_thread_if_threads_are_not_patched(start: Start) -> None:
    program, _ = start(SLOW_ENDS + TOKEN_THREAD + "fork_during_the_end()", "without threads")
    assert (program.exit_code(), program.output) == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize("patch", ["first", "after the import", "after a connection"])
def test_client_connects_with_tls(tmp_path: Path, patch: str) -> None:
    """A preloading Gunicorn patches its workers after the master has run the application's imports."""
    quiet = "import warnings; warnings.filterwarnings('ignore', 'Monkey-patching ssl')"  # It lists our TLS classes.
    before = f"{quiet}; import sys; from leaderlease import blocking; endpoint, name = sys.argv[1:]{TLS}"
    patches = {**PATCHES, "after a connection": before + PATCHES["first"]}
    program = Program("application", tmp_path / "log")
    with Quorum(tmp_path, 1, options=tls_options(tmp_path)) as nodes:
        source = patches[patch] + PRELUDE + TLS
        program.launch([sys.executable, "-P", "-c", source, nodes.endpoints[0], str(tmp_path / CA_FILE)])
        assert (program.exit_code(), program.output) == (0, "")
