"""The entry point of ``kubectl-leaderlease`` and ``python -m leaderlease.plugin``."""

import sys

from leaderlease.__main__ import main as run


def main() -> int:
    """Run one command and return its exit code."""
    return run("leaderlease.plugin.commands")


if __name__ == "__main__":
    sys.exit(main())
