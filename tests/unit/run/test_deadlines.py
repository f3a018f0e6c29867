"""Tests of when the watchdog of ``leaderlease run`` sends SIGTERM and SIGKILL (``run/deadlines.py``)."""

import math

from leaderlease.run.deadlines import Deadlines


def test_h32_each_signal_is_due_exactly_at_its_deadline() -> None:
    """SIGTERM is sent only once, and SIGKILL follows it (R6)."""
    running = Deadlines(100, 200)
    assert (running.due_ms(), running.is_late(99), running.is_late(100)) == (100, False, True)
    stopping = running.stopping(math.inf)
    assert (stopping.due_ms(), stopping.must_kill(199), stopping.must_kill(200)) == (200, False, True)
    assert not stopping.is_late(200)


def test_h32_sigkill_is_due_at_its_deadline_even_if_sigterm_was_not_sent() -> None:
    """Both deadlines can pass while the machine is suspended (R6)."""
    assert Deadlines(100, 200).must_kill(200)
    assert Deadlines(300, 200).due_ms() == 200


def test_h32_stop_request_never_delays_sigkill() -> None:
    """The earlier of the existing and the requested deadline applies (R6)."""
    assert [Deadlines(100, 200).stopping(hard_ms).due_ms() for hard_ms in (150, 250)] == [150, 200]


def test_renewal_postpones_the_sigterm_and_sigkill_deadlines() -> None:
    """During a step-down, the command gets no second SIGTERM and may run for as long as the lease is renewed."""
    assert Deadlines(100, 200).renewed(300, 400) == Deadlines(300, 400)
    assert Deadlines(100, 200).stopping(math.inf).renewed(300, 400).due_ms() == 400
