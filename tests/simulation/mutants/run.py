"""Apply one mutant at a time and check that its tests fail: ``python tests/simulation/mutants/run.py [WORD...]``.

Each mutant in ``subjects/`` is applied to a copy of ``operator/``, and its tests run in a separate process that
imports that copy. If WORD arguments are given, only the mutants whose ``name``, ``rule`` or ``place`` contains one of
the words are run. ``--changed`` keeps those whose source file or tests have changed since the latest release.
``--sample COUNT`` runs only that many of them, the same ones as long as the mutants and ``--seed`` are the same.
The run fails if no mutant matches the words, if one survives, cannot be applied or is broken (see ``stale.py``), or if
the tests fail on the original code.

The test processes are forked from the main process, which imports the common dependencies but not ``leaderlease``.
Forking saves 80% of the cost of starting a new interpreter.
"""

import argparse
import asyncio  # noqa: F401  (the unused imports are preloaded for the forked processes)
import compileall
import gc
import os
import random
import shutil
import signal
import sqlite3  # noqa: F401
import ssl  # noqa: F401
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import NamedTuple, NoReturn

import aiohttp.web  # noqa: F401
import hypothesis  # noqa: F401
import jwt  # noqa: F401
import msgspec  # noqa: F401
import pytest
import pytest_asyncio  # noqa: F401
import urllib3  # noqa: F401

TESTS = Path(__file__).resolve().parents[2]
ROOT = TESTS.parent
WORKERS = 2
TIMEOUT_S = 120
"""Time limit for the tests of one mutant. A mutant that makes them hang counts as killed."""
ALL_TIMEOUT_S = 900
"""Time limit for running the tests of all mutants on the unchanged code."""
POLL_S = 0.01
WRONG_COPY = 90
"""Exit code: the tests would have run against a package other than the mutated copy."""
OPTIONS = (
    *("-q", "-x", "--no-header", "--tb=short", "-rN"),
    *("-p", "no:cacheprovider", "-p", "no:cov", "-p", "no:anyio"),
    *("-m", "not slow"),  # A rule that only a slow case checks could be removed without failing CI.
    # The plugins were imported before the fork, so pytest cannot rewrite their asserts.
    *("-W", "ignore::pytest.PytestAssertRewriteWarning"),
)
UNCHANGED_OPTIONS = (*OPTIONS, "--show-capture=no", "-rfE")
"""For the unchanged code, the output must end with the failed test and its error, and not with its log."""

sys.path.insert(0, str(TESTS))
from simulation.mutants.mutant import Mutant  # noqa: E402  (after the path is set)
from simulation.mutants.stale import stale_error  # noqa: E402
from simulation.mutants.subjects import MUTANTS  # noqa: E402
from support.releases import RELEASES  # noqa: E402


class Trial(NamedTuple):
    """A test run against one copy of the package.

    Attributes:
        mutant: The mutant applied to the copy, or None for the original code.
        folder: The directory that contains the copy and the test output.
        began: The start, as a ``time.monotonic`` value.
    """

    mutant: Mutant | None
    folder: Path
    began: float

    def is_overdue(self) -> bool:
        return time.monotonic() - self.began > (TIMEOUT_S if self.mutant else ALL_TIMEOUT_S)


class Result(NamedTuple):
    """The verdict of a trial, and how long it took."""

    verdict: str
    took_s: float = 0.0


def copy_of(base: Path, folder: Path, mutant: Mutant | None) -> str:
    """Copy the package and apply the mutant. Return an error message on failure, or an empty string on success."""
    shutil.copytree(base, folder, copy_function=os.link)
    if mutant is None:
        return ""
    try:
        path, text = mutant.applied(base)
    except ValueError as error:
        return f"NOT APPLIED: {error}"
    path = folder / path.relative_to(base)
    path.unlink()  # All copies share the linked file.
    path.write_text(text)
    for compiled in path.parent.glob(f"__pycache__/{path.stem}.*.pyc"):
        compiled.unlink()
    return ""


def run_tests(folder: Path, tests: list[str], options: tuple[str, ...]) -> NoReturn:
    """Run the tests against the package copy in ``folder``, and exit this forked process with pytest's exit code."""
    code = WRONG_COPY
    try:
        os.setsid()
        os.chdir(ROOT)
        output = os.open(folder / "output", os.O_WRONLY | os.O_CREAT)
        os.dup2(output, 1)
        os.dup2(output, 2)
        os.environ["PYTHONPATH"] = str(folder / "operator")
        sys.path.insert(0, os.environ["PYTHONPATH"])
        sys.dont_write_bytecode = False  # Rewriting the asserts for each mutant would take longer than its tests.
        import leaderlease

        if list(leaderlease.__path__) == [str(folder / "operator" / "leaderlease")]:
            # By default, runs that end together would remove the same old folders, and a warning there is an error.
            code = int(pytest.main([*options, f"--basetemp={folder}-tmp", *tests]))
    except BaseException:  # Such as a warning at the last garbage collection of pytest.
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(code)


