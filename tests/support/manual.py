"""Extracts code blocks from the manual so that tests can run them."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


def blocks(page: str, language: str, word: str = "") -> list[str]:
    """Return the code blocks on ``page`` that are written in ``language`` and contain ``word``."""
    found = re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)
    return [text for text in found if word in text]


def block(page: str, language: str, word: str = "") -> str:
    """Return the only code block on ``page`` that is written in ``language`` and contains ``word``."""
    (found,) = blocks(page, language, word)
    return found


def transcript(page: str) -> list[tuple[str, list[str]]]:
    """Return each command in the console blocks of ``page``, with the lines that the page shows as its output."""
    steps = re.split(r"^\$ ", "".join(blocks(page, "console")), flags=re.MULTILINE)[1:]
    return [(command, output) for command, *output in map(str.splitlines, steps)]
