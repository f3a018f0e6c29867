"""The Python examples against a real quorum. Those with a scheduler run in integration/docs/test_schedulers.py."""

import asyncio
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
import venv
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from support.brokers import write_celery_settings
from support.processes import Quorum
from support.program import Program
from support.waiting import PATIENCE_S, until

ROOT = Path(__file__).parents[3]
RECIPES = ROOT / "examples" / "python"
PROGRAM = re.compile(r"^```python\n(.*?)^```", re.MULTILINE | re.DOTALL)
SUBMIT_REPORTS = """
import time
from celery_app import report
from leaderlease import blocking

with blocking.connect() as client, client.acquire("shop/report", "other", duration="never"):
    first = report.delay("first")
    while (state := first.state) == "PENDING":
        time.sleep(0.02)
print(state, [first.get(timeout=60), *(report.delay(f"{n}").get(timeout=60) for n in range(3))])
"""
"""Submits one Celery task while another process holds the lease, and three more afterwards."""


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The endpoint of one real node. These tests inject no node failures."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum:
        yield ",".join(quorum.endpoints)


def test_fenced_service_example_rejects_stale_terms(tmp_path: Path) -> None:
    """The service accepts a term until it has seen a write with a higher one."""
    server = Program("service", tmp_path / "log")
    server.launch(
        [sys.executable, str(RECIPES / "fenced_service.py"), "0", str(tmp_path / "till.db")], {**os.environ}, tmp_path
    )
    try:
        port = int(until("it listens", lambda: re.search(r":(\d+)\n", server.output))[1])
        for term, status in (("7", 204), ("7", 204), ("8", 204), ("7", 409), ("", 400)):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
            connection.request("PUT", "/", "10", {"Lease-Term": term})
            assert connection.getresponse().status == status
            connection.close()
    finally:
        server.kill()


@pytest.mark.slow
def test_leader_only_server_closes_connections_after_losing_leadership(tmp_path: Path) -> None:
    """Closing the connection forces the client to reconnect, so the Service can route it to the new leader."""
    file = tmp_path / "leader.json"
    file.write_text(json.dumps({"is_leader": True, "valid_until_boottime_ms": None}))
    server = Program("server", tmp_path / "log")
    command = [sys.executable, str(RECIPES / "leader_only_server.py"), "0"]
    server.launch(command, {**os.environ, "LEADERLEASE_FILE": str(file)}, tmp_path)
    try:
        port = int(until("it listens", lambda: re.search(r":(\d+)\n", server.output))[1])
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
        for leads, status in ((True, 200), (True, 200), (False, 503)):
            file.write_text(json.dumps({"is_leader": leads, "valid_until_boottime_ms": None}))
            connection.request("GET", "/")
            answer = connection.getresponse()
            answer.read()
            assert (answer.status, connection.sock is None) == (status, not leads)
    finally:
        server.kill()


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_celery_example_waits_for_a_late_quorum_and_runs_each_task_under_a_new_term(pool: str, tmp_path: Path) -> None:
    shutil.copy(RECIPES / "celery_app.py", tmp_path)
    write_celery_settings(tmp_path)
    quorum = Quorum(tmp_path / "quorum", 1)
    environment = {**os.environ, "LEADERLEASE_ENDPOINTS": quorum.endpoints[0], "PYTHONPATH": str(tmp_path)}
    worker, early = Program("celery", tmp_path / "log"), Program("early", tmp_path / "early.log")
    command = [sys.executable, "-m", "celery", "--app", "celery_app", "worker", "--concurrency", "2", "--pool", pool]
    worker.launch(command, environment, tmp_path)
    try:
        submit = "from celery_app import report; print(report.delay('early').get())"
        early.launch([sys.executable, "-c", submit], environment, tmp_path)
        until("the worker says why the task waits", lambda: quorum.endpoints[0] in worker.output)
        with quorum:
            assert until("the task has run", lambda: early.output.strip()) == "1", worker.tail()
            asked = [sys.executable, "-c", SUBMIT_REPORTS]
            done = subprocess.run(asked, env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=120)
            assert done.stdout == "RETRY [3, 4, 5, 6]\n", done.stderr + worker.tail()
    finally:
        early.kill()
        assert worker.stop() == 0, worker.tail()


