"""The tests also pass where a shell made them ignore signals: in the background, and under nohup."""

import signal
import subprocess
import sys

import pytest

from support.signals import BACKGROUND, heard


@pytest.mark.parametrize("number", BACKGROUND)
def test_what_a_test_starts_hears_what_the_test_ignores(number: int) -> None:
    """It ends by the signal, and this process goes on ignoring it."""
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
