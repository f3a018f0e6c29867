"""Tests that the package installs as documented, upgrades the previous release, and runs outside the checkout.

Installing from Git uses the latest commit, not the working tree.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease import __version__
from support.releases import RELEASES, ROOT, SETTINGS

pytestmark = pytest.mark.slow

CLONE = f"git+{ROOT.as_uri()}"


class Installation:
    """A fresh virtual environment whose programs run in an empty working directory."""

    def __init__(self, home: Path) -> None:
        self._bin, self._elsewhere = home / "venv" / "bin", home / "elsewhere"
        self._elsewhere.mkdir()
        subprocess.run([sys.executable, "-m", "venv", home / "venv"], check=True)

    def run(self, program: str, *arguments: str | Path) -> str:
        variables = {name: value for name, value in os.environ.items() if not name.startswith(SETTINGS)}
        command = [self._bin / program, *arguments]
        done = subprocess.run(command, cwd=self._elsewhere, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def version(self) -> str:
        return self.run("leaderlease", "version", "-o", "name").strip()

    def assert_demo_runs(self) -> None:
        output = self.run("leaderlease", "demo")
        assert re.search(r"term \d+ is current, term \d+ is refused", output), output
        assert "as a watch reported them" in output


def test_demo_runs_after_pip_upgrade_from_the_previous_release(tmp_path: Path) -> None:
    release = RELEASES[-1]
    installation = Installation(tmp_path)
    installation.run("pip", "install", f"{CLONE}@{release.commit}")
    assert installation.version() == release.reported_version
    installation.run("pip", "install", "--upgrade", CLONE)
    assert installation.version() == __version__
    installation.assert_demo_runs()


def test_demo_runs_from_a_wheel(tmp_path: Path) -> None:
    installation = Installation(tmp_path)
    installation.run("pip", "wheel", "--no-deps", "--wheel-dir", tmp_path, ROOT)
    installation.run("pip", "install", tmp_path / f"leaderlease-{__version__}-py3-none-any.whl")
    assert installation.version() == __version__
    installation.assert_demo_runs()
