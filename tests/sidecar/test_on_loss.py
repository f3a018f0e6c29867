"""Tests that run the examples for handling a lost lease exactly as they appear in docs/sidecar.md."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from support.levels import require
from support.sidecars import Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

PAGE = Path(__file__).parents[2] / "docs" / "sidecar.md"
APPLICATION = "#!/bin/bash\ntrap 'echo down >> log; exit 0' TERM\necho up >> log\nwhile :; do sleep 0.02; done\n"


def _block(language: str, word: str) -> str:
    """Return the code block in docs/sidecar.md that is written in ``language`` and contains ``word``."""
    found = re.findall(rf"^```{language}\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    (block,) = [text for text in found if word in text]
    return str(block)


def _log(directory: Path) -> list[str]:
    path = directory / "log"
    return path.read_text().split() if path.exists() else []


@pytest.fixture
def leader(sidecars: Sidecars, request: pytest.FixtureRequest) -> Sidecar:
    """A sidecar that holds a lease unique to the test."""
    lease = f"loss-{zlib.crc32(request.node.name.encode())}"
    made = sidecars.start("pod-a", lease, "--duration", "30s", "--step-down-grace", "60")
    made.until_leader()
    return made


def _step_down(leader: Sidecar) -> None:
    lease = leader.document()["lease"].partition("/")[2]
    assert leader.ask("POST", f"/v1/leases/{lease}/step-down").status == 202


def test_documented_python_example_acts_only_while_the_sidecar_is_the_leader(leader: Sidecar) -> None:
    def says() -> str:
        environment = {**os.environ, "LEADERLEASE_FILE": str(leader.file)}
        command = [sys.executable, "-S", "-c", _block("python", "may_act")]
        return subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout.strip()

    leader.until_file(is_leader=True)
    assert says() == "act"
    _step_down(leader)
    leader.until_file(is_leader=False)
    assert says() == "stand by"
    leader.ask("POST", f"/v1/leases/{leader.document()['lease']}/release")
    leader.stop()
    assert says() == "stand by"


@pytest.mark.process
@pytest.mark.parametrize("loss", ["step-down", "kill"])
def test_documented_shell_script_stops_application_on_lease_loss(leader: Sidecar, tmp_path: Path, loss: str) -> None:
    require("process", shutil.which("curl"), "no curl")
    application = tmp_path / "billing"
    application.write_text(APPLICATION)
    application.chmod(0o755)
    environment = {**os.environ, "LEADERLEASE_URL": f"http://127.0.0.1:{leader.port}"}
    command = ["bash", "-c", _block("sh", "LEADERLEASE_URL")]
    with subprocess.Popen(command, env=environment, cwd=tmp_path, start_new_session=True) as shell:
        try:
            until("the application runs", lambda: _log(tmp_path) == ["up"])
            assert shell.poll() is None
            if loss == "kill":
                leader.kill()
            else:
                _step_down(leader)
            assert shell.wait(PATIENCE_S) == 0
            assert _log(tmp_path) == ["up", "down"]
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
