"""``Elector`` against a real node: which calls run, and what a handover waits for."""

import asyncio
import contextlib
import contextvars
import functools
import inspect
import itertools
import logging
import os
import socket
import subprocess
import sys
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaderlease import ConfigError, Elector, LeaseLost, LeaseRefused, blocking
from leaderlease.client import election
from leaderlease.client.jobs import elector_campaign
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.program import free_ports
from support.waiting import PATIENCE_S, until, until_async

NUMBERS = itertools.count()
WAITS = "no new job starts until these have ended"


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    with (
        Quorum(tmp_path_factory.mktemp("quorum"), 1, auto_declare=False) as quorum,
        blocking.connect(quorum.endpoints) as client,
    ):
        yield client


@pytest.fixture
def name(admin):
    name = f"shop/jobs-{next(NUMBERS)}"
    admin.declare(name, duration=LONG_LEASE)
    return name


@pytest.fixture
def start(admin, name, monkeypatch):
    """Return a function that starts an Elector, which is closed after the test."""
    monkeypatch.setattr(election, "ACCEPTED_S", PATIENCE_S)  # On a busy machine, a slow refusal is logged as a new one.
    with contextlib.ExitStack() as stack:

        def start(identity="alice", **options):
            leader = Elector(identity=identity, **{"name": name, "endpoints": admin.endpoint, **options})
            stack.callback(leader.close)
            leader.start()
            return leader

        yield start


class Job:
    """A call that has begun in a thread, and runs each step that the test gives it."""

    def __init__(self, leader):
        self._steps = ThreadPoolExecutor(1)
        self._may_end = threading.Event()
        self._context = None
        self._thread = threading.Thread(target=leader.only(self.export), daemon=True)
        self._thread.start()
        until("the job has begun", lambda: self._context is not None)

    def export(self):
        self._context = contextvars.copy_context()
        self._may_end.wait(PATIENCE_S)

    def run(self, step):
        """Call a function as ``asyncio.to_thread`` would from inside the job."""
        return self._steps.submit(self._context.run, step).result(PATIENCE_S)

    def end(self):
        self._may_end.set()
        self._thread.join()
        self._steps.shutdown()


@pytest.fixture
def begin(start):
    """Return a function that begins a ``Job``. It ends before its Elector is closed, also if the test fails."""
    jobs = []
    yield lambda leader: jobs.append(Job(leader)) or jobs[-1]
    for job in jobs:
        job.end()


def term_of(leader):
    """Make one call, and return the term under which it ran, or None if it was skipped."""
    return leader.only(lambda: leader.lease.term)()


def warnings(caplog, name):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING and name in one.getMessage()]


def lose(leader):
    leader._candidate._bridge.client.let_expire(leader.lease)


def run_program(admin, name, text):
    """Run a program in which ``leader`` is an Elector, and return its output."""
    head = f"import leaderlease\nleader = leaderlease.Elector({name!r}, endpoints={admin.endpoint!r})\n"
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", head + textwrap.dedent(text)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


# --- which calls run -----------------------------------------------------------------------------------------


def test_first_calls_of_replicas_that_start_together_run_on_exactly_one(start):
    leaders = [start(identity) for identity in ("alice", "bob", "carol")]
    assert sorted(term_of(leader) or 0 for leader in leaders) == [0, 0, 1]
    assert sum(leader.is_leader for leader in leaders) == 1


async def test_async_function_runs_on_the_leader_and_returns_none_on_a_standby(start):
    async def add(left, *, right):
        return left + right

    assert await start().only(add)(1, right=2) == 3
    assert await start("bob").only(functools.partial(add, 1))(right=2) is None


def test_decorated_function_keeps_its_name_signature_and_kind():
    def plain(day: int, *, is_dry: bool = False) -> str:
        """Send mails."""

    async def coroutine() -> None: ...

    only = Elector("shop/mails").only
    assert (only(plain).__name__, only(plain).__doc__) == ("plain", "Send mails.")
    assert inspect.signature(only(plain)) == inspect.signature(plain)
    assert [inspect.iscoroutinefunction(only(one)) for one in (plain, coroutine)] == [False, True]


def test_exception_of_a_job_propagates_and_the_term_continues(start):
    leader = start()
    with pytest.raises(ZeroDivisionError):
        leader.only(lambda: 1 / 0)()
    assert term_of(leader) == 1


@pytest.mark.parametrize("pod", ["web-0", ""])
def test_identity_is_the_pod_or_the_host_and_process(start, monkeypatch, pod):
    monkeypatch.setenv("POD_NAME", pod)
    leader = start(None)
    assert leader.only(lambda: leader.lease.identity)() == (pod or f"{socket.gethostname()}-{os.getpid()}")


