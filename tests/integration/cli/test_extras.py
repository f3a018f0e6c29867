"""Commands that need the `operator` extra report when it is not installed."""

import subprocess
import sys

import pytest

from support.commands import Ran
from support.refusals import refused

WITHOUT = """
import sys

class Missing:
    def find_spec(self, name, path=None, target=None):
        if name.partition(".")[0] in ("aiohttp", "kopf", "kubernetes"):
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

sys.meta_path.insert(0, Missing())
from leaderlease.cli import main
sys.exit(main())
"""


@pytest.mark.parametrize("command", ["certificates", "operator"])
def test_error_names_the_package_to_install_if_operator_dependencies_are_missing(command: str) -> None:
    done = subprocess.run([sys.executable, "-c", WITHOUT, command], capture_output=True, text=True)
    refused(Ran(done.returncode, done.stdout, done.stderr), 2, "leaderlease[operator]")
