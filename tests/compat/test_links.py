"""People have saved links to the manual, and the alerts and messages of running releases name its pages."""

import re
import subprocess
from pathlib import Path

from support.releases import RELEASES, ROOT, extract
from unit.docs.test_pages import slugs

OF_REFUSED_RELEASES = re.compile(r"docs/upgrade\.md#\d+(-and-earlier)?")
"""The sections on running beside a release that is now refused. No message or alert names them."""


def test_every_page_and_anchor_of_the_latest_release_still_exists(tmp_path: Path) -> None:
    """When a section moves, leave ``<span id="its-anchor"></span>`` beside a link to the new place."""
    archive = subprocess.run(["git", "archive", RELEASES[-1].commit, "docs"], cwd=ROOT, capture_output=True, check=True)
    extract(archive.stdout, tmp_path)
    pages = [page.relative_to(tmp_path) for page in tmp_path.rglob("*.md")]
    assert pages
    gone = [f"{page}#{anchor}" for page in pages for anchor in slugs(tmp_path / page) - slugs(ROOT / page)]
    assert [link for link in gone if not OF_REFUSED_RELEASES.fullmatch(link)] == []
