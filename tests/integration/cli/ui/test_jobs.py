"""Scheduled jobs on the page, against real nodes."""

import asyncio
import re
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.cli.ui import feed
from leaderlease.cli.ui.table import LeaseTable
from leaderlease.client.queries import raise_record
from leaderlease.diagnosis.jobs import read_jobs
from leaderlease.node.engine.requests.job_records import AHEAD_MAX_S
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED
from support.processes import Quorum, succeed
from support.ui import Tab, Ui
from support.waiting import PATIENCE_S

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

MARKUP = "<img src=x>"
STARTED = 1
HOUR_S = 3_600


def record(quorum: Quorum, steps: dict[str, int], *, ago_s: int = HOUR_S) -> None:
    """Record a step for each job, as its caller does."""

    async def write() -> None:
        start_s = int(time.time()) - ago_s
        async with leaderlease.connect(quorum.endpoints, name=MARKUP) as client:
            for name, step in steps.items():
                await raise_record(client, name, start_s=start_s, step=step, timeout_s=PATIENCE_S)

    with ThreadPoolExecutor() as pool:  # Playwright has an event loop in this thread.
        pool.submit(asyncio.run, write()).result()


@pytest.fixture(scope="module", autouse=True)
def jobs(quorum: Quorum) -> None:
    """A set with every result, a sound one with an added job, one with an unfinished job, and a single job."""
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        client.declare("shop/jobs", keys=True, duration="10m")
        client.declare("shop/sound", keys=True)
        client.declare("shop/tenants", keys=True)
        client.acquire("shop/jobs/import", MARKUP)
    record(quorum, {"shop/jobs/report": SUCCEEDED}, ago_s=25 * HOUR_S)
    record(quorum, {"shop/jobs/early": SUCCEEDED}, ago_s=-AHEAD_MAX_S)
    record(quorum, {"shop/jobs/backup": SUCCEEDED, "shop/jobs/import": STARTED, "shop/jobs/mails": STARTED})
    record(quorum, {"shop/jobs/report": FAILED, "shop/sound/backup": SUCCEEDED})
    record(quorum, {"shop/tenants/sync": STARTED, "shop/single": FAILED})
    record(quorum, {"shop/sound/new": NO_STEP})


def test_row_counts_the_jobs_of_its_set_or_lease(ui: Ui) -> None:
    tab = Tab(ui)
    expected = {
        "shop/jobs": {"total": 5, "failed": 1, "unfinished": 1, "ahead": 1},
        "shop/single": {"total": 1, "failed": 1, "unfinished": 0, "ahead": 0},
        "shop/sound": {"total": 1, "failed": 0, "unfinished": 0, "ahead": 0},
        "shop/tenants": {"total": 1, "failed": 0, "unfinished": 1, "ahead": 0},
    }
    tab.until("live", lambda: {name: tab.leases.get(name, {}).get("jobs") for name in expected} == expected)
    assert [name for name in expected if "parts" not in tab.leases[name]] == ["shop/single"]


def test_jobs_are_asked_for_beside_the_declarations(quorum: Quorum, monkeypatch: pytest.MonkeyPatch) -> None:
    """While a majority is frozen, each list delays the first screen."""
    steps, declared = [], leaderlease.Client.declared

    async def note_declarations(client: leaderlease.Client, prefix: str) -> Any:
        found = await declared(client, prefix)
        steps.append("declarations are listed")
        return found

    async def note_jobs(client: leaderlease.Client, prefix: str, **options: bool) -> Any:
        steps.append("jobs are asked for")
        return await read_jobs(client, prefix, **options)

    async def fill() -> None:
        async with leaderlease.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
            await feed.TableFeed(LeaseTable(), (), prefix="", own_prefix="")._list(client, "cluster")

    monkeypatch.setattr(leaderlease.Client, "declared", note_declarations)
    monkeypatch.setattr(feed, "read_jobs", note_jobs)
    with ThreadPoolExecutor() as pool:
        pool.submit(asyncio.run, fill()).result()
    assert steps == ["jobs are asked for", "declarations are listed"]


def test_failed_job_is_found_from_the_first_screen(page: Page, ui: Ui) -> None:
    from playwright.sync_api import expect

    from support.browser import NARROW, assert_accessible, assert_fits, row_of

    page.goto(ui.url)
    expect(row_of(page, "shop/sound").locator(".good")).to_have_text("1 job")
    page.get_by_role("radio", name="With failed jobs 3").check()
    marks = ["1 job failed, 1 unfinished, 1 in the future", "1 job failed", "1 job unfinished"]
    expect(page.locator(".list-body .state")).to_have_text(marks)
    row_of(page, "shop/jobs").click()
    table = page.get_by_role("group", name="Jobs", exact=True)
    expect(table.get_by_role("link")).to_have_text(["report", "mails", "early", "import", "backup"])
    expect(table.locator(".badge")).to_have_text(["Failed", "Unfinished", "In the future", "Running", "Succeeded"])
    expect(table.locator("tbody td:last-child")).to_contain_text(["ago", "Never", "ago", "Never", "ago"])
    expect(page.locator(".verdict.warn .reason")).to_have_text(marks[0])
    assert_accessible(page)
    page.set_viewport_size(NARROW)
    assert_fits(page)
    table.get_by_role("link", name="report").click()
    expect(page.locator(".verdict")).to_contain_text(f"Read the log of {MARKUP}")


