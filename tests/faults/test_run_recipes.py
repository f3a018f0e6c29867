"""Tests of the container recipe in docs/run.md, in a PID namespace. Docker itself is not used."""

import subprocess

import yaml

from support.manual import block
from support.prerequisites import require
from support.recipes import Recipes

ALONE = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")


def test_wrapper_as_pid_1_forwards_signals_and_exit_code(recipes: Recipes) -> None:
    """The container recipe needs no init process, because the wrapper works correctly as PID 1."""
    require(not subprocess.run([*ALONE, "true"], capture_output=True).returncode, "no process namespaces")
    service = yaml.safe_load(block("run.md", "yaml", "services"))["services"]["billing"]
    command = "trap 'exit 5' TERM; (sleep 0.1 &); kill -TERM 1; while :; do sleep 0.1; done"
    container = recipes.start(service["command"], command, *ALONE)
    assert container.exit_code() == 5, container.output
