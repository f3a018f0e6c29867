"""An endpoint's server, with and without a scripted API server behind it."""

import contextlib
import logging
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.endpoint.http import channel, relay, server, upstream
from leaderlease.endpoint.http.certificate import load_or_issue
from leaderlease.endpoint.http.pass_through import PassThrough
from support.pass_through import ScriptedApiServer, Served, logged, point_at
from support.waiting import PATIENCE_S


@pytest.fixture(autouse=True)
def _patient_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """No time limit of the server ends before the test's patience. A test of such a limit shortens it."""
    for module, name in (
        (channel, "LINGER_S"),
        (relay, "HALF_CLOSED_S"),
        (server, "ARRIVAL_MAX_S"),
        (upstream, "CONNECT_MAX_S"),
        (upstream, "HANDSHAKE_MAX_S"),
    ):
        monkeypatch.setattr(module, name, 10 * PATIENCE_S)


@pytest.fixture
def stack(caplog: pytest.LogCaptureFixture) -> Iterator[contextlib.ExitStack]:
    """Closes all sockets. The server survives its own bugs, so the test fails here if it has logged one."""
    with contextlib.ExitStack() as stack:
        yield stack
    assert not logged(caplog.get_records("call") + caplog.records, logging.ERROR)


@pytest.fixture(scope="session")
def state_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A state directory that has a certificate already. Making one starts a process."""
    folder = tmp_path_factory.mktemp("state")
    load_or_issue(folder, "127.0.0.1")
    return folder


@pytest.fixture
def api(stack: contextlib.ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ScriptedApiServer:
    api = ScriptedApiServer(stack)
    point_at(api, tmp_path, monkeypatch)
    return api


@pytest.fixture
def passing(api: ScriptedApiServer, tmp_path: Path, state_dir: Path) -> PassThrough:
    return PassThrough(tmp_path / "shared", state_dir, "127.0.0.1")


@pytest.fixture
def served(stack: contextlib.ExitStack, passing: PassThrough) -> Served:
    return Served(stack, passing)


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> list[channel.Channel]:
    """The endpoint's connections to the API server, in the order in which it opens them."""
    channels = []

    def record(connected: socket.socket) -> channel.Channel:
        channels.append(channel.Channel(connected))
        return channels[-1]

    monkeypatch.setattr(upstream, "Channel", record)
    return channels


@pytest.fixture(params=["plain", "tls"])
def either(request: pytest.FixtureRequest, stack: contextlib.ExitStack) -> Served:
    return Served(stack, request.getfixturevalue("passing") if request.param == "tls" else None)