@pytest.mark.slow
@pytest.mark.parametrize("program", ["threads.py", "test_with_lease.py"])
def test_example_program_succeeds_in_a_new_project(program: str, endpoints: str, tmp_path: Path) -> None:
    """Examples named ``test_*`` run under pytest. The others run as scripts."""
    shutil.copy(RECIPES / program, tmp_path)
    (tmp_path / "pytest.ini").touch()  # Otherwise pytest finds our settings in a parent folder.
    environment = {**os.environ, "LEADERLEASE_ENDPOINTS": endpoints, "PYTEST_ADDOPTS": ""}
    asked = [sys.executable, *(["-m", "pytest"] if program.startswith("test_") else []), program]
    done = subprocess.run(asked, env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=2 * PATIENCE_S)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
async def test_notebook_example_holds_lease_across_cells(
    endpoints: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """As in a Jupyter kernel, each cell runs as a separate task in one event loop."""
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", endpoints)
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    from IPython.core.interactiveshell import InteractiveShell

    shell: Any = InteractiveShell()
    shell.history_manager.enabled = False
    cells = json.loads((RECIPES / "notebook.ipynb").read_text())["cells"]
    for cell in (cell for cell in cells if cell["cell_type"] == "code"):
        source = "".join(cell["source"])
        work = shell.run_cell_async(source, transformed_cell=shell.transform_cell(source))
        ran = await asyncio.create_task(work)
        ran.raise_error()
    assert "working under term 1" in capsys.readouterr().out


SIGNATURES = """
# pyright: reportUnnecessaryTypeIgnoreComment=true
from datetime import timedelta
from typing import assert_type

import leaderlease

leader = leaderlease.Elector("shop/mails", duration=timedelta(seconds=5), timeout="5s")


@leader.only
def plain(day: int, *, is_dry: bool = False) -> str:
    return str(leader.lease.term)


class Mails:
    @leader.only
    async def send(self, day: int) -> int:
        return day


@leaderlease.once_per("24h", "shop/jobs/report", ignore=["day", "is_dry"])
def report(day: int, *, is_dry: bool = False) -> str:
    return str(leaderlease.current_run().period)


class Invoices:
    @leaderlease.once_per(timedelta(hours=1), "shop/jobs/invoices", at_most_once=True, ignore=["self", "day"])
    async def send(self, day: int) -> int:
        return day


async def main() -> None:
    assert_type(report(1, is_dry=True), str | None)
    assert_type(await Invoices().send(1), int | None)
    report("Monday")  # type: ignore[arg-type]
    await Invoices().send()  # type: ignore[call-arg]
    assert_type(plain(1, is_dry=True), str | None)
    assert_type(await Mails().send(1), int | None)
    plain("Monday")  # type: ignore[arg-type]
    await Mails().send()  # type: ignore[call-arg]
"""
"""The decorators keep a signature. Both checkers report an ignore comment on a line that they find correct."""


def documented_programs(folder: Path) -> list[Path]:
    """Write the manual's Python snippets to ``folder``. Return the paths of the snippets and example programs."""
    pages = [(ROOT / "docs" / name).read_text() for name in ("sdk.md", "sdk-details.md", "fencing.md")]
    for number, text in enumerate(PROGRAM.findall("\n".join(pages))):
        if "# prices.py" not in text:  # like the recipes for schedulers, it has no annotations
            (folder / f"program_{number}.py").write_text(text)
    (folder / "signatures.py").write_text(SIGNATURES)
    examples = ("threads", "gunicorn_app", "fenced_service", "leader_only_server", "cashier", "bank")
    return [*folder.glob("*.py"), *(RECIPES / f"{name}.py" for name in examples)]


@pytest.mark.slow
def test_documented_programs_pass_strict_mypy(tmp_path: Path) -> None:
    """Users copy these programs into projects that run ``mypy --strict``."""
    options = ["--strict", "--config-file=", "--cache-dir", str(ROOT / ".mypy_cache" / "docs")]
    command = [sys.executable, "-m", "mypy", *options, *map(str, documented_programs(tmp_path))]
    environment = {**os.environ, "MYPYPATH": str(ROOT / "operator")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_documented_programs_pass_pyright(tmp_path: Path) -> None:
    """Users see Pyright's diagnostics in their editors. Pyright bundles Node.js, so only this test installs it."""
    place, programs = tmp_path / "pyright", tmp_path / "programs"
    programs.mkdir()
    venv.create(place, with_pip=True)
    subprocess.run([place / "bin" / "pip", "install", "--quiet", "basedpyright"], check=True)
    files = [str(path) for path in documented_programs(programs)]
    settings = {
        "typeCheckingMode": "standard",
        "enableTypeIgnoreComments": True,
        "include": files,
        "extraPaths": [str(ROOT / "operator")],
    }
    (programs / "pyrightconfig.json").write_text(json.dumps(settings))
    command = [place / "bin" / "basedpyright", "--project", programs, "--pythonpath", sys.executable]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "0 errors" in done.stdout
