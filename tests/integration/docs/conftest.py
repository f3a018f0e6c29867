"""A PostgreSQL server and a new project for the recipes and examples."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.prerequisites import require
from support.projects import project

__all__ = ["project"]

POSTGRES = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
NOBODY = 65534
"""PostgreSQL refuses to run as root."""


@pytest.fixture
def postgres(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Run a server that listens only on a Unix socket, point the environment at it, and yield the psql command."""
    require(POSTGRES, "no PostgreSQL (Debian: postgresql)")
    for name in [name for name in os.environ if name.startswith("PG")]:  # PGSERVICE could select another server
        monkeypatch.delenv(name)
    user = NOBODY if os.geteuid() == 0 else None

    def run(program: str, *arguments: str) -> None:
        command = [str(POSTGRES[-1] / program), "-D", f"{folder}/data", *arguments]
        subprocess.run(command, user=user, cwd=folder, check=True, stdout=subprocess.DEVNULL)

    # The path of a socket must be short, and another user may not be able to enter the checkout.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        if user is not None:
            os.chown(folder, user, user)
        run("initdb", "-U", "test", "-A", "trust", "--no-sync")
        run("pg_ctl", "-w", "-l", f"{folder}/log", "-o", f"-k {folder} -h ''", "start")
        for name, value in {"PGHOST": folder, "PGUSER": "test", "PGDATABASE": "postgres"}.items():
            monkeypatch.setenv(name, value)
        yield [str(POSTGRES[-1] / "psql"), "-qAtX", "-vON_ERROR_STOP=1"]
        run("pg_ctl", "-w", "-m", "immediate", "stop")
