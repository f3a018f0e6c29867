"""The site shows the pages as GitHub does, refuses broken ones, and finds the right page."""

import shutil
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from support.browser import NARROW, WIDE, assert_fits, chromium, record_problems
from support.prerequisites import require
from support.tables import first_in_ci
from unit.docs.test_pages import ROOT

MKDOCS = ROOT / "build" / "mkdocs" / "bin" / "mkdocs"
README = "# Home\n\n## Documentation\n\n| To | Read |\n|---|---|\n| Start | [page](docs/page.md) |\n"
FIRST_RESULTS = {
    "lost disk": "disks/",
    "LeaderLeaseQuorumLost": "runbooks/QuorumLost/",
    "QuorumLost": "runbooks/QuorumLost/",
    "--gate-writes": "write-gate/",
    "semaphore": "locks/",
    "service discovery": "recipes/",
    "multi-cluster": "hosts/",
    "sidecar": "sidecar/",
    "node CrashLoopBackOff": "troubleshooting/",
    "permanent lock": "permanent-locks/",
}
ANSWERS = {
    "split brain": "split brain",
    "How do I add a node?": "add a node",
    "forcing a leader change": "force a leader change",
    "TTL": "lease timeout",
    "golang client": "client library",
    "slow failover": "failover slow",
    "my job ran twice": "job run twice",
}
"""Questions as people type them, and words from the heading in faq.md that must be the first result."""
WRAPPED = """() => [...document.querySelectorAll("td code, td.figure")].filter((element) => {
  const range = new Range();
  range.selectNodeContents(element);
  return /^(\\w+|\\d.*\\))$/.test(element.textContent) && range.getClientRects().length > 1;
}).map((element) => element.textContent)"""
"""Finds the names and figures in tables that take more than one line."""


def build(root: Path, site: Path) -> subprocess.CompletedProcess[str]:
    require(MKDOCS.exists(), "no MkDocs (`make site` installs it)")
    return subprocess.run([MKDOCS, "build", "--site-dir", site], cwd=root, capture_output=True, text=True)


def build_project(root: Path, files: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """Build a small project with our settings, into ``root/site``."""
    shutil.copy(ROOT / "mkdocs.yml", root)
    shutil.copytree(ROOT / "hack" / "website", root / "hack" / "website")
    for name, text in {"README.md": README, **files}.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    return build(root, root / "site")


@pytest.fixture
def address(tmp_path: Path) -> Iterator[str]:
    """The address of the real site. Like that of a project on GitHub Pages, it has a path."""
    done = build(ROOT, tmp_path / "project")
    assert done.returncode == 0, done.stderr
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/project/"
        server.shutdown()


def test_markdown_that_only_github_understands_is_rendered(tmp_path: Path) -> None:
    text = (
        "# Page\n\nA paragraph\n- outer\n  - inner\n\n1. step\n   ```\n   a &lt; <b>\n   ```\n\n"
        "| Cell |\n|---|\n| `a \\| b` |\n\n## `--flag`: on & off\n\n## Page\n\n"
        "[one](#--flag-on--off) [two](#page-1) [script](../.ci/run) [folder](../examples)\n"
    )
    done = build_project(tmp_path, {"docs/page.md": text, ".ci/run": "```\necho run\n", "examples/a.yaml": "a: 1\n"})
    assert done.returncode == 0, done.stderr
    html = (tmp_path / "site" / "page" / "index.html").read_text().replace("\n", "")
    assert "<p>A paragraph</p><ul><li>outer<ul><li>inner</li>" in html
    assert '<li>step<div class="highlight"><pre><code>a &amp;lt; &lt;b&gt;</code>' in html
    assert "<code>a | b</code>" in html
    assert '<a href="../ci/run/">script</a>' in html
    assert "<code>```\necho run\n</code>" in (tmp_path / "site" / "ci" / "run" / "index.html").read_text()
    assert (tmp_path / "site" / "examples" / "a.yaml" / "index.html").exists()


@pytest.mark.parametrize(
    ("files", "message"),
    first_in_ci(
        [
            ({"docs/page.md": "[a](../README.md#gone)"}, "does not contain an anchor '#gone'"),
            ({"docs/page.md": "[a](#gone)"}, "no such anchor on this page"),
            ({"docs/page.md": "[a](../examples/gone.py)"}, "'examples/gone.py' is not found"),
            ({"docs/page.md": "[a](../gone)"}, "unrecognized relative link '../gone'"),
            ({"docs/page.md": "![a](gone.svg)"}, "'docs/gone.svg' is not found"),
            ({"docs/page.md": "Run it as <user>."}, "docs/page.md: the page has an HTML tag that is not closed"),
            ({"docs/page.md": "# Page", "docs/unlisted.md": "# Unlisted"}, "- docs/unlisted.md"),
            ({"docs/page.md": "# Page", "README.md": "# Home"}, "the navigation needs a table of pages"),
        ]
    ),
)
def test_broken_page_fails_the_build(tmp_path: Path, files: dict[str, str], message: str) -> None:
    done = build_project(tmp_path, files)
    assert done.returncode != 0
    assert message in done.stderr


def search(page: Page, address: str, query: str) -> None:
    page.goto(address)
    expect(page.locator(".md-search-result__meta")).to_have_text("Type to start searching")
    page.get_by_role("textbox", name="Search").fill(query)
    page.keyboard.press("End")


def test_search_finds_the_right_page_first_and_nothing_is_loaded_from_elsewhere(address: str) -> None:
    with chromium() as browser, browser.new_context(viewport=WIDE) as context:
        problems = record_problems(context)
        page = context.new_page()
        results = page.locator(".md-search-result__link")
        for query, path in FIRST_RESULTS.items():
            search(page, address, query)
            expect(results.first).to_have_attribute("href", address + path)
        for query, heading in ANSWERS.items():
            search(page, address, query)
            expect(results.first).to_have_attribute("href", f"{address}faq/")
            expect(results.nth(1).locator("h2")).to_contain_text(heading)
            expect(page.get_by_role("textbox", name="Search")).to_have_value(query)
        page.set_viewport_size(NARROW)
        for path in ("chart/", "why/", "performance/"):
            page.goto(address + path)
            assert_fits(page)
            assert page.evaluate(WRAPPED) == []
        assert page.locator("td.figure").count() > 0
    assert problems == []
