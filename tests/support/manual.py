"""The code blocks of the manual, for tests that run them."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


def blocks(page: str, language: str, word: str = "") -> list[str]:
    """Return the code blocks of a language that contain a word."""
    found = re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)
    return [text for text in found if word in text]


def block(page: str, language: str, word: str = "") -> str:
    """Return the one block of a language that contains a word."""
    (found,) = blocks(page, language, word)
    return found
