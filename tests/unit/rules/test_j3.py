"""J3: which ends of a job are the result of its period, and which are interruptions."""

import asyncio
import signal
from concurrent.futures import thread

import pytest

from leaderlease.client.jobs.run import Checks, Ending, Run, judge
from leaderlease.errors import LeaseLost
from leaderlease.run.results import interruption


class Remaining:
    """As much of a lease as a run uses."""

    def __init__(self, left_s: float) -> None:
        self.left_s = left_s

    def remaining(self) -> float:
        return self.left_s

    def check(self, need: float) -> None:
        if self.left_s <= need:
            raise LeaseLost("too little time")


def run_with(left_s: float) -> Run:
    return Run(0, 1, Remaining(left_s))


def stopped_run() -> tuple[Run, LeaseLost]:
    """Return a run whose lease is valid, but whose check has raised."""
    run = run_with(1)
    with pytest.raises(LeaseLost) as caught:
        run.check(need=2)
    return run, caught.value


@pytest.mark.parametrize("left_s", [10, 0])
def test_j3_return_is_a_success_even_after_a_loss(left_s: float) -> None:
    assert judge(Checks.of(run_with(left_s)), None) == (Ending.SUCCESS, None)


@pytest.mark.parametrize("error", [ValueError(), LeaseLost("another lease"), ExceptionGroup("", [OSError()])])
def test_j3_exception_of_the_job_is_a_failure(error: Exception) -> None:
    assert judge(Checks.of(run_with(10)), error) == (Ending.FAILURE, error)


@pytest.mark.parametrize("error", [SystemExit(0), KeyboardInterrupt(), asyncio.CancelledError(), GeneratorExit()])
def test_j3_exit_or_cancellation_is_no_result(error: BaseException) -> None:
    assert judge(Checks.of(run_with(10)), error) == (Ending.INTERRUPTED, error)


@pytest.mark.parametrize("error", [None, OSError()])
def test_j3_cancelled_call_has_no_result_whatever_the_job_makes_of_it(error: Exception | None) -> None:
    assert judge(Checks.of(run_with(10)), error, is_cancelled=True) == (Ending.INTERRUPTED, error)


def test_j3_cleanup_that_fails_during_an_exit_is_no_result() -> None:
    error = OSError()
    error.__context__ = SystemExit()
    assert judge(Checks.of(run_with(10)), error) == (Ending.INTERRUPTED, error)


def test_j3_exit_that_the_job_turns_into_an_exception_is_a_failure() -> None:
    error = RuntimeError()
    error.__context__ = error.__cause__ = SystemExit(2)
    assert judge(Checks.of(run_with(10)), error) == (Ending.FAILURE, error)


def test_j3_exception_after_a_loss_is_no_result() -> None:
    error = ValueError()
    assert judge(Checks.of(run_with(0)), error) == (Ending.INTERRUPTED, error)


def test_j3_exception_while_python_shuts_down_is_no_result(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thread, "_shutdown", True)
    assert judge(Checks.of(run_with(10)), RuntimeError())[0] is Ending.INTERRUPTED


def test_j3_return_after_a_failed_check_is_no_result() -> None:
    run, loss = stopped_run()
    assert judge(Checks.of(run), None) == (Ending.STOPPED, loss)


def test_j3_only_the_loss_of_a_failed_check_is_kept_from_the_caller() -> None:
    run, loss = stopped_run()
    mixed = ExceptionGroup("", [loss, ValueError()])
    assert judge(Checks.of(run), loss) == judge(Checks.of(run), ExceptionGroup("", [loss])) == (Ending.STOPPED, loss)
    assert judge(Checks.of(run), mixed) == (Ending.INTERRUPTED, mixed)


def is_result(code: int, *passed_on: signal.Signals, lost: str = "", has_started: bool = True) -> bool:
    return not interruption(code, lost=lost, signals=set(passed_on), has_started=has_started)


@pytest.mark.parametrize("code", [0, 1, 127, 128, 128 + signal.SIGPIPE, 160, 255])
def test_j3_exit_code_of_a_command_is_its_result(code: int) -> None:
    assert is_result(code)


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGKILL, signal.SIGSYS])
def test_j3_command_that_a_signal_has_killed_has_no_result(number: signal.Signals) -> None:
    assert not is_result(128 + number)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT])
def test_j3_command_has_no_result_after_a_signal_was_passed_on(number: signal.Signals) -> None:
    assert not is_result(0, number)


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH])
def test_j3_signal_that_asks_for_no_end_does_not_repeat_a_command(number: signal.Signals) -> None:
    assert is_result(0, number)
    assert is_result(1, number)
    assert not is_result(0, number, signal.SIGTERM)


def test_j3_command_has_no_result_after_its_own_stop_signal() -> None:
    assert interruption(0, lost="", signals={signal.SIGUSR1}, has_started=True, stop_signal=signal.SIGUSR1)


def test_j3_command_that_was_stopped_or_never_started_has_no_result() -> None:
    assert not is_result(0, lost="asked to step down")
    assert not is_result(0, has_started=False)
