"""The alerts and messages of a running release name pages of the manual."""

import subprocess
from pathlib import Path

from leaderlease.cli import manual
from support.releases import RELEASES, ROOT


def test_every_page_for_users_of_the_latest_release_is_still_a_topic_and_each_runbook_keeps_its_address() -> None:
    command = ["git", "ls-tree", "-r", "--name-only", RELEASES[-1].commit, "docs"]
    names = subprocess.run(command, cwd=ROOT, capture_output=True, check=True, text=True).stdout.split()
    pages = [Path(name) for name in names if name.endswith(".md")]
    runbooks = {page for page in pages if page.parent.name == manual.RUNBOOKS}
    topics = {page.stem for page in {*pages} - runbooks} - {page.stem for page in ROOT.glob("docs/internals/*.md")}
    assert runbooks
    assert topics
    assert [page for page in runbooks if not (ROOT / page).exists()] == []
    assert [topic for topic in topics if manual.find(topic) is None] == []
