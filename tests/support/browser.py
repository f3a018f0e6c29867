"""Headless Chromium for the tests of the web page.

Playwright runs an event loop in the calling thread. So a module that uses it has no async test, and no ``asyncio.run``.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Locator, Page, Request, expect, sync_playwright

from support.prerequisites import require
from support.waiting import PATIENCE_S

AXE = Path(__file__).parents[2] / "build" / "axe.min.js"
CHROMIUM = next(filter(None, map(shutil.which, ("google-chrome", "chromium", "chromium-browser"))), None)
FLAGS = (
    *("--disable-gpu", "--disable-quic", "--no-first-run", "--disable-lcd-text"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
)
ICON = "/static/icon.svg"
SERVER_GONE = ("ERR_CONNECTION_REFUSED", "ERR_CONNECTION_RESET", "ERR_EMPTY_RESPONSE")
WIDE = {"width": 1280, "height": 800}
NARROW = {"width": 360, "height": 720}


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Run the machine's own Chromium."""
    require(CHROMIUM, "no Chromium")
    expect.set_options(timeout=PATIENCE_S * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=list(FLAGS))
        try:
            yield browser
        finally:
            browser.close()


def record_problems(context: BrowserContext) -> list[str]:
    """Return a list that collects exceptions, errors on the console, and requests to another origin.

    A violation of the Content-Security-Policy is an error on the console. A request that fails is not a problem,
    because tests stop the server and send invalid names. Chromium may ask for the tab's icon after such a stop, too.
    """
    problems: list[str] = []

    def on_console(message: ConsoleMessage) -> None:
        path = urlsplit(message.location["url"]).path
        is_failed_call = message.text.startswith("Failed to load resource") and "/api/" in message.location["url"]
        is_late_icon = path.endswith(ICON) and any(map(message.text.endswith, SERVER_GONE))
        is_without_secret = path in ("/", "/favicon.ico") and "status of 403" in message.text
        is_expected = is_late_icon or is_without_secret or (is_failed_call and "status of 500" not in message.text)
        if message.type in ("error", "warning") and not is_expected:
            problems.append(f"console: {message.text} ({message.location['url']})")

    def on_request(request: Request) -> None:
        if not request.is_navigation_request() and urlsplit(request.url)[:2] != urlsplit(request.frame.url)[:2]:
            problems.append(f"request to another origin: {request.url}")

    context.on("console", on_console)
    context.on("request", on_request)
    context.on("weberror", lambda error: problems.append(f"exception: {error.error}"))
    return problems


def assert_accessible(page: Page) -> None:
    """Check what the page shows now with all default rules of axe-core, in light and in dark."""
    require(AXE.exists(), "no axe-core")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    for scheme in ("dark", "light"):
        page.emulate_media(color_scheme=scheme)
        # Without preload, axe does not fetch the style sheets again.
        violations = page.evaluate("axe.run({preload: false, resultTypes: ['violations']})")["violations"]
        found = [(one["id"], node["html"], node["failureSummary"]) for one in violations for node in one["nodes"]]
        assert found == [], scheme


def assert_fits(page: Page) -> None:
    """Check that the page does not scroll sideways."""
    assert page.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth") == 0


def row_of(page: Page, name: str) -> Locator:
    """Return a lease's row in the list."""
    return page.locator(f'.list-row[data-name="{name}"]')


@contextlib.contextmanager
def shown_command(part: Locator) -> Iterator[subprocess.Popen[bytes]]:
    """Copy the command that a part of the page shows, and let a shell run it until the block ends."""
    page = part.page
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    part.get_by_role("button", name="Copy").click()
    expect(part.get_by_role("button", name="Copied")).to_be_visible()
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    line = page.evaluate("navigator.clipboard.readText()")
    with subprocess.Popen(["sh", "-c", line], env=os.environ | {"PATH": path}, start_new_session=True) as shell:
        try:
            yield shell
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGTERM)
