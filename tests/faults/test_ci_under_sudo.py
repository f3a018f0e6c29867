"""The workflows run CI with sudo, in a checkout of an ordinary user. Parts of root and of that user alternate."""

import os
import pwd
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.manual import ROOT
from support.prerequisites import require

CALLER = pwd.getpwnam("nobody")
PYTEST = f"{shlex.quote(sys.executable)} -m pytest --quiet tests/test_files.py"
PART_TIMEOUT_S = 120.0

pytestmark = pytest.mark.skipif(not (ROOT / ".ci").exists(), reason="the source distribution has no CI")


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A checkout of the caller, with the real settings of pytest and one test that needs a temporary folder."""
    require(os.geteuid() == 0, "not root")
    for name in (".ci/parts", "pyproject.toml", "tests/conftest.py", "tests/support/signals.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "tests" / "test_files.py").write_text("def test_folder(tmp_path):\n    assert tmp_path.is_dir()\n")
    for path in (tmp_path, *tmp_path.rglob("*")):
        os.chown(path, CALLER.pw_uid, CALLER.pw_gid)
    return tmp_path


def _part(checkout: Path, command: str) -> str:
    """Run a part of CI with the variables that `sudo --preserve-env` leaves, and return its output."""
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": CALLER.pw_dir,
        "XDG_CONFIG_HOME": f"{CALLER.pw_dir}/.config",
        "USER": "root",
        "LOGNAME": "root",
        "SUDO_USER": CALLER.pw_name,
        "SUDO_UID": str(CALLER.pw_uid),
        "SUDO_GID": str(CALLER.pw_gid),
    }
    script = ["bash", "-c", f"source .ci/parts; {command}"]
    done = subprocess.run(script, cwd=checkout, env=variables, capture_output=True, text=True, timeout=PART_TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_root_can_run_tests_again_after_a_part_of_the_user(checkout: Path) -> None:
    assert "1 passed" in _part(checkout, PYTEST)
    assert _part(checkout, "as_user id --user") == f"{CALLER.pw_uid}\n"
    assert "1 passed" in _part(checkout, PYTEST)


def test_user_can_remove_what_a_part_of_root_has_written(checkout: Path) -> None:
    _part(checkout, f"{PYTEST}; mkdir build/tool; touch build/tool/program")
    _part(checkout, "as_user rm --recursive build")
    assert not (checkout / "build").exists()


def test_part_of_the_user_has_the_name_and_the_home_of_that_user(checkout: Path) -> None:
    """pytest names its temporary folder after these variables."""
    found = _part(checkout, "as_user printenv USER LOGNAME HOME").splitlines()
    assert found == [CALLER.pw_name, CALLER.pw_name, CALLER.pw_dir]


def test_part_of_root_keeps_its_caches_and_settings_out_of_the_home_of_the_user(checkout: Path) -> None:
    found = _part(checkout, 'echo "${XDG_CONFIG_HOME:-$HOME/.config}"')
    assert found == f"{pwd.getpwuid(0).pw_dir}/.config\n"