def test_construction_opens_nothing_and_a_second_start_changes_nothing(admin, name):
    threads = set(threading.enumerate())
    leader = Elector(name, endpoints=admin.endpoint)
    leader.close()
    assert set(threading.enumerate()) <= threads
    assert not leader.is_leader
    for term in (1, 2):  # A test client of a web framework starts and ends the application for each test.
        leader.start()
        assert term_of(leader) == term
        leader.start()
        assert term_of(leader) == term
        leader.close()
        assert term_of(leader) is None
    until("the threads have ended", lambda: set(threading.enumerate()) <= threads)


async def test_calls_stop_waiting_for_an_absent_quorum_and_run_once_it_is_there(start, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(elector_campaign, "FIRST_ANSWER_S", 0.2)
    quorum = Quorum(tmp_path, 1)
    leader = start(endpoints=quorum.endpoints, duration=LONG_LEASE)
    assert await leader.only(asyncio.sleep)(0, "ran") is None
    assert term_of(leader) is None
    await until_async(lambda: "could not connect" in caplog.text)
    with quorum:
        assert await until_async(lambda: term_of(leader)) == 1
        leader.close()


def test_close_ends_the_wait_for_the_first_answer(start, monkeypatch):
    monkeypatch.setattr(elector_campaign, "FIRST_ANSWER_S", 3_600)
    leader = start(endpoints=f"127.0.0.1:{free_ports(1)[0]}")
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(term_of, leader), pool.submit(asyncio.run, leader.only(asyncio.sleep)(0, "ran"))]
        leader.close()
        assert [call.result(PATIENCE_S) for call in calls] == [None, None]


def test_standby_that_has_closed_never_gets_the_lease(start, admin, name):
    first = start()
    assert term_of(first) == 1
    second = start("bob")
    until("bob waits", lambda: "bob" in admin.get(name).candidates)
    second.close()
    until("bob has left", lambda: "bob" not in admin.get(name).candidates)
    first.close()
    with admin.acquire(name, "carol", timeout=PATIENCE_S / 2) as lease:
        assert lease.term == 2


# --- handovers -----------------------------------------------------------------------------------------------


def test_h23_step_down_skips_new_calls_and_waits_for_the_running_one(start, begin, admin, name, caplog):
    first = start()
    job = begin(first)
    second = start("bob")
    until("bob waits", lambda: "bob" in admin.get(name).candidates)
    admin.step_down(name, "bob")
    until("the wait is logged", lambda: warnings(caplog, name))
    assert (term_of(first), term_of(second), first.is_leader) == (None, None, False)
    assert first.lease.ending.is_set()
    assert first.lease.renew()
    assert job.run(lambda: term_of(first)) == 1
    job.end()
    assert until("bob leads", lambda: term_of(second)) == 2
    assert warnings(caplog, name) == [f"{name}: {WAITS}: Job.export"]
    second.close()
    assert until("alice leads again", lambda: term_of(first)) == 3


def test_h23_call_that_began_just_as_the_handover_did_is_skipped(start, admin, name, monkeypatch):
    """The call has seen that this process leads, and is paused before it registers."""
    leader = start()
    assert term_of(leader) == 1

    second = start("bob")
    until("bob waits", lambda: "bob" in admin.get(name).candidates)

    class Late(set):
        def add(self, job):
            admin.step_down(name, "bob")
            until("bob leads", lambda: second.is_leader)
            super().add(job)

    monkeypatch.setattr(leader._candidate, "_jobs", Late())
    assert term_of(leader) is None


def test_h23_close_waits_for_the_running_call(start, begin, admin, name, caplog):
    leader = start()
    job = begin(leader)
    closing = threading.Thread(target=leader.close)
    closing.start()
    until("the wait is logged", lambda: warnings(caplog, name))
    assert term_of(leader) is None
    assert leader.lease.renew()
    assert closing.is_alive()
    with pytest.raises(ConfigError, match="still closing"):
        leader.start()
    job.end()
    closing.join()
    assert admin.get(name).holder is None


def test_h23_release_waits_for_the_time_that_check_has_allowed(start):
    leader = start()
    began, _ = leader.only(lambda: (time.monotonic(), leader.lease.check(need=1.5)))()
    leader.close()
    assert time.monotonic() - began >= 1.49
    assert leader.lease.is_released


