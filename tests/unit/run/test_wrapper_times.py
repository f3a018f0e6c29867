"""Tests of the timing of watchdog messages and lease releases in ``leaderlease run``, using virtual time.

The test acts as the watchdog, so no process starts and no signal is sent.
"""

import asyncio
import errno
import json
import math
import signal
import socket
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import leaderlease
from leaderlease.errors import LeaseLost, LeaseRefused, OutcomeUnknown
from leaderlease.paxos.lease import Holder, validity_ms
from leaderlease.run import campaign, status_file, wrapper
from leaderlease.run.campaign import NotElected
from leaderlease.run.config import CommandNotFound, RunConfig
from leaderlease.run.watchdog import WatchdogProcess
from leaderlease.run.wrapper import WatchdogGone, Wrapper
from leaderlease.wire import session as wire
from leaderlease.wire.session import nonce_hash
from support.declining import ACTIVE, PASSING, Declining
from support.fakenode import FakeQuorum
from support.refusals import names, raises
from support.slow_disk import SlowDisk
from support.virtual_time import START_S, VirtualTime, clock, elapsed_ms, settle

NAME = "shop/billing"
END_MS = START_S * 1000 + validity_ms(3_000)
"""The time at which a 3 s lease stops being valid if it is never renewed."""
near = partial(pytest.approx, abs=0.1)


class Run(WatchdogProcess):
    """A test harness that runs a wrapper, acts as its watchdog, and records the wrapper's actions.

    Attributes:
        orders: The messages sent to the watchdog.
        kills: The times at which the wrapper killed CMD or the watchdog.
    """

    def __init__(self, quorum: FakeQuorum) -> None:
        ours, self.watchdog = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        super().__init__(ours, 0)
        self.quorum, self.node = quorum, quorum.nodes[0]
        self.orders: list[tuple[Any, ...]] = []
        self.kills: dict[str, list[float]] = {"command": [], "watchdog": []}
        self.messages: list[str] = []
        self.handlers: dict[int, Callable[[], None]] = {}

    def send(self, *fields: object) -> None:
        self.orders.append(fields)

    def kill_command(self) -> int:
        self.kills["command"].append(clock().boot_ms)
        return 0

    def kill(self) -> int:
        self.kills["watchdog"].append(clock().boot_ms)
        self.watchdog.close()
        return 0

    def reap_others(self) -> None:
        """Do nothing, so that the test process's own children are not reaped."""

    def add_handler(self, number: int, *call: Any) -> None:
        self.handlers[number] = partial(*call)

    async def start(self, duration: str = "3s", **settings: Any) -> None:
        config = RunConfig(("true",), NAME, "alice", duration, **settings)
        self.task = asyncio.create_task(Wrapper(partial(leaderlease.connect, self.node.endpoint), self, config).run())
        await settle()

    async def report(self, *messages: str) -> None:
        for message in messages:
            self.watchdog.send(message.replace(" ", "\0").encode())
        await settle()

    async def push(self, kind: type[wire.Lost | wire.StepDownRequested], text: str) -> None:
        holder = self.quorum.lease(NAME).holder
        assert holder is not None
        self.node.push(kind(NAME, holder.nonce, text))
        await settle()

    def stop_renewing(self) -> None:
        self.node.silent |= {wire.KeepAlive, wire.AcquireRequest, wire.ResumeRequest}

    def releases(self) -> list[str]:
        """Return the successor named in each release request."""
        return [message.successor for _, message in self.quorum.log if isinstance(message, wire.ReleaseRequest)]


@pytest.fixture
async def run(quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Run]:
    """A wrapper that has a fake watchdog and has not been started yet."""
    made = Run(quorum)
    for module in (campaign, wrapper):
        monkeypatch.setattr(module, "print_error", lambda text, **_: made.messages.append(text))
    monkeypatch.setattr(wrapper, "boot_ms", lambda: clock().boot_ms)
    monkeypatch.setattr(asyncio.get_running_loop(), "add_signal_handler", made.add_handler)
    monkeypatch.setattr(wrapper.signal, "getsignal", lambda _: signal.SIG_DFL)
    yield made
    made.task.cancel()
    await asyncio.wait({made.task})
    made.watchdog.close()


