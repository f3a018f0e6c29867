"""An endpoint's server, with and without a scripted API server behind it."""

import contextlib
import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.endpoint.http.certificate import load_or_issue
from leaderlease.endpoint.http.pass_through import PassThrough
from support.pass_through import ScriptedApiServer, Served, point_at


@pytest.fixture
def stack(caplog: pytest.LogCaptureFixture) -> Iterator[contextlib.ExitStack]:
    """Closes all sockets. The server survives its own bugs, so the test fails here if it has logged one."""
    with contextlib.ExitStack() as stack:
        yield stack
    records = caplog.get_records("call") + caplog.records
    assert not [record.exc_info for record in records if record.levelno >= logging.ERROR]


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


@pytest.fixture(params=["plain", "tls"])
def either(request: pytest.FixtureRequest, stack: contextlib.ExitStack) -> Served:
    return Served(stack, request.getfixturevalue("passing") if request.param == "tls" else None)