def test_h23_after_a_loss_nested_calls_raise_and_no_campaign_begins_under_the_job(start, begin, admin, name, caplog):
    leader = start()
    job = begin(leader)
    lease = leader.lease
    lose(leader)
    admin.release_for(name, lease.nonce)
    until("the wait is logged", lambda: WAITS in caplog.text)
    assert term_of(leader) is None
    with pytest.raises(LeaseLost, match="term 1 was lost"):
        job.run(lambda: term_of(leader))
    with admin.acquire(name, "bob", timeout=PATIENCE_S / 2) as other:
        assert other.term == 2
    assert leader.lease is lease
    job.end()
    assert until("alice leads again", lambda: term_of(leader)) == 3
    assert sum("term 1 was lost" in line for line in warnings(caplog, name)) == 1


def test_candidate_competes_again_after_the_application_has_released_its_lease(start):
    leader = start()
    assert term_of(leader) == 1
    leader.lease.release()
    until("it leads without a further call", lambda: leader.is_leader)
    assert term_of(leader) == 2


@pytest.mark.parametrize("where", ["job", "thread of a job", "event loop"])
async def test_close_does_not_wait_for_its_own_thread(start, admin, name, where):
    leader = start()
    began, may_end = asyncio.Event(), asyncio.Event()

    @leader.only
    async def job():
        if where == "job":
            leader.close()
        elif where == "thread of a job":
            await asyncio.to_thread(leader.close)
        began.set()
        await may_end.wait()

    running = asyncio.create_task(job())
    await began.wait()
    if where == "event loop":
        leader.close()
    assert leader.lease.renew()
    may_end.set()
    await running
    await until_async(lambda: admin.get(name).holder is None)


def test_handover_does_not_wait_for_a_coroutine_whose_loop_is_closed(start, admin, name, caplog):
    leader = start()
    assert term_of(leader) == 1
    loop = asyncio.new_event_loop()
    call = leader.only(asyncio.sleep)(3_600)
    loop.call_soon(call.send, None)
    loop.run_until_complete(asyncio.sleep(0))
    admin.step_down(name)
    until("the wait is logged", lambda: warnings(caplog, name))
    assert leader.lease.renew(), "a loop that has only stopped can run again"
    loop.close()
    assert until("alice leads again", lambda: term_of(leader)) == 2
    with contextlib.suppress(RuntimeError):
        call.close()


def test_normal_close_waits_for_the_checked_time_without_a_warning(start, admin, name, caplog):
    caplog.set_level(logging.INFO, "leaderlease")
    leader = start()
    leader.only(lambda: leader.lease.check(2))()
    leader.close()
    assert admin.get(name).holder is None
    assert "waits up to" in caplog.text
    assert warnings(caplog, name) == []


def test_idle_candidate_does_not_poll(start, monkeypatch):
    """Only the client wakes up, to renew."""
    leader = start()
    assert term_of(leader) == 1
    looks = []
    monkeypatch.setattr(elector_campaign.ElectorCampaign, "is_leader", property(lambda _: looks.append(1) or True))
    assert leader.lease.renew()
    looks.clear()
    time.sleep(1.5)  # the time that is observed
    assert looks == []


# --- processes -----------------------------------------------------------------------------------------------


def test_exit_waits_for_a_job_in_a_daemon_thread_but_not_for_a_stopped_loop(admin, name):
    program = """
        import asyncio, threading

        began = threading.Event()

        @leader.only
        def job():
            began.set()
            while leader.is_leader:
                leader.lease.renew()
            print("held to the end:", leader.lease.renew())

        leader.start()
        threading.Thread(target=job, daemon=True).start()
        began.wait()
        loop = asyncio.new_event_loop()
        task = loop.create_task(leader.only(asyncio.sleep)(3600))
        loop.run_until_complete(asyncio.sleep(0))
    """
    assert run_program(admin, name, program) == "held to the end: True\n"
    assert admin.get(name).holder is None


@pytest.mark.parametrize(("need", "is_released"), [(0.5, True), (600, False)])
def test_h23_exit_releases_only_if_little_of_the_checked_time_is_left(admin, name, need, is_released):
    admin.declare(name, duration="1h")
    run_program(admin, name, f"leader.start(); leader.only(lambda: leader.lease.check({need}))()")
    assert (admin.get(name).holder is None) == is_released


