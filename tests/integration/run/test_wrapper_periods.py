"""``leaderlease run --once-per``, against a real quorum and with real child processes."""

import os
import signal
import time
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from leaderlease.base.parsing.names import stored_name
from support.durations import SHORT_LEASE
from support.program import free_ports
from support.refusals import names
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until
from support.wrappers import SHELL, Runs, end, next_line

DAY_S = 86_400
DAILY = ("--quiet", "--once-per", "24h")
OBEYS = 'trap "exit 0" TERM QUIT; echo began; sleep 600 & wait'


@pytest.fixture(autouse=True)
def one_day() -> None:
    """Let midnight pass first if the test could reach it."""
    until("a day begins", lambda: -time.time() % DAY_S > PATIENCE_S, timeout_s=2 * PATIENCE_S)


def call(runs: Runs, script: str, *options: str) -> tuple[int, str, str]:
    return end(runs.start(*SHELL, script, options=(*DAILY, *options)))


def test_one_of_several_wrappers_runs_the_command_and_all_succeed_quietly(runs: Runs) -> None:
    processes = [runs.start(*SHELL, "echo $LEASE_PERIOD", options=DAILY) for _ in range(3)]
    period = int(time.time()) // DAY_S * DAY_S
    assert sorted(map(end, processes)) == [(0, "", ""), (0, "", ""), (0, f"{period}\n", "")]
    assert runs.holder() == ""


def test_failure_has_its_exit_code_and_the_others_exit_with_1(runs: Runs) -> None:
    assert call(runs, "exit 7") == (7, "", "")
    code, out, err = call(runs, "echo again")
    assert (code, out) == (1, "")
    names(err, runs.lease, "failed")


@pytest.mark.parametrize(
    ("how", "code"),
    [("SIGTERM", 0), pytest.param("SIGQUIT", 0, marks=pytest.mark.slow), ("step down", 76)],
)
def test_command_that_obeys_a_signal_is_unfinished_and_a_waiting_wrapper_takes_over(runs: Runs, how, code) -> None:
    first = runs.start(*SHELL, OBEYS, options=DAILY)
    next_line(first)
    second = runs.start(*SHELL, "echo $LEASE_TERM", options=DAILY)
    until("the second waits", lambda: runs.ask(lambda client: client.get(runs.lease)).candidates)
    if how == "step down":
        runs.ask(lambda client: client.step_down(runs.lease))
    else:
        first.send_signal(signal.Signals[how])
    assert end(second)[:2] == (0, "2\n")
    found, _, err = end(first)
    assert found == code
    names(err, "unfinished")


def test_command_that_handles_a_reload_and_succeeds_is_not_repeated(runs: Runs) -> None:
    first = runs.start(*SHELL, OBEYS.replace("QUIT", "HUP"), options=DAILY)
    next_line(first)
    first.send_signal(signal.SIGHUP)
    assert end(first) == (0, "", "")
    assert call(runs, "echo again") == (0, "", "")


def test_j3_command_that_obeys_a_signal_to_all_processes_is_unfinished(runs: Runs) -> None:
    """The wrapper gets no CPU time, so it learns of the signal and of the exit together."""
    first = runs.start(*SHELL, OBEYS.replace("began", "$$"), options=DAILY)
    command = int(next_line(first))
    first.send_signal(signal.SIGSTOP)
    try:
        first.terminate()
        os.kill(command, signal.SIGTERM)
        until("the command has exited", lambda: not Path(f"/proc/{command}").exists())
    finally:
        first.send_signal(signal.SIGCONT)
    names(end(first)[2], "unfinished", "SIGTERM")
    assert call(runs, "echo again")[:2] == (0, "again\n")


@pytest.mark.parametrize(("options", "after"), [((), (0, "again\n")), (("--at-most-once",), (1, ""))])
def test_crashed_command_starts_again_unless_it_may_start_at_most_once(runs: Runs, options, after) -> None:
    assert call(runs, "kill -9 $$", *options)[0] == 137
    assert call(runs, "echo again", *options)[:2] == after


@pytest.mark.slow
def test_waiting_wrapper_takes_over_from_a_killed_one(runs: Runs) -> None:
    runs.declare(duration=SHORT_LEASE)
    first = runs.start(*SHELL, OBEYS, options=DAILY)
    next_line(first)
    second = runs.start(*SHELL, "echo again", options=DAILY)
    first.kill()
    assert end(second)[:2] == (0, "again\n")


