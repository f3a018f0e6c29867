"""What the linters cannot know about the GitHub workflows: that they fit the Makefile, and who may write."""

import re
import shlex

import pytest
import yaml

from support.manual import ROOT

MAKEFILE = (ROOT / "Makefile").read_text()
JOBS = {
    f"{path.stem}/{name}": job
    for path in ROOT.glob(".github/workflows/*.yml")
    for name, job in yaml.safe_load(path.read_text())["jobs"].items()
}
AS_ROOT = 'sudo --preserve-env env "PATH=$PATH" '

pytestmark = pytest.mark.skipif(not (ROOT / ".ci").exists(), reason="the source distribution has no workflows")


def test_every_command_is_a_make_target_with_known_variables() -> None:
    known = {*re.findall(r"(?m)^([a-z][a-z0-9-]*):", MAKEFILE), *re.findall(r"\$\(([A-Z_]+)\)", MAKEFILE)}
    commands = [step["run"] for job in JOBS.values() for step in job.get("steps", ()) if "run" in step]
    assert commands
    for command in commands:
        program, *words = shlex.split(command.removeprefix(AS_ROOT))
        assert program == "make"
        assert {word.partition("=")[0] for word in words} <= known


def test_only_the_jobs_that_publish_may_write_and_they_wait_for_their_checks() -> None:
    writers = {
        (name, scope, job["needs"])
        for name, job in JOBS.items()
        for scope, access in job["permissions"].items()
        if access != "read"
    }
    assert writers == {
        ("release/publish", "packages", "test"),
        ("release/attach", "contents", "publish"),
        ("site/publish", "pages", "build"),
        ("site/publish", "id-token", "build"),
    }


def test_each_part_of_ci_has_a_job() -> None:
    (parts,) = re.findall(r"(?m)^KNOWN='(.+)'$", (ROOT / ".ci" / "run").read_text())
    assert JOBS["test/ci"]["strategy"]["matrix"]["part"] == parts.split()