@pytest.mark.parametrize(
    ("duration_ms", "soft_ms", "hard_ms"),
    [(30_000, 3_750, 1_500), (3_000, 375, 150), (300, 42.5, 25), (100, 14.8, 9.9)],
)
async def test_h32_wrapper_schedules_sigterm_and_sigkill_ahead_of_lease_expiry(
    run: Run, duration_ms: int, soft_ms: float, hard_ms: float
) -> None:
    """SIGTERM is scheduled ``soft_ms`` before the lease expires, and SIGKILL ``hard_ms`` before it expires (R6)."""
    await run.start(f"{duration_ms}ms")
    end_ms = START_S * 1000 + validity_ms(duration_ms)
    variables = (f"LEASE_NAME={NAME}", "LEASE_TERM=1", f"LEASE_DEADLINE={int(end_ms)}")
    holder = run.quorum.lease(NAME).holder
    assert holder is not None
    hashes = f"LEASE_MARKS={nonce_hash(holder.nonce):016x}"
    assert run.orders == [("start", near(end_ms - soft_ms), near(end_ms - hard_ms), *variables, hashes)]


async def test_each_renewal_updates_watchdog_and_status_file_once(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "status"
    await run.start(status_file=file)
    assert run.orders[0][-1] == f"LEASE_STATUS_FILE={file}"
    await asyncio.sleep(2.6)
    assert run.orders[1:] == [("deadline", near(END_MS + at - 375), near(END_MS + at - 150)) for at in (1_000, 2_000)]
    content = {"name": NAME, "term": 1, "identity": "alice", "deadline_ms": int(END_MS + 2_000)}
    assert json.loads(file.read_text()) == content
    await run.report("exited 0")
    assert not file.exists()


async def test_status_file_is_not_written_between_renewals(run: Run, tmp_path: Path) -> None:
    """A command that watches the file should be woken only by a new deadline."""
    file = tmp_path / "status"
    await run.start(status_file=file)
    file.unlink()
    await asyncio.sleep(0.9)
    assert not file.exists()


async def test_late_renewal_reaches_watchdog_before_sigterm_is_due(run: Run) -> None:
    """The wrapper polls more often in the second half of the lease."""
    await run.start()
    run.node.silent.add(wire.KeepAlive)
    loop = asyncio.get_running_loop()
    run.node.answers[wire.AcquireRequest] = lambda link, message: loop.call_at(START_S + 2.3, link.answer, message)
    await asyncio.sleep(2.46)
    assert [order[0] for order in run.orders] == ["start", "deadline"]


async def test_every_renewal_of_short_lease_reaches_watchdog(run: Run) -> None:
    await run.start("300ms")
    await asyncio.sleep(0.39)
    assert [order[0] for order in run.orders] == ["start", "deadline", "deadline", "deadline"]


async def test_watchdog_is_authorized_to_release_the_lease_only_while_the_wrapper_holds_it(run: Run) -> None:
    await run.start(releases_on_death=True, hold_s=2)
    nonce = run.quorum.lease(NAME).holder.nonce
    assert run.orders[0] == ("release_details", NAME, nonce, 3, near(START_S * 1000 + 2_000))
    await run.report("exited 0")
    assert (await run.task, run.orders[-1]) == (0, ("release_details",))


async def test_h23_wrapper_keeps_the_lease_until_the_deadline_if_deleting_the_status_file_hangs(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Removing the status file cancels the queued write of that file, so disk operations do not accumulate."""
    disk = SlowDisk()
    monkeypatch.setattr(status_file, "Worker", lambda _: disk)
    await run.start(status_file=tmp_path / "status")
    with disk.stalled():
        await asyncio.sleep(1.6)
        await run.report("exited 0")
        await run.quorum.received(wire.ReleaseRequest)
        assert (clock().boot_ms, disk.backlog) == (near(END_MS + 1_000), 2)


async def test_h23_lease_is_not_released_if_status_file_cannot_be_removed(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "status"
    await run.start(status_file=file)
    file.unlink()
    file.mkdir()
    await run.report("exited 0")
    with raises(OSError, str(file)):
        await run.task
    assert run.releases() == []


async def test_status_file_write_failure_is_reported_once_per_outage(run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "missing"
    await run.start(status_file=folder / "status", is_quiet=True)
    await asyncio.sleep(2)
    folder.mkdir()
    await asyncio.sleep(2)
    folder.rename(tmp_path / "moved")
    await asyncio.sleep(2)
    await run.report("exited 0")
    assert await run.task == 0
    assert [str(folder) in message for message in run.messages] == [True, True]


@pytest.mark.parametrize(("reported", "code"), [(0, 0), (3, 3), (-9, 137)])
async def test_h23_lease_is_released_as_soon_as_command_exits(run: Run, reported: int, code: int) -> None:
    """The wrapper must not release the lease while the command is running (R6). It returns the command's exit code."""
    await run.start()
    assert run.releases() == []
    await run.report(f"exited {reported}")
    assert (await run.task, run.releases(), elapsed_ms()) == (code, [""], 0)


@pytest.mark.parametrize(
    ("duration", "grace_ms", "overdue_ms"), [("3s", 450, 50), ("1s", 150, 25), ("never", 1_000, 50)]
)
async def test_h32_lease_loss_stops_command_immediately(
    run: Run, duration: str, grace_ms: int, overdue_ms: int
) -> None:
    """If the watchdog has not killed the command after the grace period, the wrapper kills it (R6)."""
    await run.start(duration, is_once=True)
    kill_ms = clock().boot_ms + grace_ms
    await run.push(wire.Lost, "revoked")
    await asyncio.sleep(1.1)
    assert run.orders[1:] == [("stop", near(kill_ms))]
    assert run.kills["command"][:2] == [near(kill_ms + overdue_ms), near(kill_ms + overdue_ms + 10)]
    await run.report("exited -9")
    with raises(LeaseLost, NAME, "revoked"):
        await run.task


async def test_command_has_no_deadline_when_wrapper_holds_permanent_lock(run: Run, tmp_path: Path) -> None:
    await run.start("never", status_file=tmp_path / "status")
    await asyncio.sleep(10)
    assert run.orders[0][:3] == ("start", math.inf, math.inf)
    assert "LEASE_DEADLINE=never" in run.orders[-1]
    assert json.loads((tmp_path / "status").read_text())["deadline_ms"] is None


async def test_h32_pausing_the_wrapper_does_not_extend_the_grace_period(run: Run, virtual_time: VirtualTime) -> None:
    """The wrapper detects the loss late and keeps the deadline that the watchdog already has (R6)."""
    await run.start()
    run.stop_renewing()
    virtual_time.now_s += 2.7
    await settle()
    assert run.orders[1:] == [("stop", near(END_MS - 150))]


async def test_h23_hung_watchdog_is_killed_and_lease_is_not_released(run: Run) -> None:
    """The wrapper kills the command before the lease expires, but cannot confirm that the command has exited (R6)."""
    await run.start()
    run.stop_renewing()
    with pytest.raises(WatchdogGone):
        await run.task
    assert run.kills["command"][0] == near(END_MS - 100)
    assert run.kills["watchdog"][0] == pytest.approx(END_MS - 100 + wrapper.WATCHDOG_TIMEOUT_MS, abs=11)
    assert run.releases() == []


@pytest.mark.parametrize("is_elected", [True, False])
async def test_h23_wrapper_exits_without_releasing_lease_when_watchdog_dies(run: Run, is_elected: bool) -> None:
    """If the command was running, the wrapper first kills its remaining processes (R6).

    A wrapper that was still waiting releases its nonce, under which no command has run (S5).
    """
    if not is_elected:
        run.quorum.take(NAME, Holder("bob", "", "b" * 32))
    await run.start()
    run.watchdog.close()
    with pytest.raises(WatchdogGone):
        await run.task
    assert (run.releases(), bool(run.kills["watchdog"]), elapsed_ms()) == ([] if is_elected else [""], is_elected, 0)


async def test_wrapper_starts_new_term_after_watchdog_stops_command(run: Run) -> None:
    """Neither the missed deadline nor the ``--hold-at-least`` wait carries over to the new term."""
    await run.start(hold_s=10)
    await run.report("late", "exited -15")
    await asyncio.sleep(0.5)
    assert [(order[0], order[4]) for order in run.orders] == [("start", "LEASE_TERM=1"), ("start", "LEASE_TERM=2")]
    await run.report("late")
    await asyncio.sleep(2)
    assert [order[0] for order in run.orders[2:]] == ["stop"]


@pytest.mark.parametrize("successor", ["bob", ""])
async def test_h23_wrapper_keeps_the_lease_during_a_step_down_until_the_command_exits(run: Run, successor: str) -> None:
    """The command gets one SIGTERM, and renewals continue while it shuts down (R6)."""
    await run.start(is_once=True)
    await run.push(wire.StepDownRequested, successor)
    assert run.orders[1:] == [("stop", math.inf)]
    await asyncio.sleep(5)
    assert ({order[0] for order in run.orders[2:]}, run.releases(), run.kills["command"]) == ({"deadline"}, [], [])
    await run.report("exited 0")
    with raises(LeaseLost, successor):
        await run.task
    assert run.releases() == [successor]


@pytest.mark.parametrize(
    ("event", "ends_ms"), [(None, 2_500), (wire.Lost, 1_000), (wire.StepDownRequested, 1_000), (signal.SIGINT, 1_000)]
)
async def test_minimum_hold_time_is_measured_from_lease_acquisition(run: Run, event: Any, ends_ms: int) -> None:
    """The ``--hold-at-least`` wait is interrupted by a lease loss, a step-down request or a signal."""
    await run.start(hold_s=2.5)
    await asyncio.sleep(1)
    await run.report("exited 0")
    assert run.releases() == []
    if event is signal.SIGINT:
        run.handlers[event]()
    elif event is not None:
        await run.push(event, "")
    assert (await run.task, elapsed_ms()) == (0, ends_ms)


async def test_lease_is_released_immediately_if_command_cannot_start(run: Run) -> None:
    """``--hold-at-least`` does not apply, because no work was done."""
    await run.start(hold_s=10)
    await run.report(f"failed {errno.ENOENT}")
    with pytest.raises(CommandNotFound):
        await run.task
    assert (run.releases(), elapsed_ms()) == ([""], 0)


async def test_wrapper_exits_with_error_if_it_cannot_release_permanent_lock(run: Run) -> None:
    """The error message includes the nonce, so that an administrator can release the lock."""
    await run.start("never")
    run.node.silent.add(wire.ReleaseRequest)
    await run.report("exited 0")
    assert await run.task == OutcomeUnknown.exit_code
    names(run.messages[-1], f"--nonce {(await run.quorum.received(wire.ReleaseRequest)).nonce} --ended")


@pytest.mark.parametrize(
    ("number", "is_stop"),
    [
        *((number, True) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR2)),
        *((number, False) for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGWINCH)),
    ],
)
async def test_wrapper_stops_campaigning_after_a_signal_to_stop_but_not_after_a_reload(
    run: Run, number: int, is_stop: bool
) -> None:
    await run.start(stop_signal=signal.SIGUSR2)
    run.handlers[number]()
    assert run.orders[1:] == [("end" if is_stop else "signal", number)]
    await run.report("late", "exited 0")
    assert run.task.done() == is_stop


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH])
async def test_standby_waits_on_after_a_signal_that_is_meant_for_the_command(run: Run, number: signal.Signals) -> None:
    """It says so once, except for a window that has changed its size."""
    run.quorum.take(NAME, Holder("bob", "", "b" * 32))
    await run.start()
    for _ in range(2):
        run.handlers[number]()
        await settle()
    assert [number.name in message for message in run.messages] == [True] * (number != signal.SIGWINCH)
    run.quorum.lease(NAME).holder = None
    run.quorum.grant_next(NAME)
    await settle()
    assert [order[0] for order in run.orders] == ["start"]


