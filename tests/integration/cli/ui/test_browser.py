"""The views "Leases" and "Quorum" in Chromium, against real nodes that work."""

import contextlib
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from leaderlease import blocking
from leaderlease.cli.ui.table import BATCH_ROWS_MAX
from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.paxos.membership import ERA_BITS, ERA_MAX
from support.browser import NARROW, assert_accessible, assert_fits, row_of, shown_command
from support.commands import Candidate
from support.processes import Quorum
from support.ui import Ui
from support.waiting import PATIENCE_S


@pytest.fixture(scope="module")
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    """A client that has left a lease in each state. Its leases outlast any pause of a busy machine."""
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as made:
        made.declare("shop/new")
        made.declare("shop/paused", mode="Paused")
        made.acquire("shop/vacant", "carol").release()
        made.acquire("shop/billing", "alice", duration="10m").release()
        made.acquire("shop/billing", "bob", duration="10m")
        yield made


def listed(page: Page) -> Locator:
    return page.locator(".list-body .name")


def active_row(page: Page) -> Locator:
    return page.locator(f'[id="{page.get_by_role("grid").get_attribute("aria-activedescendant")}"]')


@pytest.mark.slow
def test_list_is_filtered_by_text_and_state(page: Page, ui: Ui, client: blocking.Client) -> None:
    page.goto(ui.url)
    page.get_by_role("searchbox").fill("SHOP/")
    expect(listed(page)).to_have_text(["shop/billing", "shop/new", "shop/paused", "shop/vacant"])
    expect(page.locator(".list-body .state")).to_have_text(["Held", "Never held", "Paused", "Vacant"])
    assert_accessible(page)
    page.get_by_role("radio", name="No leader 3").check()
    expect(listed(page)).to_have_text(["shop/new", "shop/paused", "shop/vacant"])
    page.get_by_role("radio", name="All").check()
    page.get_by_role("searchbox").fill("bob shop")
    expect(listed(page)).to_have_text(["shop/billing"])

    page.get_by_role("searchbox").fill("shop/biling")
    page.get_by_role("link", name="Ask why nobody holds shop/biling").click()
    expect(page.locator(".verdict")).to_contain_text("shop/billing")
    assert page.url.endswith("#/leases/shop/biling")
    assert_accessible(page)


def test_open_lease_follows_a_failover(page: Page, ui: Ui, quorum: Quorum, client: blocking.Client) -> None:
    page.goto(f"{ui.url}#/leases/jobs/failover")
    expect(page.locator(".reason")).to_have_text("NoCandidate")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.get_by_role("button", name="Copy").click()
    expect(page.get_by_role("button", name="Copied")).to_be_visible()
    assert page.evaluate("navigator.clipboard.readText()") == ui.why("jobs/failover", "NoCandidate")["command"]

    client.let_expire(client.acquire("jobs/failover", "alice", duration="3s"))
    lease = client.acquire("jobs/failover", "bob", duration="10m")
    with Candidate(",".join(quorum.endpoints), "jobs/failover", "carol", "10m") as carol:
        candidates = page.get_by_role("group", name="Candidates").locator("tbody tr")
        expect(candidates).to_have_text([re.compile("bobHeld"), re.compile("carolWaiting")])
        expect(row_of(page, "jobs/failover").locator(".waiting")).to_have_text("1")
        lease.release()
        carol.wait()
        terms = page.get_by_role("group", name="Terms").locator("tbody tr")
        expect(terms).to_have_text([re.compile(text) for text in ("3carol.*still held", "2bob", "1alice.*expired")])
        expect(page.locator(".timeline .lane")).to_have_text(["alice", "bob", "carol", "No leader"])
        expect(page.locator(".timeline .gap").first).to_be_visible()
        expect(row_of(page, "jobs/failover")).to_contain_text("carol")
        assert_accessible(page)


