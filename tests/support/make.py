"""Runs targets of the project's Makefile, as a maintainer does."""

import os
import subprocess
import sys
from collections.abc import Mapping

from support.manual import ROOT

SETTINGS = {"MAKEFLAGS", "MAKELEVEL", "MFLAGS", "REGISTRY", "VERSION", "DIST", "PLATFORMS", "BASE", "SOURCE_URL"}
"""Variables that a test must not inherit from the developer's shell, or from the make that runs it."""


def make(*arguments: str, environ: Mapping[str, str] | None = None, fails: bool = False) -> str:
    """Run make in the test's virtual environment, check whether it failed, and return its output."""
    inherited = {name: value for name, value in os.environ.items() if name not in SETTINGS}
    done = subprocess.run(
        ["make", f"VENV={sys.prefix}", "DEV=", *arguments],  # without DEV, it installs nothing
        cwd=ROOT,
        env={**inherited, **(environ or {})},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert bool(done.returncode) == fails, done.stdout
    assert "Traceback" not in done.stdout, done.stdout
    return done.stdout
