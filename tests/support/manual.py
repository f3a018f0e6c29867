"""Extracts code blocks from the manual so that tests can run them."""

import re
from pathlib import Path

import yaml

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


def blocks(page: str | Path, language: str, word: str = "") -> list[str]:
    """Return the code blocks on ``page`` that are written in ``language`` and contain ``word``."""
    found = re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)
    return [text for text in found if word in text]


def block(page: str | Path, language: str, word: str = "") -> str:
    """Return the only code block on ``page`` that is written in ``language`` and contains ``word``."""
    (found,) = blocks(page, language, word)
    return found


def example_program(file: str) -> str:
    """Return the program in the ConfigMap of a manifest in examples/."""
    bodies = yaml.safe_load_all((ROOT / "examples" / file).read_text())
    return next(body["data"]["app.py"] for body in bodies if body["kind"] == "ConfigMap")


def transcript(page: str) -> list[tuple[str, list[str]]]:
    """Return each command in the console blocks of ``page``, with the lines that the page shows as its output."""
    steps = re.split(r"^\$ ", "".join(blocks(page, "console")), flags=re.MULTILINE)[1:]
    return [(command, output) for command, *output in map(str.splitlines, steps)]
