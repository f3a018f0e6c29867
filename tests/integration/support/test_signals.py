"""The tests also pass when the shell makes them ignore signals, as in a background job or under nohup."""

import signal
import subprocess
import sys

import pytest

from support.signals import BACKGROUND, heard


@pytest.mark.parametrize("number", BACKGROUND)
def test_child_process_receives_signal_that_test_process_ignores(number: int) -> None:
    """The signal terminates the child, and the test process continues to ignore it."""
    before = signal.signal(number, signal.SIG_IGN)
    try:
        with heard():
            process = subprocess.Popen([sys.executable, "-S", "-c", "import signal; signal.pause()"])
        assert signal.getsignal(number) is signal.SIG_IGN
        with process:
            process.send_signal(number)
            assert process.wait(60) in (-number, 1)
    finally:
        signal.signal(number, before)
