"""Fixtures for pipes and processes that are cleaned up after each test."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from support.pipes import Pipe


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    made = Pipe()
    yield made
    made.close()


@pytest.fixture
def python() -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """A function that starts Python with the given arguments. Its stdin and stdout are pipes by default."""
    started: list[subprocess.Popen[str]] = []

    def start(*words: object, **streams: Any) -> subprocess.Popen[str]:
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, **streams}
        started.append(subprocess.Popen([sys.executable, *map(str, words)], text=True, **streams))
        return started[-1]

    yield start
    for process in started:
        with process:
            process.kill()
