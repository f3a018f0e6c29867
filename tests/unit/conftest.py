"""A unit test fails if it starts a process or uses the network."""

import socket
import sys
from collections.abc import Generator
from typing import Any

import pytest
import urllib3  # noqa: F401  (its import binds a socket, so it must not happen during a test)

STARTS_PROCESS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.exec", "os.system"}
USES_ADDRESS = {"socket.bind", "socket.connect", "socket.sendto"}

_is_guarded = False


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if _is_guarded and (event in STARTS_PROCESS or (event in USES_ADDRESS and arguments[0].family != socket.AF_UNIX)):
        pytest.fail(f"{event} in a unit test: move the test to tests/integration")


sys.addaudithook(_audit)


def _guard() -> Generator[None]:
    global _is_guarded
    _is_guarded = True
    try:
        return (yield)
    finally:
        _is_guarded = False


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Generator[None]:
    return (yield from _guard())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    return (yield from _guard())
