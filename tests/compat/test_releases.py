"""Unpacking the code of earlier releases for the compat tests, and reporting when a clone lacks it."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.releases import CURRENT, RELEASES, ROOT, Code, Release, unpack

LIST_MODULES = """
import json, sys
import leaderlease.cli, leaderlease.node
from leaderlease import blocking

print(json.dumps([module.__file__ for name, module in sys.modules.items() if name.startswith("leaderlease")]))
"""
ABSENT = Release("9.9.9", commit="9" * 40, reported_version="9.9.9")


def output(code: Code, command: list[str]) -> str:
    """Run a command in the current package's parent directory, where an accidental import is most likely."""
    return subprocess.check_output(command, env=code.environment(), cwd=CURRENT.package.parent, text=True)


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_unpacked_release_imports_no_modules_from_the_editable_install(release: Release) -> None:
    code = unpack(release)
    files = [Path(file) for file in json.loads(output(code, [*code.python, "-c", LIST_MODULES]))]
    assert files
    assert [file for file in files if not file.is_relative_to(code.package)] == []


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_unpacked_release_reports_its_own_version(release: Release) -> None:
    code = unpack(release)
    assert output(code, [*code.command, "--version"]).split()[-1] == release.reported_version


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_unpacked_release_matches_its_commit(release: Release) -> None:
    name = "operator/leaderlease/__init__.py"
    unpacked = (unpack(release).root / name).read_bytes()
    assert unpacked == subprocess.check_output(["git", "show", f"{release.commit}:{name}"], cwd=ROOT)


def test_concurrent_unpack_calls_share_one_directory(tmp_path: Path) -> None:
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(unpack, RELEASES[0], cache=tmp_path) for _ in range(3)]
    (code,) = {call.result() for call in calls}
    assert list(tmp_path.iterdir()) == [code.root]
    assert (code.package / "__main__.py").exists()


def test_missing_release_commit_is_a_failure() -> None:
    with pytest.raises(pytest.fail.Exception, match="git fetch --unshallow"):
        unpack(ABSENT)