async def test_reload_after_the_grant_or_between_two_terms_does_not_end_the_wrapper(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SIGHUP arrives whenever the wrapper prints that it is elected, or that it waits again."""
    for module in (campaign, wrapper):
        monkeypatch.setattr(module, "print_error", lambda _text, **_: run.handlers[signal.SIGHUP]())
    await run.start()
    await run.report("late", "exited -15")
    await asyncio.sleep(0.5)
    assert [order[0] for order in run.orders] == ["start", "start"]


async def test_reload_does_not_shorten_the_minimum_hold_time(run: Run) -> None:
    await run.start(hold_s=10)
    await run.report("exited 0")
    run.handlers[signal.SIGHUP]()
    assert (await run.task, elapsed_ms()) == (0, 10_000)


@pytest.mark.parametrize(
    ("number", "is_quiet", "is_named"),
    [(signal.SIGTERM, False, True), (signal.SIGTERM, True, False), (signal.SIGQUIT, True, True)],
)
async def test_standby_names_the_signal_that_ends_it(
    run: Run, number: signal.Signals, is_quiet: bool, is_named: bool
) -> None:
    run.quorum.take(NAME, Holder("bob", "", "b" * 32))
    await run.start(is_quiet=is_quiet)
    run.handlers[number]()
    assert await run.task == 128 + number
    assert [number.name in message for message in run.messages] == [True] * is_named


@pytest.mark.parametrize(("code", "is_named"), [(-signal.SIGHUP, True), (-signal.SIGPIPE, False), (1, False)])
async def test_wrapper_names_the_signal_that_has_killed_the_command_as_a_shell_does(
    run: Run, code: int, is_named: bool
) -> None:
    await run.start(is_quiet=True)
    await run.report(f"exited {code}")
    await run.task
    assert [signal.strsignal(signal.SIGHUP) in message for message in run.messages] == [True] * is_named


async def test_command_does_not_start_if_a_signal_arrives_just_after_the_election(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The signal arrives when the wrapper prints that it is elected."""
    for module in (campaign, wrapper):
        monkeypatch.setattr(module, "print_error", lambda _text, **_: run.handlers[signal.SIGINT]())
    await run.start()
    assert (await run.task, run.orders, run.releases()) == (130, [], [""])


@pytest.mark.parametrize("turns", [None, *range(4)])
async def test_wrapper_does_not_leave_the_lease_held_if_interrupted_while_campaigning(
    run: Run, turns: int | None
) -> None:
    """The grant either never arrives or is sent a few event loop iterations before the signal."""
    run.quorum.take(NAME, Holder("bob", "", "b" * 32))
    await run.start()
    run.handlers[signal.SIGUSR1]()
    await settle()
    run.quorum.lease(NAME).holder = None
    if turns is not None:
        run.quorum.grant_next(NAME)
        for _ in range(turns):
            await asyncio.sleep(0)
    run.handlers[signal.SIGINT]()
    assert (await run.task, run.orders) == (130, [])
    await settle()
    is_cancelled = any(isinstance(message, wire.CancelRequest) for _, message in run.quorum.log)
    assert is_cancelled or run.releases() == [""]


@pytest.mark.parametrize("cause", PASSING)
async def test_wrapper_waits_through_a_refusal_that_passes_and_logs_it_once_each_time(
    run: Run, caplog: pytest.LogCaptureFixture, cause: str
) -> None:
    declining = Declining(run.node, NAME)
    run.quorum.take(NAME, Holder("bob", "", "b" * 32))
    declining.declare(PASSING[cause])
    await run.start()
    for spec in (ACTIVE, PASSING[cause], ACTIVE):
        await asyncio.sleep(30)
        declining.declare(spec)
    run.quorum.lease(NAME).holder = None
    await asyncio.sleep(6)
    assert run.orders[0][0] == "start"
    assert [cause in message for message in caplog.messages] == [True, True]


async def test_signal_ends_a_wrapper_that_waits_through_a_pause(run: Run) -> None:
    Declining(run.node, NAME).declare(PASSING["Paused"])
    await run.start()
    run.handlers[signal.SIGTERM]()
    assert (await run.task, elapsed_ms()) == (128 + signal.SIGTERM, 0)


@pytest.mark.parametrize("settings", [{"is_once": True}, {"wait_s": 0}, {"wait_s": 60}])
async def test_pause_ends_a_wrapper_that_runs_once_or_has_a_wait_time(run: Run, settings: dict[str, Any]) -> None:
    Declining(run.node, NAME).declare(PASSING["Paused"])
    await run.start(**settings)
    with pytest.raises(LeaseRefused):
        await run.task


async def test_end_of_the_wait_time_names_the_cause_that_the_client_knows(run: Run) -> None:
    obstacle = f"{NAME}: permanent locks wait"
    run.node.answers[wire.AcquireRequest] = lambda at, request: at.push(wire.Waits(request.request, obstacle))
    await run.start(wait_s=8)
    with raises(NotElected, "not elected within 8 s: permanent locks wait"):
        await run.task


async def test_end_of_the_wait_time_names_the_endpoint_that_hangs(run: Run) -> None:
    run.node.silent.add(wire.Hello)
    await run.start(wait_s=0.1, endpoints=run.node.endpoint)
    with raises(NotElected, run.node.endpoint):
        await run.task


@pytest.mark.parametrize(("asked", "warnings"), [("never", 1), ("3s", 1), ("1m", 0)])
async def test_wrapper_warns_once_if_the_declaration_overrides_its_duration(
    run: Run, asked: str, warnings: int
) -> None:
    run.node.answers[wire.AcquireRequest] = lambda at, request: at.answer(replace(request, duration_ms=60_000))
    await run.start(asked)
    await run.push(wire.StepDownRequested, "")
    await run.report("exited 0")
    await asyncio.sleep(1)
    assert run.quorum.lease(NAME).term == 2
    assert sum(f"--duration {asked}" in message and "1m" in message for message in run.messages) == warnings
