"""The rows and explanations of sets, against real nodes."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from leaderlease import blocking
from leaderlease.cli.ui.feed import SETS_MAX
from support.processes import Quorum, succeed, type_in
from support.ui import Tab, Ui
from support.waiting import PATIENCE_S

if TYPE_CHECKING:
    from playwright.sync_api import Page

MARKUP = "<img src=x>"
KEYS = 17
"""One more than the holders that the page names in a row."""


@pytest.fixture(scope="module")
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    """A client that holds many keys, and all shards but one."""
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as made:
        made.declare("shop/idle", keys=True)
        made.declare("shop/jobs", keys=True, duration="10m")
        made.declare("shop/queues", shards=16, duration="10m")
        for key in range(KEYS):
            made.acquire(f"shop/jobs/{key}", f"worker-{key}")
        for part in ("seat-0", *range(15)):
            made.acquire(f"shop/queues/{part}", "alice" if part else MARKUP)
        yield made


def test_set_has_one_row_with_its_counts(ui: Ui, client: blocking.Client) -> None:
    tab = Tab(ui)
    counts = {"shop/idle": 0, "shop/jobs": KEYS, "shop/queues": 15}
    tab.until(
        "live", lambda: {name: row["parts"]["held"] for name, row in tab.leases.items() if "shop" in name} == counts
    )
    assert tab.leases["shop/queues"]["parts"]["owners"] == [["alice", 14], [MARKUP, 1]]
    assert tab.leases["shop/queues"]["parts"]["by_shard"] == [MARKUP, *["alice"] * 14, ""]
    assert len(tab.leases["shop/jobs"]["parts"]["owners"]) == KEYS
    assert ui.why("shop/jobs/3", "Held")["holder"]["name"] == "worker-3"


def test_set_is_found_by_any_holder_and_lists_its_held_keys(page: Page, ui: Ui, client: blocking.Client) -> None:
    from playwright.sync_api import expect

    page.goto(ui.url)
    page.get_by_role("searchbox").fill("worker-9")  # the last one in the order of the row
    expect(page.locator(".list-body .name")).to_have_text(["shop/jobs"])
    page.keyboard.press("Enter")
    expect(page.locator(".verdict.good")).to_contain_text("Healthy")
    keys = page.get_by_role("group", name="Held keys")
    expect(keys.get_by_role("link")).to_have_text(sorted(map(str, range(KEYS))))
    expect(keys.locator("tbody tr").last).to_contain_text("worker-9")
    assert client.get("shop/jobs/9").holder.nonce not in ui.request("/api/state").text
    keys.get_by_role("link", name="9").click()
    expect(page.locator(".verdict")).to_contain_text("worker-9 leads")


@pytest.mark.slow
def test_page_warns_only_about_shards_without_an_owner(page: Page, ui: Ui, client: blocking.Client) -> None:
    from playwright.sync_api import expect

    from support.browser import assert_accessible, row_of

    page.goto(f"{ui.url}#/leases/shop/queues")
    page.get_by_role("searchbox").fill("shop/")
    expect(page.locator(".list-body .warn")).to_have_text(["15/16 owned"])
    expect(row_of(page, "shop/queues")).to_contain_text(f"alice (14), {MARKUP} (1)")
    owners = page.get_by_role("group", name="Owners").locator("tbody tr")
    expect(owners).to_have_text(["No owner15", f"{MARKUP}0", "alice" + " ".join(map(str, range(1, 15)))])
    last = client.acquire("shop/queues/15", "alice")
    expect(page.locator(".list-body .good")).to_have_text(["0 keys held", "17 keys held", "16/16 owned"])
    expect(page.locator(".verdict")).to_contain_text("16 of 16 shards owned")  # Without a seat, it is soon DrainStuck.
    expect(page.get_by_role("radio", name="No leader 0")).to_be_attached()
    assert_accessible(page)
    last.release()

    page.get_by_role("searchbox").fill("shop/jobs/3")
    page.get_by_role("link", name="shop/jobs/3").click()
    expect(page.locator(".verdict.good")).to_contain_text("worker-3")

    name = f"shop/jobs/../{MARKUP} \u202e+%41#?"
    with client.acquire(name, "carol"):
        page.get_by_role("searchbox").fill(name)
        page.get_by_role("link", name="Ask who holds").click()
        expect(page.locator(".verdict.good")).to_contain_text("carol")
        shown = name.replace("\u202e", "\\u202e")
        expect(page.locator("#lease-name")).to_have_text(shown)
        expect(page).to_have_title(f"{shown} · LeaderLease")


@pytest.mark.slow
def test_of_too_many_sets_the_shards_are_counted_first(ui: Ui, client: blocking.Client) -> None:
    for number in range(SETS_MAX):
        client.declare(f"web/keys-{number}", keys=True)
    client.declare("web/queues", shards=1)
    tab = Tab(ui)
    tab.until("live", lambda: "web/queues" in tab.leases)
    assert tab.leases["web/queues"]["parts"]["held"] == 0
    assert sum(row["parts"]["held"] is not None for row in tab.leases.values()) == SETS_MAX


def test_row_and_pane_agree_about_a_silent_owner(page: Page, ui: Ui, quorum: Quorum) -> None:
    from playwright.sync_api import expect

    from support.browser import row_of

    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as owner:
        owner.declare("mill/queues", shards=1, duration="1m")
        for part in ("seat-0", "0"):
            owner.acquire(f"mill/queues/{part}", "carol")  # Closing the client releases nothing.
    page.goto(ui.url)
    expect(row_of(page, "mill/queues").locator(".warn")).to_have_text("Owner silent")
    assert "carol has stopped renewing shard 0" in succeed("leaderlease get mill/queues", quorum.nodes).err
    row_of(page, "mill/queues").click()
    expect(page.locator(".verdict.warn .reason")).to_have_text("OwnerSilent")
    expect(row_of(page, "mill/queues").locator(".warn")).to_have_text("Owner silent")


def test_row_and_get_name_a_mode_that_admits_no_holder(page: Page, ui: Ui, quorum: Quorum) -> None:
    from playwright.sync_api import expect

    from support.browser import row_of

    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as admin:
        admin.acquire("mill/used", "carol").release()
        for name in ("mill/used", "mill/unused"):
            admin.declare(name, mode="ObserveOnly")
    page.goto(ui.url)
    for name in ("mill/used", "mill/unused"):
        expect(row_of(page, name).locator(".state")).to_have_text("Observe only")
    for command in ("get mill/used", "get --prefix mill/"):
        assert "vacant,ObserveOnly" in succeed(f"leaderlease {command}", quorum.nodes).out
    assert "ObserveOnly" in type_in("leaderlease get mill/unused", quorum.nodes).err