def test_wait_limits_the_call_and_a_signal_ends_it(runs: Runs) -> None:
    next_line(runs.start(*SHELL, OBEYS, options=(*DAILY, "--identity", "first")))
    code, _, err = call(runs, "true", "--wait", "0")
    assert code == 75
    names(err, "first")
    waiting = runs.start("true", options=DAILY)
    until("it waits", lambda: runs.ask(lambda client: client.get(runs.lease)).candidates)
    waiting.terminate()
    assert end(waiting)[0] == 128 + signal.SIGTERM


def test_run_without_the_option_leaves_the_record_alone(runs: Runs) -> None:
    assert end(runs.start(*SHELL, "echo ${LEASE_PERIOD-none}"))[:2] == (0, "none\n")
    assert call(runs, "echo first")[:2] == (0, "first\n")
    assert end(runs.start(*SHELL, "exit 3"))[0] == 3
    assert call(runs, "echo second") == (0, "", "")


@pytest.mark.slow
def test_obstacles_have_the_usual_exit_codes(runs: Runs) -> None:
    (port,) = free_ports(1)
    assert call(runs, "true", "--wait", "1s", "--endpoints", f"127.0.0.1:{port}")[0] == 69
    runs.declare(mode="Paused")
    assert call(runs, "true", "--wait", "1s")[0] == 77


@pytest.mark.parametrize("is_declared", [True, False])
def test_permanent_lock_is_refused_and_not_left_held(runs: Runs, is_declared: bool) -> None:
    if is_declared:
        runs.declare(duration="never")
    code, out, err = call(runs, "echo ran", "--duration", "never")
    assert (code, out, runs.holder()) == (2, "", "")
    names(err, runs.lease, "permanent lock")


def test_expression_gives_the_command_its_tick_on_a_system_without_time_zones(runs: Runs, monkeypatch) -> None:
    monkeypatch.setenv("PYTHONTZPATH", "")
    tick = datetime.now(ZoneInfo("Asia/Kolkata")).replace(second=0, microsecond=0) - timedelta(hours=2)
    options = ("--quiet", "--once-per", f"{tick:%M %H * * %w}", "--timezone", "Asia/Kolkata")
    first, second = (end(runs.start(*SHELL, "echo $LEASE_PERIOD", options=options)) for _ in range(2))
    assert first == (0, f"{tick.timestamp():.0f}\n", "")
    assert second[:2] == (0, "")
    names(second[2], "skipped", "zone")


def test_wrapper_waits_for_the_result_of_a_command_that_may_start_at_most_once(runs: Runs, tmp_path) -> None:
    options, gate = (*DAILY, "--at-most-once"), tmp_path / "gate"
    next_line(runs.start(*SHELL, f"echo began; until [ -e {gate} ]; do sleep 0.05; done", options=options))
    second = runs.start("false", options=options)
    until("the second waits", lambda: runs.ask(lambda client: client.get(runs.lease)).candidates)
    gate.touch()
    assert end(second) == (0, "", "")


@pytest.mark.parametrize("key", first_in_ci(["sync-{tenant}", "a}", "{{{a}}"]))
def test_single_brace_in_the_name_of_a_job_is_refused(runs: Runs, key: str) -> None:
    runs.lease += f"/{key}"
    code, out, err = call(runs, "echo ran")
    assert (code, out) == (2, "")
    names(err, "--lease", key, "{{ or }}")


@pytest.mark.slow
def test_doubled_braces_of_a_job_name_the_key_that_has_single_ones_in_other_commands(runs: Runs) -> None:
    runs.declare(keys=True)
    runs.lease += "/{a}"
    expected = (0, stored_name(runs.lease) + "\n", "")
    assert end(runs.start(*SHELL, "echo $LEASE_NAME", options=("--quiet",))) == expected
    runs.lease = runs.lease.replace("{a}", "{{a}}")
    assert call(runs, "echo $LEASE_NAME") == expected


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--once-per", "29d"), ("--once-per", "29d", "28d")),
        (("--once-per", "@daily"), ("--timezone", "@daily")),
        (("--at-most-once",), ("--at-most-once", "--once-per")),
        (("--timezone", "UTC"), ("--timezone", "--once-per")),
    ],
)
def test_bad_options_are_refused(runs: Runs, options, words) -> None:
    code, _, err = end(runs.start("true", options=options))
    assert code == 2
    names(err, *words)