@pytest.mark.slow
def test_time_after_the_removal_of_a_seal_is_not_drawn_as_time_without_a_leader(
    page: Page, ui: Ui, client: blocking.Client
) -> None:
    client.acquire("jobs/unsealed", UNSEALER, duration="10m").release()
    page.goto(f"{ui.url}#/leases/jobs/unsealed")
    expect(page.get_by_role("group", name="Terms").locator("tbody tr")).to_have_text([re.compile("released")])
    expect(page.locator(".timeline .unknown")).to_have_count(1)
    expect(page.locator(".timeline .gap")).to_have_count(0)


@pytest.mark.slow
def test_keyboard_reaches_everything_and_keeps_its_place_during_updates(
    page: Page, ui: Ui, client: blocking.Client
) -> None:
    for name in ("keys/b", "keys/c"):
        client.declare(name)
    page.goto(ui.url)
    grid = page.get_by_role("grid")
    page.keyboard.type("/keys/")
    expect(listed(page)).to_have_text(["keys/b", "keys/c"])
    for key in ("Tab", "ArrowRight", "ArrowRight", "Tab", "ArrowDown"):
        page.keyboard.press(key)
    expect(page.get_by_role("radio", name="No leader")).to_be_checked()

    client.acquire("keys/a", "alice").release()
    expect(listed(page)).to_have_text(["keys/a", "keys/b", "keys/c"])
    expect(grid).to_be_focused()
    expect(active_row(page)).to_contain_text("keys/c")
    page.keyboard.press("Enter")
    expect(page.get_by_role("button", name="Copy")).to_be_visible()
    for _ in ("the lease", "Close", "Copy"):
        page.keyboard.press("Tab")
    client.declare("keys/c", mode="Paused")
    expect(page.locator(".reason")).to_have_text("Paused")
    expect(page.get_by_role("button", name="Copy")).to_be_focused()
    client.declare("keys/c", mode="Active")
    client.acquire("keys/c", "bob", duration="10m")
    expect(page.get_by_role("button", name="Copy")).to_have_count(0)
    expect(page.get_by_role("region", name="keys/c")).to_be_focused()
    page.keyboard.press("Escape")
    expect(grid).to_be_focused()

    for _ in ("states", "text", "How Paxos decides", "Quorum"):
        page.keyboard.press("Shift+Tab")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Quorum")).to_be_focused()
    page.keyboard.press("Tab")
    expect(page.get_by_role("group", name="Members", exact=True)).to_be_focused()


def test_keys_do_what_the_footer_says(page: Page, ui: Ui, client: blocking.Client) -> None:
    client.declare("enter/locks", keys=True, duration="10m")
    client.acquire("enter/locks/a", "alice")
    page.goto(ui.url)
    expect(row_of(page, "enter/locks")).to_be_visible()
    page.keyboard.press("ArrowDown")
    expect(active_row(page).locator(".name")).to_have_text(listed(page).nth(1).text_content())
    for typed, opened in (("vacant", "shop/vacant"), ("enter/locks/a", "enter/locks/a"), ("shop/new", "shop/new")):
        page.keyboard.type(f"/{typed}")
        expect(page.get_by_role("searchbox")).to_have_value(typed)
        page.keyboard.press("Enter")
        expect(page.locator("#lease-name")).to_have_text(opened)


@pytest.mark.slow
def test_candidates_of_all_nodes_are_counted(page: Page, ui: Ui, quorum: Quorum, client: blocking.Client) -> None:
    client.acquire("queue/billing", "alice", duration="10m")
    page.goto(ui.url)
    cell = row_of(page, "queue/billing").locator(".waiting")
    with contextlib.ExitStack() as candidates:
        for number, endpoint in enumerate(quorum.endpoints):
            candidates.enter_context(Candidate(endpoint, "queue/billing", f"standby-{number}"))
        expect(cell).to_have_text("3")
        page.get_by_role("searchbox").fill("standby-2")
        expect(listed(page)).to_have_text(["queue/billing"])
        page.get_by_role("searchbox").fill("queue/")
    expect(cell).to_have_text("–")


