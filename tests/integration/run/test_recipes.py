"""Tests of the recipes in docs/run.md that need no special system tools."""

import shlex
import signal
from pathlib import Path

from support.manual import block
from support.recipes import Recipes
from support.waiting import until


def test_crontab_recipe_runs_job_once_across_three_hosts(recipes: Recipes, tmp_path: Path) -> None:
    """The wrapper keeps the lease after the job exits, so hosts that start later skip the job."""
    line = next(one for one in block("run.md", "crontab").splitlines() if one.startswith("*"))
    words = shlex.split(line)[6:]
    log = tmp_path / "log"
    first = recipes.start(words, f"echo $LEASE_TERM >> {log}")
    until("the job has run", log.exists)
    others = [recipes.start(words, f"echo $LEASE_TERM >> {log}", identity=name) for name in ("bob", "carol")]
    assert [other.exit_code() for other in others] == [75, 75]
    assert first.is_running
    first.signal(signal.SIGTERM)
    assert first.exit_code() == 0
    assert log.read_text() == "1\n"


def test_ci_recipe_works_without_a_terminal(recipes: Recipes) -> None:
    job = recipes.start(shlex.split(block("run.md", "sh")), "tty; echo term $LEASE_TERM; exit 7", "setsid", "--wait")
    assert job.exit_code() == 7
    assert "not a tty" in job.output
    assert "term 1" in job.output
