"""``leaderlease.testing.Quorum`` puts an application's code into each state, and leaves nothing behind."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE
from typing import Any

import pytest

import leaderlease
from leaderlease import ConfigError, Elector, LeaseLost, QuorumUnavailable, blocking, current_run, once_per
from leaderlease.node.storage.ownership import PROOF_S
from leaderlease.testing import Quorum
from support.manual import block
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until

PAGE = "test-your-code.md"
LEASE = "shop/mails"
JOB = "shop/jobs/tested"
leader = Elector(LEASE)


@leader.only
def poll() -> int:
    return leader.lease.term


@once_per("24h", JOB, ignore=["work"])
def job(work: Callable[[], object] = lambda: None) -> str:
    work()
    return "done"


@once_per("24h", "shop/jobs/tested-async")
async def async_job() -> str:
    return "done"


@pytest.fixture
def quorum() -> Iterator[Quorum]:
    with Quorum() as running:
        yield running


def _holder(name: str) -> str | None:
    with blocking.connect() as client:
        info = client.get(name)
    return info.holder.name if info and info.holder else None


def _run(folder: Path, files: dict[str, str], *words: str) -> str:
    """Run Python in a new project, and return its output."""
    for name, text in {"pytest.ini": "[pytest]\nfilterwarnings = error\naddopts = -pno:asyncio", **files}.items():
        (folder / name).write_text(text)
    done = subprocess.run(
        [sys.executable, *words],
        cwd=folder,
        env={**os.environ, "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


# --- jobs ----------------------------------------------------------------------------------------------------


def test_example_of_the_manual_passes_and_is_short(tmp_path: Path) -> None:
    test = block(PAGE, "python", "def test_mails")
    files = {"mails.py": block(PAGE, "python", "# mails.py"), "test_mails.py": test}
    assert "1 passed" in _run(tmp_path, files, "-m", "pytest")
    assert len(test.splitlines()) <= 20


def test_record_lasts_as_long_as_the_quorum() -> None:
    quorum = Quorum()
    for _ in range(2):
        with quorum:
            assert [job(), job()] == ["done", None]


async def test_job_of_a_day_gives_up_in_an_outage_and_runs_after_it(quorum: Quorum) -> None:
    with quorum.outage():
        assert await async_job() is None
    assert await async_job() == "done"


def test_job_waits_as_usual_while_another_name_is_held_elsewhere(
    quorum: Quorum, caplog: pytest.LogCaptureFixture
) -> None:
    results: list[str | None] = []
    caller = threading.Thread(target=lambda: results.append(job()))
    with quorum.held_elsewhere("shop/jobs/other"), blocking.connect() as client:
        with client.lead(JOB, "alice"):
            caller.start()
            until("the call has waited for seconds", lambda: "waits for alice" in caplog.text or results)
        caller.join()
    assert results == ["done"]


@pytest.mark.slow
def test_job_that_returns_during_an_outage_stops_trying_to_record_its_result(
    quorum: Quorum, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("leaderlease.client.jobs.recorder.WRITE_MAX_S", 86_400.0)
    with ExitStack() as stack:
        assert job(lambda: stack.enter_context(quorum.outage())) == "done"
    assert "its result was not recorded" in caplog.text


@pytest.mark.slow
def test_running_job_loses_its_lease_to_the_other_replica(quorum: Quorum) -> None:
    def lose() -> None:
        with quorum.held_elsewhere(JOB):
            current_run().check()

    assert [job(lose), job()] == [None, "done"]


@pytest.mark.slow
def test_job_in_a_process_that_was_started_earlier_gives_up_too(quorum: Quorum) -> None:
    program = (
        f"import leaderlease; job = leaderlease.once_per('24h', {JOB!r})(lambda: 'done')\n"
        "while input(): print(job(), flush=True)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdin=PIPE, stdout=PIPE, text=True, bufsize=1) as other:
        assert other.stdin is not None
        assert other.stdout is not None
        with quorum.held_elsewhere(JOB):
            other.stdin.write("call\n")
            assert other.stdout.readline() == "None\n"
        assert other.communicate("call\n\n")[0] == "done\n"


# --- Electors and clients ------------------------------------------------------------------------------------


def test_elector_is_a_standby_in_each_block_and_leads_at_once_after_it(quorum: Quorum) -> None:
    leader.start()
    assert poll() == 1
    with quorum.held_elsewhere(LEASE):
        assert poll() is None
    assert poll() == 3
    with quorum.outage():
        assert leader.lease.lost.wait(PATIENCE_S)
        assert poll() is None
    assert leader.is_leader


def test_elector_that_a_test_has_started_must_be_started_again_in_the_next_quorum() -> None:
    for _ in range(2):
        with Quorum():
            with pytest.raises(ConfigError, match=r"start\(\)"):
                poll()
            leader.start()
            assert poll() == 1
            assert _holder(LEASE) == leader.lease.identity
        assert not leader.is_leader


def test_elector_that_was_started_at_import_moves_to_each_quorum_under_unittest(tmp_path: Path) -> None:
    program = """
