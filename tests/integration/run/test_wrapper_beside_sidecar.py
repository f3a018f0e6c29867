"""``leaderlease run`` in a pod that has got a sidecar, because injection could not see the wrapper."""

import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease import ConnectionFailed, connect
from leaderlease.cli import main
from leaderlease.client.transport import endpoints
from support.refusals import names
from support.sidecars import Sidecars
from support.waiting import until
from support.wrappers import Runs, end

ANNOTATION = "leaderlease.dev/sidecar"


@pytest.fixture
def file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Set the variables of an injected container, and return the path of the sidecar's status file."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("LEADERLEASE_FILE", str(tmp_path / "leader.json"))
    return tmp_path / "leader.json"


@pytest.mark.parametrize("options", [(), ("--lease", "shop/billing")])
def test_wrapper_that_relies_on_injection_exits_and_names_the_annotation(
    file: Path, capfd: pytest.CaptureFixture[str], options: tuple[str, ...]
) -> None:
    file.write_text('{"leases": {"billing": {"lease": "shop/billing"}}}')
    assert main(["run", *options, "--", "no-such-command"]) == 2
    names(capfd.readouterr().err, ANNOTATION)


@pytest.fixture
def closed() -> Iterator[str]:
    """An address that refuses connections, to stand for the default, at which a developer may run a node."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.mark.parametrize(
    "options",
    [
        "--once-per 1h",
        *(
            pytest.param(options, marks=pytest.mark.slow)
            for options in ("", "--once", "-q --wait 0", "--wait 1s", "-q --once-per 1h --wait 0")
        ),
    ],
)
def test_first_message_of_a_wrapper_for_a_key_names_the_annotation(file: Path, closed: str, options: str) -> None:
    file.write_text('{"leases": {}}')
    script = (
        f"import {endpoints.__name__} as e; e.ENDPOINTS_DEFAULT = {closed!r}; from leaderlease.cli import main; main()"
    )
    words = ("run", "--lease", "shop/jobs/report", *options.split(), "--", "true")
    with subprocess.Popen([sys.executable, "-c", script, *words], stderr=subprocess.PIPE, text=True) as wrapper:
        try:
            names(wrapper.stderr.readline(), closed, ANNOTATION)
        finally:
            wrapper.terminate()


@pytest.mark.parametrize(("is_default", "has_sidecar"), [(True, True), (False, True), (True, False)])
async def test_sdk_names_the_annotation_only_for_the_default_address_beside_a_sidecar(
    file: Path, closed: str, monkeypatch: pytest.MonkeyPatch, is_default: bool, has_sidecar: bool
) -> None:
    if is_default:
        monkeypatch.setattr(endpoints, "ENDPOINTS_DEFAULT", closed)
    if not has_sidecar:
        monkeypatch.delenv("LEADERLEASE_FILE")
    with pytest.raises(ConnectionFailed) as raised:
        await connect(None if is_default else closed, wait=0).__aenter__()
    assert (ANNOTATION in str(raised.value)) == (is_default and has_sidecar)


@pytest.mark.slow
def test_wrapper_with_its_own_endpoints_names_the_annotation_only_for_the_lease_of_the_sidecar(
    runs: Runs, sidecars: Sidecars, file: Path
) -> None:
    sidecars.start("pod-a", "shared", "--file", str(file))
    until("the sidecar leads", lambda: file.exists() and json.loads(file.read_text())["is_leader"])
    options = ("-q", "--endpoints", sidecars.endpoints)
    assert end(runs.start("echo", "ran", options=options)) == (0, "ran\n", "")

    runs.lease = "test/shared"
    wrapper = runs.start("true", options=options)
    assert wrapper.stderr is not None
    names(wrapper.stderr.readline(), "pod-a", ANNOTATION)