def test_exit_counts_the_wait_of_a_block_against_that_of_an_elector(admin, name):
    """The clock moves only while a release waits. The Elector has 5 s left after the block has waited for 5 s."""
    admin.declare(name, duration="1h")
    admin.declare(f"{name}-block", duration="1h")
    program = f"""
        import logging
        from leaderlease import blocking
        from leaderlease.client import sdk
        from leaderlease.client.core.clock import Instant

        now_ms = 0
        sdk.system_clock = lambda: (lambda: Instant(now_ms, now_ms), 500)

        class Wait(logging.Handler):
            def emit(self, record):
                global now_ms
                now_ms += 5_000 * ("waits up to" in record.getMessage())

        logging.getLogger("leaderlease.lease").addHandler(Wait())
        leader.start()
        leader.only(lambda: leader.lease.check(10))()
        with blocking.connect({admin.endpoint!r}) as client, client.lead("{name}-block", "alice") as lease:
            lease.check(5)
            raise SystemExit
    """
    run_program(admin, name, program)
    assert [admin.get(one).holder is None for one in (f"{name}-block", name)] == [True, False]


def run_with_two(admin, name, text):
    """Like ``run_program``, with the further Elector ``later``. ``begin`` starts a job in a daemon thread."""
    admin.declare(f"{name}-later", duration=LONG_LEASE)
    head = f"""
        import atexit, threading

        later = leaderlease.Elector("{name}-later", endpoints={admin.endpoint!r})

        def begin(elector, job):
            began = threading.Event()
            threading.Thread(target=elector.only(lambda: (began.set(), job())), daemon=True).start()
            began.wait()
    """
    output = run_program(admin, name, textwrap.dedent(head) + textwrap.dedent(text))
    assert [admin.get(one).holder for one in (name, f"{name}-later")] == [None, None]
    return output


def test_exit_releases_the_leases_of_all_electors_together(admin, name):
    """Each release waits for the other one, as both would wait for an absent quorum."""
    program = """
        import asyncio

        from leaderlease.client.campaigner import Campaigner

        release, begun = Campaigner.release, set()

        async def release_together(campaigner, grant, *options):
            begun.add(grant.lease.name)
            while len(begun) < 2:
                await asyncio.sleep(0.01)
            return await release(campaigner, grant, *options)

        Campaigner.release = release_together
        for one in (leader, later):
            one.start()
            one.only(int)()
    """
    run_with_two(admin, name, program)


def test_exit_that_waits_for_one_job_lets_an_earlier_elector_run_its_jobs(admin, name):
    program = """
        def job():
            while later.is_leader:
                later.lease.renew()
            may_call.set()
            helper.join()

        may_call = threading.Event()
        helper = threading.Thread(target=lambda: (may_call.wait(), leader.only(print)("saved")), daemon=True)
        helper.start()
        leader.start()
        leader.only(int)()
        later.start()
        begin(later, job)
    """
    assert run_with_two(admin, name, program) == "saved\n"


def test_exit_handler_between_two_starts_runs_after_the_later_release(admin, name):
    program = f"""
        leaderlease.client.jobs.elector_campaign.OWN_RELEASE_S = {PATIENCE_S}
        leader.start()
        atexit.register(lambda: print(later.lease.is_released))
        later.start()
        later.only(int)()
    """
    assert run_with_two(admin, name, program) == "True\n"


@pytest.mark.slow
@pytest.mark.parametrize("then", ["None", "leader.close()"])
def test_exit_handler_between_two_starts_runs_after_the_later_jobs_and_under_the_earlier_lease(admin, name, then):
    program = f"""
        def job():
            while later.is_leader:
                later.lease.renew()
            later.lease.check(0.5)
            print("job")

        leader.start()
        atexit.register(lambda: (leader.only(print)("handler"), {then}))
        later.start()
        begin(later, job)
    """
    assert run_with_two(admin, name, program) == "job\nhandler\n"


@pytest.mark.slow
def test_exit_waits_for_the_release_of_the_one_elector_that_is_still_open(admin, name):
    program = """
        for one in (leader, later):
            one.start()
            one.only(int)()
        leader.close()
        later.only(lambda: later.lease.check(0.5))()
    """
    run_with_two(admin, name, program)


def test_forked_child_neither_runs_jobs_nor_releases_and_can_start_its_own_candidate(admin, name):
    program = """
        import os, sys

        job = leader.only(lambda: leader.lease.term)
        leader.start()
        print(job(), flush=True)
        if os.fork() == 0:
            try:
                job()
            except leaderlease.ConfigError as error:
                print("only after the fork" in str(error), leader.is_leader)
            leader.close()
            leader.start()
            print(job())
            sys.exit()
        os.wait()
        print(job(), leader.lease.renew())
    """
    assert run_program(admin, name, program) == "1\nTrue False\nNone\n1 True\n"