import os, socket, unittest
import leaderlease
from leaderlease.testing import Quorum

closed = socket.socket()
closed.bind(("127.0.0.1", 0))
address = os.environ["LEADERLEASE_ENDPOINTS"] = "127.0.0.1:%d" % closed.getsockname()[1]
leader, fixed = leaderlease.Elector("shop/mails"), leaderlease.Elector("shop/fixed", endpoints=address)
leader.start()
fixed.start()
candidate = fixed._candidate

class Mails(unittest.TestCase):
    def setUp(self):
        self.enterContext(Quorum())

    def test_leads(self):
        self.assertEqual(leader.only(lambda: leader.lease.term)(), 1)
        self.assertFalse(candidate.is_closing)

    test_leads_again = test_leads

    def test_stays_closed(self):
        self.doCleanups()
        leader.close()
        with Quorum():
            self.assertRaises(leaderlease.ConfigError, leader.only(lambda: 1))

def tearDownModule():
    closed.close()
"""
    assert "Ran 3 tests" in _run(tmp_path, {"test_mails.py": program}, "-m", "unittest")


def test_second_quorum_leaves_the_electors_of_the_first_alone(quorum: Quorum) -> None:
    leader.start()
    assert poll() == 1
    with Quorum() as second:
        assert second.endpoints != quorum.endpoints
        assert _holder(LEASE) is None
    assert poll() == 1
    assert os.environ["LEADERLEASE_ENDPOINTS"] == quorum.endpoints


async def test_async_client_is_denied_a_key_that_is_held_elsewhere_and_gets_the_others(quorum: Quorum) -> None:
    async with leaderlease.connect() as client:
        assert await client.try_acquire("shop/orders/7", "alice")
        with quorum.held_elsewhere("shop/orders/8"):
            denied = await client.try_acquire("shop/orders/8", "alice")
            assert isinstance(denied, leaderlease.Denied)
            assert denied.holder is not None
            assert denied.holder.name == "elsewhere"
        assert await client.try_acquire("shop/orders/8", "alice")


@pytest.mark.slow
async def test_async_leader_is_cancelled_in_an_outage(quorum: Quorum) -> None:
    async with leaderlease.connect() as client:
        with ExitStack() as stack, pytest.raises(LeaseLost):  # noqa: PT012
            async with client.lead(LEASE, "alice"):
                stack.enter_context(quorum.outage())
                await asyncio.Event().wait()


@pytest.mark.slow
@pytest.mark.parametrize("duration", [None, "never"])
def test_holder_that_does_not_step_down_has_lost_its_lease_on_entry(quorum: Quorum, duration: str | None) -> None:
    with blocking.connect() as client:
        lease = client.acquire(LEASE, "alice", duration=duration)
        with quorum.held_elsewhere(LEASE):
            assert (lease.remaining(), _holder(LEASE)) == (0, "elsewhere")


def test_holder_that_campaigns_again_after_its_loss_does_not_win_the_lease_back(quorum: Quorum) -> None:
    terms: list[int] = []

    def work(lease: blocking.Lease) -> None:
        terms.append(lease.term)
        if len(terms) == 1:
            lease.lost.wait()

    with blocking.connect() as client, ThreadPoolExecutor() as threads:
        electing = threads.submit(blocking.elect, client, LEASE, "alice", on_started=work)
        until("alice leads", lambda: terms)
        with quorum.held_elsewhere(LEASE):
            assert terms == [1]
        electing.result(PATIENCE_S)
    assert terms == [1, 3]


def test_lease_and_key_are_still_held_elsewhere_after_an_outage(quorum: Quorum) -> None:
    with quorum.held_elsewhere(LEASE), quorum.held_elsewhere(JOB), blocking.connect() as client:
        leader.start()
        longer = client.acquire("shop/longer", "alice", duration="6s")
        with quorum.outage():
            assert longer.lost.wait(PATIENCE_S)
        assert (poll(), _holder(LEASE), _holder(JOB)) == (None, "elsewhere", "elsewhere")
        assert client.verify(LEASE, 1)
    assert leader.is_leader


@pytest.mark.slow
def test_node_survives_an_outage_that_is_longer_than_the_default_disk_timeout(quorum: Quorum) -> None:
    with blocking.connect() as client:
        lease = client.acquire(LEASE, "alice", duration=2 * PROOF_S)
        with quorum.outage():
            assert lease.lost.wait(2 * PATIENCE_S)
    assert job() == "done"


def test_outage_beyond_the_limit_is_reported(quorum: Quorum, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.local.keeper.FREEZE_MAX_S", 0.0)
    with pytest.raises(QuorumUnavailable, match="at most 0 s"), quorum.outage():
        pass


def test_usual_mistakes_get_an_error_and_leave_the_quorum_usable() -> None:
    quorum = Quorum()
    with pytest.raises(ConfigError, match="not running"), quorum.outage():
        pass
    with quorum:
        with pytest.raises(ConfigError, match="already running"), quorum:
            pass
        with pytest.raises(ConfigError, match="'mails'"):
            quorum.held_elsewhere("mails")
        with quorum.held_elsewhere(LEASE), pytest.raises(ConfigError, match=LEASE), quorum.held_elsewhere(LEASE):
            pass
        for inner in (quorum.outage(), quorum.held_elsewhere(LEASE)):
            with quorum.outage(), pytest.raises(ConfigError, match="outage"), inner:
                pass
        assert job() == "done"


# --- the environment and the processes -----------------------------------------------------------------------


def test_credentials_in_the_environment_are_hidden_and_then_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("TLS_CA", "TLS_CERT", "TLS_KEY", "TOKEN_FILE", "POD_DIR", "AUTH", "CONFIG"):
        monkeypatch.setenv(f"LEADERLEASE_{name}", "/absent")
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", "127.0.0.1:1")
    before = dict(os.environ)
    with Quorum():
        assert job() == "done"
        subprocess.run([sys.executable, "-m", "leaderlease", "get"], check=True, timeout=PATIENCE_S)
    assert os.environ == before


def test_node_that_cannot_start_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "click.py").write_text("raise SystemExit('a broken installation')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    before = dict(os.environ)
    with pytest.raises(QuorumUnavailable, match="a broken installation"), Quorum():
        pass
    assert os.environ == before


def test_quorum_outlives_the_thread_that_has_started_it() -> None:
    with ExitStack() as stack:
        thread = threading.Thread(target=stack.enter_context, args=(Quorum(),))
        thread.start()
        thread.join()
        assert job() == "done"


ENDINGS = {
    "killed with its group, in an outage": "with quorum.outage(): os.killpg(0, signal.SIGKILL)",
    "killed, while its child runs": "os.fork() and os.kill(os.getpid(), signal.SIGKILL); input(); os._exit(0)",
    "by an exception": "with quorum.held_elsewhere('shop/mails'), quorum.outage(): raise SystemExit",
    "after its child": "os.fork() or sys.exit(); os.wait(); blocking.connect().__enter__().status()",
}


@pytest.mark.parametrize("ending", first_in_ci(list(ENDINGS)))
def test_nothing_is_left_when_the_test_ends(tmp_path: Path, ending: str) -> None:
    program = (
        "import os, signal, sys; from leaderlease import blocking; from leaderlease.testing import Quorum\n"
        f"with Quorum() as quorum:\n    print(quorum._node.process, flush=True)\n    {ENDINGS[ending]}"
    )
    options: dict[str, Any] = {"env": {**os.environ, "TMPDIR": str(tmp_path)}, "start_new_session": True}
    with subprocess.Popen([sys.executable, "-c", program], stdin=PIPE, stdout=PIPE, **options) as test:
        assert test.stdout is not None
        node = Path("/proc", test.stdout.readline().decode().strip(), "cmdline")
        assert test.wait(PATIENCE_S) == (-signal.SIGKILL if ending.startswith("killed") else 0)
        until("the files are gone", lambda: not list(tmp_path.iterdir()))
        assert not node.exists()


@pytest.mark.slow
def test_workers_of_xdist_hold_the_same_lease_in_their_own_quorums(tmp_path: Path) -> None:
    program = f"""
import pytest
from leaderlease import blocking
from leaderlease.testing import Quorum

{block(PAGE, "python", "fixture")}

@pytest.mark.parametrize("number", range(6))
def test_first_term(quorum, number):
    with blocking.connect() as client:
        assert client.try_acquire("shop/mails", "alice", duration="1m").term == 1
"""
    assert "6 passed" in _run(tmp_path, {"test_terms.py": program}, "-m", "pytest", "-n3")