def start(mutant: Mutant | None, tests: list[str], base: Path, folder: Path) -> tuple[int, Trial] | str:
    """Fork a test run and return its PID and ``Trial``, or an error message if the mutant cannot be applied."""
    if problem := copy_of(base, folder / "operator", mutant):
        return problem
    trial = Trial(mutant, folder, time.monotonic())
    gc.freeze()  # or the first collection in the child would copy all inherited memory
    process = os.fork()
    if process == 0:
        run_tests(folder, tests, OPTIONS if mutant else UNCHANGED_OPTIONS)
    return process, trial


def verdict_of(code: int, output: str, *, is_overdue: bool) -> str:
    """Classify a mutant as killed, surviving or broken, based on pytest's exit code and output."""
    if code == 0:
        return "SURVIVED"
    if error := stale_error(output):
        return f"BROKEN: {error}"
    if code == 1 or (code < 0 and is_overdue):
        return "killed"
    return f"BROKEN: its tests ended with {code}: {output.strip().rpartition('\n')[2]}"


def ended(running: dict[int, Trial]) -> tuple[Trial, Result]:
    """Wait until any test run finishes or times out, and return its ``Trial`` and result."""
    while True:
        process, status = os.waitpid(-1, os.WNOHANG)
        if process:
            code = os.waitstatus_to_exitcode(status)
            trial = running.pop(process)
            output = (trial.folder / "output").read_text(errors="replace")
            return trial, Result(
                verdict_of(code, output, is_overdue=trial.is_overdue()), time.monotonic() - trial.began
            )
        for process, trial in running.items():
            if trial.is_overdue():
                os.killpg(process, signal.SIGKILL)
        time.sleep(POLL_S)


def verdicts(wanted: list[Mutant | None], scratch: Path) -> tuple[dict[Mutant | None, Result], str]:
    """Test each mutant in ``wanted``, and return the results and the output for the original code.

    For a None entry, the tests of all these mutants are run against the original code.
    """
    base = scratch / "base"
    shutil.copytree(ROOT / "operator", base, ignore=shutil.ignore_patterns("__pycache__", "*.pyc"))
    compileall.compile_dir(base, quiet=2)
    every = sorted({test for mutant in wanted if mutant for test in mutant.node_ids()})
    running: dict[int, Trial] = {}
    found: dict[Mutant | None, Result] = {}
    unchanged = ""

    def collect() -> None:
        nonlocal unchanged
        trial, found[trial.mutant] = ended(running)
        if trial.mutant is None:
            unchanged = (trial.folder / "output").read_text(errors="replace")
        shutil.rmtree(trial.folder)

    for number, mutant in enumerate(wanted):
        if len(running) == WORKERS:
            collect()
        folder = scratch / str(number)
        begun = start(mutant, every if mutant is None else mutant.node_ids(), base, folder)
        if isinstance(begun, str):
            found[mutant] = Result(begun)
        else:
            running[begun[0]] = begun[1]
    while running:
        collect()
    return found, unchanged


def changed_files() -> set[Path]:
    """Return the files that differ from those of the latest release."""
    command = ["git", "diff", "--name-only", "-z", RELEASES[-1].commit]
    return {ROOT / name for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0")}


def affected_by(files: set[Path], mutants: list[Mutant]) -> list[Mutant]:
    """Return the mutants whose code or tests are in one of the files."""
    return [mutant for mutant in mutants if mutant.files(ROOT / "operator") & files]


def select(arguments: list[str]) -> list[Mutant]:
    """Return the mutants that the command line selects, in the order of ``MUTANTS``."""
    parser = argparse.ArgumentParser(description="Apply one mutant at a time and check that its tests fail.")
    parser.add_argument("words", nargs="*", metavar="WORD")
    parser.add_argument("--changed", action="store_true")
    parser.add_argument("--sample", type=int, default=len(MUTANTS), metavar="COUNT")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args(arguments)
    if options.sample < 1:
        parser.error(f"--sample: invalid value {options.sample}: must be at least 1")
    matching = [
        mutant
        for mutant in MUTANTS
        if not options.words or any(word in f"{mutant.name} {mutant.rule} {mutant.place}" for word in options.words)
    ]
    if not matching:
        parser.error(f"no mutant matches {' or '.join(options.words)}")
    if options.changed:
        matching = affected_by(changed_files(), matching)
    sample = set(random.Random(options.seed).sample(matching, min(options.sample, len(matching))))
    return [mutant for mutant in matching if mutant in sample]


def main(arguments: list[str]) -> int:
    """Run the selected mutants, and print each result and a total."""
    wanted = select(arguments)
    if not wanted:
        print("the code and the tests of these mutants are those of the latest release")
        return 0
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="mutants-") as scratch:
        found, unchanged = verdicts([None, *wanted], Path(scratch).resolve())
    # Failures come last, because the log of a CI run may be shortened to its end.
    for mutant in sorted(wanted, key=lambda mutant: found[mutant].verdict != "killed"):
        print(f"{found[mutant].verdict:9} {found[mutant].took_s:5.1f} s  {mutant.rule:16} {mutant.name}")
    killed = sum(found[mutant].verdict == "killed" for mutant in wanted)
    print(f"{killed} of {len(wanted)} killed in {time.monotonic() - began:.0f} s")
    if found[None].verdict != "SURVIVED":
        print("the tests of these mutants also fail on the unchanged code:", *unchanged.splitlines()[-40:], sep="\n")
        return 1
    return 0 if killed == len(wanted) else 1


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
