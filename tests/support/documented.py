"""What the manual says to type, run as it is typed there."""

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
"""Images are built without Docker here, and a watch does not end."""
_END = "trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n"
"""What runs in the background ends with the shell."""


def shown(page: str, having: str) -> str:
    """Return as a script what the section of a page, one of whose commands has this text, says to type."""
    for section in re.split(r"^##+ ", (DOCS / page).read_text(), flags=re.MULTILINE):
        lines = [line for line in _lines(section) if not _NOT_HERE.search(line)]
        if any(having in line for line in lines):
            return "\n".join(lines)
    raise AssertionError(f"{page} has no command with {having!r}")


def commands(pages: Iterable[Path]) -> list[str]:
    """Return each command of some pages once, without its comment, and a watch as a question that is asked once.

    What runs in the background does so for the line after it, so both are one command.
    """
    lines = (re.sub(r"\s*#.*", "", line) for page in pages for line in _lines(page.read_text()))
    text = re.sub(r" (-w|--watch)\b", "", "\n".join(lines)).replace("&\n", "& ")
    return list(dict.fromkeys(line for line in text.splitlines() if line))


def printed(page: str, words: str, *, for_kubernetes: bool = False) -> str:
    """Return the one command of a page that contains some words, among those of kubectl and helm or the others."""
    found = [line for line in commands([DOCS / page]) if words in line]
    (command,) = [line for line in found if line.startswith(("kubectl", "helm")) == for_kubernetes]
    return command


kubernetes_command = partial(printed, for_kubernetes=True)


def _lines(text: str) -> Iterator[str]:
    for kind, block in _BLOCK.findall(text):
        typed = block.replace("\\\n", " ").splitlines() if kind == "sh" else _TYPED.findall(block)
        yield from map(str.strip, typed)


def type_in(script: str, folder: Path = ROOT, code: int = 0) -> str:
    """Run a script as a shell does that ends at the first failure; return what it printed.

    Args:
        script: Some lines.
        folder: Where.
        code: The exit code that it shall have.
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
