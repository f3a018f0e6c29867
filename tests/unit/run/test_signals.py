"""The names of signals in ``leaderlease run --stop-signal``."""

import signal

import pytest

from leaderlease.errors import ConfigError
from leaderlease.run.signals import parse_signal
from support.refusals import raises


@pytest.mark.parametrize(
    ("text", "number"),
    [
        *((text, signal.SIGQUIT) for text in ("SIGQUIT", "quit", "3")),
        ("SIGCLD", signal.SIGCHLD),
        ("SIGRTMIN+3", signal.SIGRTMIN + 3),
        ("SIGRTMAX-14", signal.SIGRTMAX - 14),
    ],
)
def test_signal_is_read_as_kubernetes_and_an_image_write_it(text: str, number: int) -> None:
    assert parse_signal(text, "--stop-signal") == number


@pytest.mark.parametrize("text", ["SIGQUITE", "0", "65", "SIGRTMIN+31", "SIG_IGN"])
def test_unknown_signal_is_refused(text: str) -> None:
    with raises(ConfigError, "--stop-signal", text):
        parse_signal(text, "--stop-signal")
