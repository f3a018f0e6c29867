"""The example programs from the manual of the latest release run unmodified and print the same output."""

import contextlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from compat.jobs import BERLIN_TICK_S
from compat.promises import FROZEN, PROMISES, Problems
from compat.shell import Shell, until_printed
from support.processes import Quorum
from support.program import Program
from support.refusals import names
from support.releases import CURRENT, RELEASES
from support.waiting import PATIENCE_S

FOLDER = FROZEN / RELEASES[-1].name / "programs"
RACES = ("exceptions_and_sigterm", "watch_and_verify")
"""The output of these programs depends on which task is faster. Only their exit code is checked."""
SPECIAL = ("shards", "prices", "report", "mails", "mails_tests")
"""These programs have tests of their own."""
KEY_SETS = {"lock_by_key": "shop/jobs", "semaphore": "shop/slots"}
"""The sets that the manual tells the reader to declare for a program."""


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A separate quorum, because the programs print their terms."""
    with Quorum(tmp_path_factory.mktemp("quorum")) as started:
        yield started


@contextlib.contextmanager
def running(name: str, shell: Shell) -> Iterator[Program]:
    """Run a program that does not end by itself."""
    program = Program(name, shell.home / f"{name}.log")
    try:
        program.launch([*CURRENT.python, str(FOLDER / name)], shell.environment(), shell.home)
        yield program
    finally:
        program.kill()


@pytest.mark.parametrize("name", sorted(path.stem for path in FOLDER.glob("*.py") if path.stem not in SPECIAL))
def test_example_from_the_latest_release_still_produces_the_same_output(name: str, shell: Shell) -> None:
    if name in KEY_SETS:
        shell.json("declare", KEY_SETS[name], "--keys")
    ran = shell.python(FOLDER / f"{name}.py")
    assert ran.code == 0, ran.err
    if name in RACES:
        return

    def compare(old: list[str], new: list[str]) -> Problems:
        if old != new:
            yield f"{name}.py", f"printed {new}, not {old}"

    lines = re.sub(r"\d+\.\d+", "N", ran.out + ran.err).splitlines()
    # The next release may have another program under the same name.
    PROMISES.check("programs", f"{RELEASES[-1].commit[:7]} {name}", sorted(lines), compare)


def test_example_of_shards_from_the_latest_release_works_on_every_shard(shell: Shell) -> None:
    shell.json("declare", "shop/queues", "--shards", "2", "--duration", "1m")
    with running("shards.py", shell) as owner:
        for shard in range(2):
            until_printed(owner, f"shard {shard} of 2, term 1")


def test_elector_from_the_latest_release_runs_and_hands_over_at_sigterm(shell: Shell) -> None:
    shell.json("declare", "shop/prices", "--duration", "1h")
    with running("prices.py", shell) as replica:
        until_printed(replica, "polling under term 1")
        assert replica.stop() == 0, replica.tail()
    ran = shell.run("run", "--lease", "shop/prices", "--wait", "30s", "--", "true")
    assert ran.code == 0, ran.err


def test_scheduled_job_from_the_latest_release_runs_once_for_its_tick(shell: Shell) -> None:
    shell.json("declare", "./jobs", "--keys")
    shutil.copy(FOLDER / "report.py", shell.home)
    # The tick is at night, so this calls what the scheduler would call.
    caller = shell.home / "call.py"
    caller.write_text(
        "import sys, time_machine; sys.path.append('.'); import report\n"
        "[job] = report.scheduler.get_jobs()\n"
        f"with time_machine.travel({BERLIN_TICK_S}): job.func(); job.func()\n"
    )
    ran = shell.python(caller)
    assert (ran.code, ran.out) == (0, f"sending the report of {BERLIN_TICK_S}\n"), ran.err


def test_test_with_a_quorum_from_the_latest_release_passes_after_the_step_that_its_error_names(tmp_path: Path) -> None:
    for name in ("mails.py", "mails_tests.py"):
        shutil.copy(FOLDER / name, tmp_path)
    command = [*CURRENT.python, "-c", "import sys; sys.path.append('.'); import mails_tests; mails_tests.test_mails()"]
    run = partial(
        subprocess.run,
        command,
        env=CURRENT.environment(),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
    )
    step = 'ignore=["send"]'
    names(run().stderr, "ConfigError", step)
    (tmp_path / "mails.py").write_text((FOLDER / "mails.py").read_text().replace('/mails")', f'/mails", {step})'))
    ran = run()
    assert ran.returncode == 0, ran.stderr
