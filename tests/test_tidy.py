"""House rules that no linter knows."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parent.parent
SOURCE = ROOT / "operator"


def test_source_root_is_not_a_package() -> None:
    """operator/__init__.py would shadow the stdlib module `operator` and break Python itself."""
    assert not (SOURCE / "__init__.py").exists()


def test_stdlib_operator_is_not_shadowed_from_the_repository_root() -> None:
    """A Python started in the repository root still finds the stdlib module `operator`."""
    subprocess.run([sys.executable, "-c", "import operator; assert operator.add(1, 2) == 3"], cwd=ROOT, check=True)


def test_imports_follow_the_layers() -> None:
    """The import contracts of pyproject.toml hold."""
    command = "from importlinter.cli import lint_imports_command; lint_imports_command()"
    result = subprocess.run([sys.executable, "-c", command, "--no-cache"], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