def test_job_at_rest_lacks_no_leader_and_has_one_named_time_zone(browser: Browser, ui: Ui, quorum: Quorum) -> None:
    from playwright.sync_api import expect

    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        for _ in range(2):
            client.acquire("rest/report", "web-0").release()
    record(quorum, {"rest/report": SUCCEEDED})
    with browser.new_context(timezone_id="Asia/Kolkata") as context:
        page = context.new_page()
        page.goto(f"{ui.url}#/leases/rest/report")
        expect(page.locator(".reason")).to_have_text("JobSucceeded")
        expect(page.locator(".timeline .lane")).to_have_text(["web-0", "Not running"])
        expect(page.locator(".timeline .gap")).to_have_count(0)
        began_s = ui.why("rest/report", "JobSucceeded")["transitions"][0]["acquired_at_ms"] // 1_000
        expect(page.get_by_role("group", name="Terms")).to_contain_text(time.strftime("%T UTC", time.gmtime(began_s)))
        page.get_by_role("searchbox").fill("rest/")
        expect(page.locator(".list-body .state")).to_have_text(["1 job"])
        expect(page.get_by_role("radio", name="No leader 0")).to_be_attached()


def test_added_job_is_no_fault_and_has_no_row_in_its_set(page: Page, ui: Ui) -> None:
    from playwright.sync_api import expect

    page.goto(f"{ui.url}#/leases/shop/sound/new")
    expect(page.locator(".verdict.good .reason")).to_have_text("JobAdded")
    expect(page.locator(".verdict")).to_contain_text(f"{MARKUP} has added it")
    page.goto(f"{ui.url}#/leases/shop/sound")
    expect(page.locator(".verdict.good .message")).to_contain_text("1 added but not started yet (new)")
    expect(page.get_by_role("group", name="Jobs", exact=True).get_by_role("link")).to_have_text(["backup"])


def test_job_that_has_never_started_is_not_called_free(ui: Ui) -> None:
    answer = ui.why("shop/sound/backups", "JobNotStarted")
    assert answer["message"].endswith("similar names: shop/sound/backup")


@pytest.mark.slow
def test_full_set_shows_its_failed_job_first_until_that_succeeds(page: Page, ui: Ui, quorum: Quorum) -> None:
    from playwright.sync_api import expect

    from support.browser import assert_accessible, row_of

    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        client.declare("web/jobs", keys=True)
    record(quorum, {f"web/jobs/sync-{number}": FAILED if number == 999 else SUCCEEDED for number in range(1_000)})
    page.goto(f"{ui.url}#/leases/web/jobs")
    page.get_by_role("searchbox", name="Filter by lease").fill("web/")
    links = page.get_by_role("group", name="Jobs", exact=True).get_by_role("link")
    expect(page.get_by_text("25 of 1,000 jobs.")).to_be_visible()
    expect(links).to_have_count(25)
    expect(links.first).to_have_text("sync-999")
    assert_accessible(page)

    field = page.get_by_role("searchbox", name="Filter by job")
    field.press_sequentially("C-777")
    expect(links).to_have_text(["sync-777"])
    field.press("Escape")
    expect(links).to_have_count(25)

    record(quorum, {"web/jobs/sync-999": SUCCEEDED}, ago_s=0)
    expect(row_of(page, "web/jobs").locator(".good")).to_have_text("1,000 jobs")
    expect(page.get_by_role("radio", name="With failed jobs")).to_be_hidden()
    expect(links.first).to_have_text("sync-0")


def test_job_is_found_by_its_short_name_and_a_key_gets_a_hint(page: Page, ui: Ui) -> None:
    from playwright.sync_api import expect

    page.goto(ui.url)
    links = page.locator("#list-foot").get_by_role("link")
    for typed, found in (("BACK", ["shop/jobs/backup", "shop/sound/backup"]), ("sound/new", ["shop/sound/new"])):
        page.get_by_role("searchbox").fill(typed)
        expect(links).to_have_text(found)
    page.get_by_role("searchbox").fill("customer-7")
    expect(page.locator("#list-foot")).to_contain_text("type its full name")
    expect(links.first).to_have_text("shop/jobs/customer-7")
    page.get_by_role("searchbox").fill("report")
    page.keyboard.press("Enter")
    expect(page.locator("#lease-name")).to_have_text("shop/jobs/report")
    assert "shop/jobs/report" in ui.why("shop/report", "NoCandidate")["command"]


def test_failed_job_has_the_time_of_its_failure_and_fits_a_phone(page: Page, ui: Ui, quorum: Quorum) -> None:
    from playwright.sync_api import expect

    job = ui.why("shop/jobs/report", "JobFailed")["job"]
    assert job["period_start_ms"] + (HOUR_S - 1) * 1_000 <= job["failed_at_ms"] <= time.time() * 1_000
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"{ui.url}#/leases/shop/jobs")
    table = page.get_by_role("group", name="Jobs", exact=True)
    expect(table.locator("tbody td").first).to_have_text(re.compile(r"Failed \d.* ago"))
    assert table.evaluate("table => table.scrollWidth - table.clientWidth") == 0
    assert re.search(r"shop/jobs/report +Failed \d\w+ ago", succeed("leaderlease get shop/jobs", quorum.nodes).out)
