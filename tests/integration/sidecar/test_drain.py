"""Tests of how a terminating sidecar detects that its application has exited."""

import contextlib
import socket
import sys
from collections.abc import Iterator

import pytest

from leaderlease.sidecar.config import HealthCheck, parse_health_check
from support import messages as said
from support.health import has_ended
from support.program import free_ports
from support.sidecars import Sidecars


@pytest.fixture
def busy() -> Iterator[int]:
    """A listening port whose accept queue is full, so that new connections time out."""
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        is_full = False
        while not is_full:
            client = stack.enter_context(socket.socket())
            client.settimeout(0.2)
            is_full = client.connect_ex(server.getsockname()) != 0
        yield server.getsockname()[1]


@pytest.fixture
def closed() -> int:
    """A port that refuses connections."""
    return free_ports(1)[0]


async def test_application_is_considered_stopped_only_if_the_connection_is_refused(busy: int, closed: int) -> None:
    """A full accept queue, a DNS failure or a timeout does not prove that the application has exited."""
    assert await has_ended(HealthCheck("tcp", "127.0.0.1", closed))
    assert await has_ended(HealthCheck("tcp", "localhost", closed))
    assert await has_ended(HealthCheck("http", "127.0.0.1", closed))
    assert not await has_ended(HealthCheck("tcp", "127.0.0.1", busy, timeout_s=0.1))
    assert not await has_ended(HealthCheck("http", "127.0.0.1", busy, timeout_s=0.1))
    assert not await has_ended(HealthCheck("tcp", "no..host", closed))


async def test_application_is_considered_stopped_only_if_the_check_command_exits_nonzero() -> None:
    """A check that hangs or cannot be started does not prove that the application has exited."""
    python = sys.executable
    assert await has_ended(parse_health_check(f'exec:{python} -c "raise SystemExit(1)"', timeout_s=30))
    assert not await has_ended(parse_health_check(f'exec:{python} -c ""', timeout_s=30))
    assert not await has_ended(parse_health_check(f'exec:{python} -c "import time; time.sleep(60)"', timeout_s=0.1))
    assert not await has_ended(parse_health_check("exec:/nonexistent", timeout_s=30))


def test_terminating_sidecar_does_not_assume_that_a_busy_application_has_exited(sidecars: Sidecars, busy: int) -> None:
    """The sidecar receives SIGTERM while the application's accept queue is full, and must not release the lease."""
    first = sidecars.start("pod-a", "busy", "--drain", f"tcp://127.0.0.1:{busy}", "--drain-timeout", "1")
    first.until_leader()
    assert first.stop() == 0
    assert said.LEFT_TO_EXPIRE in first.log.read_text()
