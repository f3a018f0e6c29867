"""Tests for project conventions that the linters do not enforce."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "operator"


def test_source_root_is_not_a_package() -> None:
    """operator/__init__.py would shadow the stdlib module `operator` and break Python itself."""
    assert not (SOURCE / "__init__.py").exists()


def test_stdlib_operator_module_is_not_shadowed_when_python_runs_in_the_repository_root() -> None:
    subprocess.run([sys.executable, "-c", "import operator; assert operator.add(1, 2) == 3"], cwd=ROOT, check=True)


def test_imports_satisfy_layer_contracts() -> None:
    """The contracts are defined in pyproject.toml and checked with import-linter."""
    command = "from importlinter.cli import lint_imports_command; lint_imports_command()"
    result = subprocess.run([sys.executable, "-c", command, "--no-cache"], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
