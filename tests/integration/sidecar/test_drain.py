"""Tests of how a terminating sidecar detects that its application has exited."""

import asyncio
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from leaderlease.conventions.sidecar import FILE_TERMINATING
from leaderlease.sidecar.config import SidecarConfig, parse_health_check
from leaderlease.sidecar.drain import DrainCheck
from support import messages as said
from support.application import Application
from support.program import free_ports
from support.sidecars import Sidecars
from support.tables import first_in_ci
from support.waiting import PATIENCE_S


@pytest.fixture
def busy() -> Iterator[int]:
    """A listening port whose accept queue is full, so that new connections time out."""
    with ExitStack() as stack:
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


def _check(drain: str, health: str = "") -> DrainCheck:
    return DrainCheck(
        SidecarConfig(("shop/a",), identity="a", drain=drain, health=parse_health_check(health) if health else None)
    )


@pytest.mark.parametrize(
    ("drain", "health"),
    [("tcp://127.0.0.1:{}", ""), ("tcp://localhost:{}", ""), ("health", "tcp://127.0.0.1:{}")],
)
async def test_h23_closed_port_proves_the_end_only_after_it_was_open(drain: str, health: str) -> None:
    with closing(Application()) as application:
        check = _check(drain.format(application.port), health.format(application.port))
        assert not await check.has_ended()
        assert str(application.port) in check.why_useless()
        application.start()
        await check.search()
        assert (await check.has_ended(), check.why_useless()) == (False, "")
        application.kill()
        assert await check.has_ended()


async def test_h23_server_that_fails_its_health_check_has_not_ended() -> None:
    def refuse(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 503 Service Unavailable\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        check = _check("health", f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/healthz")
        await check.search()
        assert not await check.has_ended()
    assert await check.has_ended()


async def test_h23_failing_command_proves_nothing() -> None:
    check = _check("health", "exec:false")
    await check.search()
    assert not await check.has_ended()
    assert "--health" in check.why_useless()


async def test_h23_busy_port_proves_nothing(busy: int) -> None:
    check = _check(f"tcp://127.0.0.1:{busy}")
    check.was_open = True
    assert not await check.has_ended()


def test_h23_wrong_port_does_not_release_the_lease(sidecars: Sidecars, closed: int) -> None:
    first = sidecars.start("pod-a", "wrong", "--drain", f"tcp://127.0.0.1:{closed}", "--drain-timeout", "0.5")
    first.until_leader()
    assert first.stop() == 0
    assert (first.output.count(said.DRAIN_USELESS), said.LEFT_TO_EXPIRE in first.output) == (1, True)


@pytest.mark.slow
def test_h23_pod_with_a_wrong_port_releases_when_it_has_outlived_the_kubelet(sidecars: Sidecars, closed: int) -> None:
    first = sidecars.start("pod-a", "outlived", "--drain", f"tcp://127.0.0.1:{closed}", "--drain-timeout", "10m")
    first.until_leader()
    (first.state / FILE_TERMINATING).touch()
    killed_s = time.monotonic() + 2
    assert first.stop() == 0
    assert time.monotonic() > killed_s
    assert said.LEFT_TO_EXPIRE not in first.output


@pytest.mark.parametrize("ending", first_in_ci(["exit 1", "exit 0", "sleep 60"]))
def test_h23_pod_with_a_command_releases_after_the_kubelet_only_if_that_fails(
    sidecars: Sidecars, tmp_path: Path, ending: str
) -> None:
    script = tmp_path / "check.sh"
    script.write_text("exit 0")
    options = ("--health", f"exec:sh {script}", "--health-failures", "100", "--drain", "health", "--drain-timeout", "4")
    first = sidecars.start("pod-a", f"command-{ending.replace(' ', '-')}", *options)
    first.until_leader()
    (first.state / FILE_TERMINATING).touch()
    script.write_text(ending)
    killed_s = time.monotonic() + 2
    assert first.stop() == 0
    assert time.monotonic() > killed_s
    assert (said.LEFT_TO_EXPIRE in first.output) is (ending != "exit 1")


def test_standby_whose_application_listens_only_as_leader_does_not_warn(sidecars: Sidecars, closed: int) -> None:
    sidecars.start("pod-a", "quiet").until_leader()
    standby = sidecars.start("pod-b", "quiet", "--drain", f"tcp://127.0.0.1:{closed}")
    standby.until_state("waiting")
    assert standby.stop() == 0
    assert said.DRAIN_USELESS not in standby.output


@pytest.mark.parametrize("is_restarted", first_in_ci([False, True]))
def test_application_that_ends_before_sigterm_has_been_seen(sidecars: Sidecars, is_restarted: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as application:
        application.settimeout(PATIENCE_S)
        drain = f"tcp://127.0.0.1:{application.getsockname()[1]}"
        first = sidecars.start("pod-a", f"seen-{is_restarted:d}", "--drain", drain, "--drain-timeout", "10m")
        first.until_saved(first.until_leader()["term"])
        _await_check(application)
        if is_restarted:
            first.kill()
            first.start().until_leader()
            _await_check(application)
    assert first.stop() == 0
    assert said.LEFT_TO_EXPIRE not in first.output


def _await_check(application: socket.socket) -> None:
    with application.accept()[0] as connection:
        assert connection.recv(1) == b""


def test_terminating_sidecar_does_not_assume_that_a_busy_application_has_exited(sidecars: Sidecars, busy: int) -> None:
    """The sidecar receives SIGTERM while the application's accept queue is full, and must not release the lease."""
    first = sidecars.start("pod-a", "busy", "--drain", f"tcp://127.0.0.1:{busy}", "--drain-timeout", "1")
    first.until_leader()
    assert first.stop() == 0
    assert said.LEFT_TO_EXPIRE in first.log.read_text()