# --- bad input -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"name": "mails"}, "namespace/name"),
        ({"identity": ""}, "identity"),
        ({"duration": "never"}, "duration: .*'never'.* permanent lock"),
        ({"duration": "soon"}, "duration: .*'soon'"),
        ({"endpoints": "host:port"}, "host:port"),
        ({"timeout": "soon"}, "timeout: .*'soon'"),
    ],
)
def test_construction_refuses_an_invalid_argument(options, message):
    with pytest.raises(ConfigError, match=message):
        Elector(**{"name": "shop/mails", **options})


def test_credentials_are_read_by_start_and_not_before(tmp_path):
    leader = Elector("shop/mails", tls=(None, None, tmp_path / "ca.crt"))
    with pytest.raises(ConfigError, match=r"ca\.crt"):
        leader.start()


def generator():
    yield


async def async_generator():
    yield


@pytest.mark.parametrize("function", [generator, async_generator, functools.partial(generator), None, "job"])
def test_only_refuses_what_is_not_a_function_that_finishes(function):
    with pytest.raises(ConfigError, match=r"function: .* without `yield`"):
        Elector("shop/mails").only(function)


async def test_call_that_leaves_its_work_for_later_raises(start):
    leader = start()
    for later in (generator, async_generator, functools.partial(asyncio.sleep, 0), asyncio.Future):
        with pytest.raises(ConfigError, match="would run too late or never"):
            leader.only(lambda later=later: later())()
    with pytest.raises(ConfigError, match="would run too late or never"):
        await leader.only(asyncio.sleep)(0, generator())
    assert term_of(leader) == 1


async def test_call_before_start_raises():
    leader = Elector("shop/mails")
    with pytest.raises(ConfigError, match=r"shop/mails: .* call start\(\)"):
        leader.only(print)()
    with pytest.raises(ConfigError, match=r"call start\(\)"):
        await leader.only(asyncio.sleep)(0)


def test_lease_of_a_process_that_has_not_led_raises(start):
    assert term_of(start()) == 1
    standby = start("bob")
    assert term_of(standby) is None
    with pytest.raises(LeaseLost, match="has not led"):
        standby.lease.check()


def skips(leader):
    with contextlib.suppress(LeaseRefused, ConfigError):
        return term_of(leader) is None
    return False


def test_name_that_is_not_declared_raises_in_each_call_until_it_is_declared(start, admin, name, caplog):
    name += "-misspelt"
    leaders = [start(name=name), start("bob", name=name)]
    for leader in leaders * 2:
        with pytest.raises(LeaseRefused, match=f"{name} is not declared"):
            term_of(leader)
    until("both have logged it", lambda: len(warnings(caplog, name)) == 2)
    admin.declare(name, duration=LONG_LEASE)
    until("one is an ordinary standby", lambda: any(map(skips, leaders)) and any(one.is_leader for one in leaders))
    assert len(warnings(caplog, name)) == 2


def test_each_call_raises_its_own_refusal_with_the_cause_and_the_field(start, admin, name):
    admin.declare(name, duration=LONG_LEASE, identities=["bob"])
    leader = start()
    with pytest.raises(LeaseRefused) as first:
        term_of(leader)
    with pytest.raises(LeaseRefused) as second:
        term_of(leader)
    assert (first.value.cause, first.value.field) == ("NotAdmitted", "identities")
    assert first.value is not second.value


def test_paused_lease_skips_calls_and_says_why(start, admin, name, caplog):
    admin.declare(name, duration=LONG_LEASE, mode="Paused")
    leader = start()
    assert term_of(leader) is None
    assert "Paused" in until("the reason is logged", lambda: warnings(caplog, name))[0]
    admin.declare(name, duration=LONG_LEASE, mode="Active")
    assert until("it leads", lambda: leader.is_leader and term_of(leader)) == 1


def test_lease_that_is_declared_permanent_is_released_and_not_taken_again(start, admin, name, caplog, monkeypatch):
    admin.declare(name, duration="never")
    leader = start()
    with pytest.raises(ConfigError, match=f"{name} is a permanent lock"):
        term_of(leader)
    client, reads = leader._candidate._bridge.inner, []
    read = client.declaration
    monkeypatch.setattr(client, "declaration", lambda name: reads.append(name) or read(name))
    until("it has looked again", lambda: len(reads) >= 2)
    until("the lock is free", lambda: admin.get(name).holder is None)
    admin.declare(name, duration=LONG_LEASE)
    assert until("it leads", lambda: leader.is_leader and term_of(leader)) == 2
    assert len(warnings(caplog, name)) == 1
