"""Tests that `leaderlease run` stops CMD before its lease expires, even when processes are paused or killed."""

import contextlib
import json
import os
import signal
from collections.abc import Callable

import pytest

from leaderlease.run.wrapper import kill_margin_ms
from support.processes import boot_ms
from support.refusals import names
from support.tables import first_in_ci
from support.waiting import until
from support.wrappers import SHELL, WIDE_MARGIN, Runs, children, end, is_alive, next_line, signal_nodes, worked


@pytest.mark.parametrize("pauses", first_in_ci(["wrapper", "nodes", "watchdog", "everything"]))
def test_command_is_killed_before_lease_expires(runs: Runs, paused: Callable[[], None], pauses: str) -> None:
    """A command that ignores SIGTERM is killed shortly before its deadline.

    The deadline is enforced even if the nodes, the wrapper or the watchdog are paused. The watchdog works without the
    nodes and the wrapper, and the wrapper resumes a stopped watchdog. If the command was also paused, it is killed
    before it does any more work.
    """
    path, file = runs.directory / "work", runs.directory / "status.json"
    options = (*WIDE_MARGIN, "--once", "--status-file", str(file))
    process = runs.worker(path, "ignore-term", options=options)
    (watchdog,) = until("a watchdog", lambda: children(process.pid))
    until("work", lambda: worked(path))
    (command,) = children(watchdog)
    if pauses == "watchdog":
        os.kill(watchdog, signal.SIGSTOP)
    if pauses in ("nodes", "watchdog"):
        paused()
    else:
        process.send_signal(signal.SIGSTOP)
    if pauses == "everything":
        os.kill(watchdog, signal.SIGSTOP)
        os.kill(command, signal.SIGSTOP)
        until("the end of the lease", lambda: boot_ms() > json.loads(file.read_text())["deadline_ms"])
        os.kill(watchdog, signal.SIGCONT)
    status = file.read_text()

    def _has_ended() -> bool:
        # In-flight renewals may still update the file, which the wrapper removes once it detects the exit.
        nonlocal status
        with contextlib.suppress(FileNotFoundError):
            status = file.read_text()
        return not is_alive(command)

    until("the end of CMD", _has_ended)
    deadline_ms = json.loads(status)["deadline_ms"]
    process.send_signal(signal.SIGCONT)
    code, _, err = end(process)
    assert deadline_ms - (40_000 if pauses == "everything" else 4_000) < worked(path)[-1][1] < deadline_ms
    assert code == 76
    assert "term 1 was lost: " in err


def test_command_gets_sigterm_on_lease_loss_and_restarts_after_reelection(
    runs: Runs, paused: Callable[[], None]
) -> None:
    script = "trap 'echo \"ended $LEASE_TERM\"; exit 9' TERM; echo ready; while :; do sleep 0.01; done"
    # The early deadline gives the command time for its trap. The next term begins when this one has expired.
    runs.declare(duration="10s", renew_deadline="3s", retry_period="200ms")
    process = runs.start(*SHELL, script)
    assert next_line(process) == "ready"
    paused()
    assert next_line(process) == "ended 1"
    signal_nodes(runs.quorum, signal.SIGCONT)
    assert next_line(process) == "ready"
    process.terminate()
    code, out, err = end(process)
    assert (code, out) == (9, "ended 2\n")
    names(err, "CMD", "9")


@pytest.mark.slow
def test_watchdog_sends_sigterm_while_wrapper_is_stopped(runs: Runs) -> None:
    """Once resumed, the wrapper reports a lost lease (exit code 76), even though the command exited with 0."""
    script = "trap 'echo ended; exit 0' TERM; echo ready; while :; do sleep 0.01; done"
    # The early deadline leaves the command 3 s between the watchdog's SIGTERM and its SIGKILL.
    runs.declare(duration="10s", renew_deadline="3s", retry_period="200ms")
    process = runs.start(*SHELL, script, options=("--once",))
    assert next_line(process) == "ready"
    process.send_signal(signal.SIGSTOP)
    assert next_line(process) == "ended"
    process.send_signal(signal.SIGCONT)
    assert end(process)[0] == 76


@pytest.mark.slow
def test_step_down_request_stops_command_and_transfers_lease_to_named_successor(runs: Runs) -> None:
    script = "echo $LEASE_TERM; sleep 60"
    first = runs.start("sh", "-c", script, options=("--once",))
    next_line(first)
    others = {name: runs.start("sh", "-c", script, options=("--identity", name)) for name in ("bob", "charlie")}
    until("two candidates", lambda: len(runs.ask(lambda client: client.get(runs.lease)).candidates) == 2)
    runs.ask(lambda client: client.step_down(runs.lease, "charlie"))
    code, _, err = end(first)
    assert code == 76
    names(err, "term 1", "charlie")
    assert int(next_line(others["charlie"])) >= 2
    for process in others.values():
        process.terminate()


def test_command_is_stopped_when_its_permanent_lock_is_revoked(runs: Runs) -> None:
    path = runs.directory / "work"
    code, out, _ = end(runs.start("sh", "-c", "echo $LEASE_DEADLINE", options=("--duration", "never")))
    assert (code, out) == (0, "never\n")
    assert runs.holder() == ""
    process = runs.worker(path, "ignore-term", options=("--duration", "never", "--once"))
    until("work under term 2", lambda: worked(path, 2))
    runs.ask(lambda client: client.revoke(runs.lease, 2))
    assert end(process)[0] == 76


def test_command_is_killed_when_watchdog_dies(runs: Runs) -> None:
    """Only the watchdog can enforce the deadline, so the command is killed and the lease is left to expire."""
    path = runs.directory / "work"
    process = runs.worker(path, options=("--duration", "1h"))
    until("work", lambda: worked(path))
    (watchdog,) = children(process.pid)
    (command,) = children(watchdog)
    # Stop the wrapper, so that only the kernel can kill CMD.
    process.send_signal(signal.SIGSTOP)
    os.kill(watchdog, signal.SIGKILL)
    until("the end of CMD", lambda: not is_alive(command))
    process.send_signal(signal.SIGCONT)
    code, _, err = end(process)
    assert code == 70
    names(err, "watchdog", "CMD")


@pytest.mark.parametrize(
    ("duration_s", "give_up_s", "margin_ms"), [(0.1, 0.02, 10), (0.3, 0.06, 25), (3, 0.6, 150), (None, 0, 0)]
)
def test_time_between_sigkill_and_lease_expiry_scales_with_the_lease_duration(
    duration_s: float | None, give_up_s: float, margin_ms: float
) -> None:
    """SIGKILL is sent 5% of the lease duration before expiry, with a minimum margin of 25 ms.

    The margin is capped at half of the time between SIGTERM and expiry.
    """
    assert kill_margin_ms(duration_s, give_up_s) == margin_ms
