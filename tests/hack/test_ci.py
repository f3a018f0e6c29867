"""Checks that ``.ci/run`` runs every test level, using stub programs on PATH that only record their arguments."""

import shutil
import subprocess
from pathlib import Path

import pytest

from support.levels import HOW_TO_ENABLE
from support.waiting import PATIENCE_S

SCRIPT = Path(__file__).parents[2] / ".ci" / "run"
NEEDED = (
    "python3",
    "git",
    "ip",
    "iptables",
    "unshare",
    "strace",
    "faketime",
    "systemd-socket-activate",
    "promtool",
    "java",
)
ONLY_NIGHTLY = {"nightly", "certmanager"}
MAKE = """#!/bin/sh
printf '%s\\n' "$@" >>"$CALLS"
[ "$*" != "-s nightly-parts" ] || echo sim cluster
for word; do
    [ "$word" = "$FAILING" ] || continue
    echo "E   the cause in $word"
    echo "FAILED tests/test_$word.py::test_it"
    echo "make: *** [Makefile:1: $word] Error 1" >&2
    code=2
done
[ "$1" = -s ] || seq 1000
exit "${code:-0}"
"""

pytestmark = pytest.mark.skipif(not SCRIPT.exists(), reason="the source distribution has no .ci/run")


def _run_ci(folder: Path, *arguments: str, failing: str = "") -> tuple[int, set[str]]:
    """Run ``.ci/run``, and return its exit code and all the arguments that it passed to make.

    Its output is left in the file ``output``.
    """
    programs = {**dict.fromkeys(NEEDED, "#!/bin/sh\necho 1\n"), "make": MAKE}
    for name, text in {**programs, "apt-get": "#!/bin/sh\nexit 1\n", "sudo": "#!/bin/sh\nexit 1\n"}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    environ = {"PATH": f"{folder}:/usr/bin:/bin", "CALLS": str(folder / "calls"), "FAILING": failing}
    command = [str(shutil.which("bash")), str(SCRIPT), *arguments]
    done = subprocess.run(command, env=environ, capture_output=True, text=True, timeout=PATIENCE_S)
    assert (folder / "calls").exists(), done.stdout + done.stderr
    (folder / "output").write_text(done.stdout)
    return done.returncode, set((folder / "calls").read_text().splitlines())


def test_ci_runs_every_test_suite_except_nightly_ones(tmp_path: Path) -> None:
    """When a new test level is added, this test fails until .ci/run includes it."""
    code, targets = _run_ci(tmp_path)
    assert code == 0
    assert {"test", "lint", "lint-workflows", *HOW_TO_ENABLE} - targets == ONLY_NIGHTLY


def test_the_two_halves_of_ci_together_run_every_test_suite(tmp_path_factory: pytest.TempPathFactory) -> None:
    whole, machine, cluster = (
        _run_ci(tmp_path_factory.mktemp("ci"), *arguments)[1] for arguments in ((), ("machine",), ("cluster",))
    )
    assert machine | cluster == whole
    assert whole - machine == {"e2e", "ALSO=and not nightly and not variant"}
    assert cluster & {"test", *HOW_TO_ENABLE} == {"e2e"}


@pytest.mark.parametrize("level", ["test", "chart", "apiserver", "e2e"])
def test_ci_fails_if_any_test_suite_fails(tmp_path: Path, level: str) -> None:
    assert _run_ci(tmp_path, failing=level)[0] == 1


def test_ci_log_ends_with_the_failed_target_and_its_error_however_much_output_follows_them(tmp_path: Path) -> None:
    _run_ci(tmp_path, failing="chart")
    *earlier, test, target, step = (tmp_path / "output").read_text().splitlines()[-10:]
    assert "E   the cause in chart" in earlier
    assert (test, target) == ("FAILED tests/test_chart.py::test_it", "make: *** [Makefile:1: chart] Error 1")
    assert step.startswith("FAILED: make -j2 ")


def test_nightly_run_reports_a_failed_target_but_still_runs_the_others(tmp_path: Path) -> None:
    code, targets = _run_ci(tmp_path, "nightly", failing="nightly-sim")
    assert code == 1
    assert {"nightly-sim", "nightly-cluster"} <= targets
