"""When the watchdog of ``leaderlease run`` sends SIGTERM and SIGKILL (``run/deadlines.py``)."""

import math

from leaderlease.run.deadlines import Deadlines


def test_h32_each_signal_is_due_exactly_at_its_deadline() -> None:
    """R6: first SIGTERM, only once, and then SIGKILL."""
    running = Deadlines(100, 200)
    assert (running.due_ms(), running.is_late(99), running.is_late(100)) == (100, False, True)
    stopping = running.stopping(math.inf)
    assert (stopping.due_ms(), stopping.must_kill(199), stopping.must_kill(200)) == (200, False, True)
    assert not stopping.is_late(200)


def test_h32_sigkill_does_not_wait_for_sigterm() -> None:
    """R6: a suspend may pass both deadlines at once."""
    assert Deadlines(100, 200).must_kill(200)
    assert Deadlines(300, 200).due_ms() == 200


def test_h32_a_stop_never_delays_sigkill() -> None:
    """R6: the earlier deadline applies."""
    assert [Deadlines(100, 200).stopping(hard_ms).due_ms() for hard_ms in (150, 250)] == [150, 200]


def test_a_renewal_moves_both_deadlines_and_causes_no_second_sigterm() -> None:
    """A command that steps down may take its time while the lease is renewed."""
    assert Deadlines(100, 200).renewed(300, 400) == Deadlines(300, 400)
    assert Deadlines(100, 200).stopping(math.inf).renewed(300, 400).due_ms() == 400
