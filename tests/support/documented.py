"""Extracts commands from the manual and runs them as written."""

import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from support.manual import DOCS, ROOT

TIMEOUT_S = 280.0
_BLOCK = re.compile(r"^ *```(sh|console)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
_TYPED = re.compile(r"^\$ (.*(?:\\\n.*)*)$", re.MULTILINE)
_NOT_HERE = re.compile(r"^docker |--watch\b| -w\b")
"""Commands to skip: the tests build images without Docker, and a watch never exits."""
_END = "trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n"
"""Kills background jobs when the shell exits."""


def shown(page: str, having: str) -> str:
    """Find the first section of ``page`` with a command containing ``having``, and return its commands as a script."""
    for section in re.split(r"^##+ ", (DOCS / page).read_text(), flags=re.MULTILINE):
        lines = [line for line in _lines(section) if not _NOT_HERE.search(line)]
        if any(having in line for line in lines):
            return "\n".join(lines)
    raise AssertionError(f"{page} has no command with {having!r}")


def commands(pages: Iterable[Path]) -> list[str]:
    """Return the distinct commands on the given documentation pages, without comments and watch flags.

    A background command is joined with the next line, which depends on it.
    """
    lines = (re.sub(r"\s*#.*", "", line) for page in pages for line in _lines(page.read_text()))
    text = re.sub(r" (-w|--watch)\b", "", "\n".join(lines)).replace("&\n", "& ")
    return list(dict.fromkeys(line for line in text.splitlines() if line))


def printed(page: str, words: str, *, for_kubernetes: bool = False) -> str:
    """Return the command on ``page`` that equals ``words``, or else the only one that contains them.

    If ``for_kubernetes`` is true, search the kubectl and helm commands.
    """
    found = [line for line in commands([DOCS / page]) if words in line]
    found = [words] if words in found else found
    (command,) = [line for line in found if line.startswith(("kubectl", "helm")) == for_kubernetes]
    return command


kubernetes_command = partial(printed, for_kubernetes=True)


def _lines(text: str) -> Iterator[str]:
    for kind, block in _BLOCK.findall(text):
        typed = block.replace("\\\n", " ").splitlines() if kind == "sh" else _TYPED.findall(block)
        yield from map(str.strip, typed)


def type_in(script: str, folder: Path = ROOT, code: int = 0) -> str:
    """Run a script in a shell that exits at the first failure, and return its output.

    Args:
        script: The shell commands.
        folder: The working directory.
        code: The expected exit code.
    """
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-euxo", "pipefail", "-c", _END + script],
        cwd=folder,
        env={**os.environ, "PATH": path},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
    )
    print(done.stdout)
    assert done.returncode == code, done.stdout
    return done.stdout