def expect_whole_end(name: Locator, end: str) -> None:
    """Check that a name is too long for its place, and that nothing covers its end."""
    expect(name.locator(".tail")).to_contain_text(end)
    assert name.locator(".front").evaluate("front => front.scrollWidth > front.clientWidth")
    assert name.evaluate("name => name.scrollWidth - name.clientWidth") == 0


def test_long_names_lose_their_middle(page: Page, ui: Ui, client: blocking.Client) -> None:
    name = "long-payments-production/settlement-reconciliation-scheduler-eu-west-1"
    pod = "settlement-reconciliation-scheduler-7c9d5b6f4d-"
    client.acquire(name, f"{pod}x2lqp", duration="10m")
    client.declare("long/shards", shards=2, duration="10m")
    for shard, end in enumerate(("x2lqp", "h8tzw")):
        client.acquire(f"long/shards/{shard}", pod + end)
    page.goto(f"{ui.url}#/leases/{name}")
    expect_whole_end(row_of(page, name).locator(".name"), "eu-west-1")
    expect_whole_end(row_of(page, name).locator(".holder"), "x2lqp")
    expect_whole_end(page.locator(".timeline .lane").first, "x2lqp")
    assert page.get_by_role("group", name="Terms").evaluate("table => table.scrollWidth - table.clientWidth") == 0
    expect(row_of(page, "long/shards").locator(".holder")).to_have_text("sett…d-h8tzw (1), sett…d-x2lqp (1)")


def test_time_without_a_leader_grows_from_the_last_renewal(page: Page, ui: Ui, client: blocking.Client) -> None:
    """It does so during the lock delay, after it, and when the next term has begun."""
    name = "crash/billing"
    client.declare(name, duration="3s", lock_delay="6s")
    page.goto(f"{ui.url}#/leases/{name}")
    expect(row_of(page, name)).to_be_visible()
    lease = client.acquire(name, "alice")
    client.let_expire(lease)
    for reason, least_s in (("LockDelay", 3), ("NoCandidate", 9)):
        expect(page.locator(".reason")).to_have_text(reason)
        assert seconds(page.locator(".timeline .gap")) >= least_s - 1
    expect(row_of(page, name).locator(".state")).to_have_text("Vacant")
    assert seconds(row_of(page, name).locator(".age")) >= 8
    (expired,) = ui.why(name, "NoCandidate")["transitions"]
    client.acquire(name, "bob")
    held, _ = ui.why(name, "Held")["transitions"]
    assert held["acquired_at_ms"] - expired["renewed_at_ms"] == pytest.approx(held["leaderless_ms"], abs=1_000)


def seconds(element: Locator) -> int:
    minutes, rest = re.fullmatch(r"(?:(\d+) min ?)?(?:(\d+) s)?", element.text_content()).groups("0")
    return 60 * int(minutes) + int(rest)


def test_key_of_a_single_lease_gets_no_advice_to_declare_a_set(page: Page, ui: Ui, client: blocking.Client) -> None:
    page.goto(f"{ui.url}#/leases/shop/billing/0")
    expect(page.locator(".message")).to_have_text("shop/billing is a single lease, and is held by bob")
    expect(page.locator(".command")).to_contain_text("leaderlease why shop/billing ")


def test_empty_quorum_has_a_command_that_shows_an_election(page: Page, tmp_path: Path) -> None:
    with Quorum(tmp_path, 1, auto_declare=False) as quorum, Ui(tmp_path, quorum.endpoints) as ui:
        page.goto(ui.url)
        expect(page.get_by_role("heading", name="There are no leases yet")).to_be_visible()
        assert_accessible(page)
        with shown_command(page.locator("#list-empty")):
            expect(listed(page)).to_have_text(["demo/first"])
            expect(page.locator("#list-empty")).to_be_hidden()
            row_of(page, "demo/first").click()
            candidates = page.get_by_role("group", name="Candidates")
            expect(candidates.locator(".badge")).to_have_text(["Held", "Waiting"])
            assert sorted(candidates.locator(".identity").all_inner_texts()) == ["alice", "bob"]


