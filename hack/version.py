"""Copies the version of the package to the files that name it: chart, Dockerfile, libraries, manual and examples.

To raise the version, change ``operator/leaderlease/version.py`` and run ``make manifests``.
"""

import re
import sys
from pathlib import Path
from typing import Final

from leaderlease.version import __version__

ROOT: Final = Path(__file__).parents[1]
NUMBER: Final = r"\d+\.\d+\.\d+(?:-(?:alpha|beta|rc)\.\d+)?"
IMAGE: Final = r"leaderlease/(?:agent|operator):"
ARTIFACT: Final = r"<artifactId>leaderlease</artifactId>\s*<version>"
PLACES: Final = (
    ("charts/leaderlease/Chart.yaml", r"^(?:version|appVersion): "),
    ("charts/leaderlease/post-renderer/plugin.yaml", r"^version: "),
    ("Dockerfile", r'org\.opencontainers\.image\.version="'),
    ("Dockerfile", IMAGE),
    ("README.md", r"^Version "),
    ("README.md", IMAGE),
    ("docs/**/*.md", IMAGE),
    ("manifests/fix-owner.yaml", IMAGE),
    ("examples/**/*.yaml", IMAGE),
    ("clients/node/package*.json", r'"name": "leaderlease",\s+"version": "'),
    ("clients/java/pom.xml", ARTIFACT),
    ("docs/libraries.md", ARTIFACT),
    ("docs/libraries.md", r"leaderlease-(?:go-|node-|java-)?"),
)
"""Files, and the text that comes before the version in them. Other version numbers name earlier releases."""


def outputs(version: str = __version__) -> dict[Path, str]:
    """Return each file that does not name this version yet, with its new text."""
    texts: dict[Path, str] = {}
    for files, before in PLACES:
        for path in ROOT.glob(files):
            text = texts.get(path) or path.read_text()
            texts[path] = re.sub(f"({before}){NUMBER}", rf"\g<1>{version}", text, flags=re.MULTILINE)
    return {path: text for path, text in texts.items() if text != path.read_text()}


def main() -> None:
    """Write the files that differ."""
    for path, text in outputs().items():
        path.write_text(text)
        print(f"wrote version {__version__} to {path.relative_to(ROOT)}", file=sys.stderr)


if __name__ == "__main__":
    main()
