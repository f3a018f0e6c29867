"""The example programs from each release's manual run unmodified and print the same output."""

import contextlib
import functools
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from compat.promises import FROZEN, PROMISES, Problems
from compat.shell import Shell, until_printed
from leaderlease.local.quorum import LocalQuorum
from support.program import Program
from support.releases import CURRENT, RELEASES, V0_1_0, Release

RACES = ("exceptions_and_sigterm", "hand_over_and_operate", "watch", "watch_and_verify")
"""The output of these programs depends on which task is faster. Only their exit code is checked."""
PROGRAMS = [
    pytest.param(release, path, id=f"{release}-{path.stem}")
    for release in RELEASES
    for path in sorted((FROZEN / release.name / "programs").glob("*.py"))
    if path.stem not in ("shards", "reminders")
]
ENDLESS = sorted(FROZEN.glob("*/programs/shards.py"))
"""These programs need a declared set, and never end."""
SCHEDULED = sorted(FROZEN.glob("*/programs/reminders.py"))
"""These programs run a job every 5 s, until SIGTERM."""


@pytest.fixture(scope="module")
def quorums(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[Release], LocalQuorum]]:
    """Provide a separate quorum for each released version.

    The example programs print their terms, so two versions that use the same lease name cannot share a quorum.
    """
    with contextlib.ExitStack() as stack:
        yield functools.cache(lambda release: stack.enter_context(LocalQuorum(tmp_path_factory.mktemp(release.name))))


@pytest.mark.parametrize(("release", "program"), PROGRAMS)
def test_example_from_an_earlier_release_still_produces_the_same_output(
    release: Release, program: Path, quorums: Callable[[Release], LocalQuorum], tmp_path: Path
) -> None:
    shell = Shell(tmp_path, quorums(release).endpoints)
    if program.stem == "lock_by_key" and "declare" not in program.read_text():
        shell.json("declare", "shop/jobs", "--keys")
    ran = shell.python(program)
    assert ran.code == 0, ran.err
    if program.stem in RACES:
        return

    def compare(old: list[str], new: list[str]) -> Problems:
        if old != new:
            yield program.name, f"printed {new}, not {old}"

    key = program.stem if release == V0_1_0 else f"{release.commit[:7]} {program.stem}"
    lines = re.sub(r"\d+\.\d+", "N", ran.out + ran.err).splitlines()
    PROMISES.check("programs", key, sorted(lines), compare)


@pytest.mark.parametrize("program", ENDLESS, ids=lambda path: path.parents[1].name)
def test_example_of_shards_from_an_earlier_release_works_on_every_shard(program: Path, tmp_path: Path) -> None:
    with LocalQuorum(tmp_path, 1) as quorum, contextlib.ExitStack() as stack:
        shell = Shell(tmp_path, quorum.endpoints)
        shell.json("declare", "shop/queues", "--shards", "2", "--duration", "1m")
        owner = Program(program.name, tmp_path / "owner.log")
        stack.callback(owner.kill)
        owner.launch([*CURRENT.python, str(program)], shell.environment(), tmp_path)
        for shard in range(2):
            until_printed(owner, f"shard {shard} of 2, term 1")


@pytest.mark.parametrize("program", SCHEDULED, ids=lambda path: path.parents[1].name)
def test_scheduled_job_from_an_earlier_release_runs_and_hands_over_at_sigterm(program: Path, tmp_path: Path) -> None:
    with LocalQuorum(tmp_path, 1) as quorum, contextlib.ExitStack() as stack:
        shell = Shell(tmp_path, quorum.endpoints)
        shell.json("declare", "shop/mails", "--duration", "1h")
        replica = Program(program.name, tmp_path / "replica.log")
        stack.callback(replica.kill)
        replica.launch([*CURRENT.python, str(program)], shell.environment(), tmp_path)
        until_printed(replica, "sending reminders under term 1")
        assert replica.stop() == 0, replica.tail()
        ran = shell.run("run", "--lease", "shop/mails", "--wait", "30s", "--", "true")
        assert ran.code == 0, ran.err