def test_markup_in_the_name_of_a_holder_stays_text(page: Page, ui: Ui, client: blocking.Client) -> None:
    """Any pod can choose its name, and an administrator opens the page."""
    name, markup = "markup/lease", "<b>bold</b>"
    client.acquire(name, markup, duration="10m")
    page.goto(ui.url)
    expect(row_of(page, name).locator(".holder")).to_have_text(markup)
    row_of(page, name).click()
    expect(page.locator(".message")).to_contain_text(markup)
    expect(page.locator(".timeline .lane").first).to_have_text(markup)
    expect(page.locator("main b")).to_have_count(0)


@pytest.mark.slow
def test_names_stay_text_and_fit_a_narrow_window(page: Page, ui: Ui, client: blocking.Client) -> None:
    markup = '<img src=x onerror="alert(1)">`&amp;`'
    name = f"{'n' * 63}/{'m' * 63}"
    client.acquire(name, "w" * 253, duration="10m").release()
    client.acquire(name, f"{markup}\u202egnp.exe", duration="10m")
    shown = rf"{markup}\u202egnp.exe"
    page.set_viewport_size(NARROW)
    page.goto(ui.url)
    expect(row_of(page, name).locator(".holder")).to_have_text(shown)
    assert_fits(page)
    row_of(page, name).click()
    expect(page.get_by_role("region", name=name)).to_be_focused()
    expect(page.locator(".timeline .lane")).to_have_text(["w" * 253, shown, "No leader"])
    expect(page.locator(".message")).to_contain_text(shown)
    expect(page.locator("main img")).to_have_count(0)
    assert_fits(page)
    assert page.locator("#lease").evaluate("pane => pane.scrollWidth - pane.clientWidth") == 0
    assert_accessible(page)

    page.goto(f"{ui.url}#/leases/<b>%zz</b>")
    expect(page.locator(".verdict")).to_contain_text("lease name")
    expect(page.locator("main b")).to_have_count(0)
    page.goto(f"{ui.url}#/quorum")
    expect(page.locator(".tiles")).to_contain_text("3 of 3")
    assert_fits(page)


@pytest.mark.slow
def test_more_tabs_than_the_browser_has_connections_are_all_live(page: Page, ui: Ui, client: blocking.Client) -> None:
    tabs = [page.context.new_page() for _ in range(7)]
    for tab in tabs:
        tab.goto(f"{ui.url}#/leases/jobs/tabs")
    client.acquire("jobs/tabs", "alice", duration="10m")
    for tab in tabs:
        expect(tab.locator(".reason")).to_have_text("Held")
        expect(row_of(tab, "jobs/tabs")).to_contain_text("alice")


@pytest.mark.slow
def test_long_list_has_elements_only_for_the_rows_in_view_and_exact_terms(page: Page, tmp_path: Path) -> None:
    """The list needs more than one batch. The last era has the highest terms that there are."""
    names = [f"many/{number:04}" for number in range(BATCH_ROWS_MAX + 1)]
    with (
        Quorum(tmp_path, 1, options=("--era", str(ERA_MAX), "--longest-grant", "1s")) as quorum,
        Ui(tmp_path, quorum.endpoints) as ui,
        blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client,
    ):
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(client.declare, names))
        term = client.acquire(names[-1], "alice", duration="10m").term
        assert term > ERA_MAX << ERA_BITS
        page.goto(ui.url)
        expect(page.locator("#list-foot")).to_contain_text(f"{len(names):,} leases")
        assert listed(page).count() < 50
        page.get_by_role("grid").press("End")
        expect(active_row(page)).to_be_in_viewport(ratio=0.9)
        expect(active_row(page).locator(".name")).to_have_text(names[-1])
        cell = active_row(page).locator(".term")
        expect(cell).to_have_text(str(term))
        assert cell.evaluate("cell => cell.scrollWidth - cell.clientWidth") == 0

        page.goto(f"{ui.url}#/leases/many/1000")
        expect(row_of(page, "many/1000")).to_be_in_viewport(ratio=0.9)
