"""The page in Chromium while nodes and its own server fail."""

import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from leaderlease import blocking
from support.browser import NARROW, assert_accessible, assert_fits, row_of, shown_command
from support.processes import Quorum
from support.ui import Ui
from support.waiting import PATIENCE_S

pytestmark = pytest.mark.slow

NAME = "shop/billing"
BROKEN_WORDS = """element => {
  const broken = [];
  const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    for (const word of texts.currentNode.data.matchAll(/[^ ,]+/g)) {
      const range = new Range();
      range.setStart(texts.currentNode, word.index);
      range.setEnd(texts.currentNode, word.index + word[0].length);
      if (range.getClientRects().length > 1) broken.push(word[0]);
    }
  }
  return broken;
}"""


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    with Quorum(tmp_path, 3) as made:
        yield made


@pytest.fixture
def ui(quorum: Quorum, tmp_path: Path) -> Iterator[Ui]:
    with Ui(tmp_path, quorum.endpoints) as made:
        yield made


@pytest.fixture
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    with blocking.connect(quorum.endpoints[::-1], timeout=PATIENCE_S) as made:
        yield made


def test_icon_that_is_requested_after_the_server_has_stopped_fails_no_test(page: Page, ui: Ui) -> None:
    """Chromium fetches the icon of a tab whenever it likes. The fixture ``page`` checks the console."""
    page.goto(ui.url)
    ui.kill()
    with page.expect_console_message(lambda message: "icon.svg" in message.location["url"]):
        page.evaluate("new Image().src = '/static/icon.svg?again'")


def expect_leader(page: Page, holder: str) -> None:
    expect(row_of(page, NAME)).to_contain_text(f"Held{holder}")
    expect(page.locator(".verdict")).to_contain_text(f"Held{holder}")
    expect(page.locator("#banner")).to_be_empty()


def expect_no_current_leader(page: Page, label: str, reason: str) -> None:
    expect(page.locator("#pulse")).to_have_text(label)
    expect(page.locator("#banner")).to_contain_text("last current at")
    expect(page.get_by_role("columnheader", name="Last known holder")).to_be_visible()
    expect(row_of(page, NAME).locator(".state")).to_have_text("Unknown")
    expect(page.locator(".reason")).to_have_text(reason)
    expect(page.locator("#lease .good, .timeline .open")).to_have_count(0)


def test_page_follows_the_loss_of_one_node_then_of_all_and_their_return(
    page: Page, ui: Ui, quorum: Quorum, client: blocking.Client
) -> None:
    lock = client.acquire(NAME, "alice", duration="never")
    page.goto(f"{ui.url}#/leases/{NAME}")
    expect_leader(page, "alice")
    members = page.context.new_page()
    members.goto(f"{ui.url}#/quorum")
    tiles = members.locator(".tile .value")
    states = members.get_by_role("group", name="Members", exact=True).locator(".badge")
    expect(tiles).to_have_text(["Available", "3 of 3", "1", "1"])
    expect(members.get_by_role("group", name="Round trips").get_by_text(re.compile(r"\d ms"))).to_have_count(6)

    quorum.nodes[0].kill()
    lock.release()
    client.acquire(NAME, "bob", duration="never")
    expect_leader(page, "bob")
    expect(tiles).to_have_text(["Available", "2 of 3", "0", "1"])
    expect(states).to_have_text(["Unreachable", "Reachable", "Reachable"])
    quorum.launch(quorum.add(), "--join")
    expect(members.get_by_role("group", name="Learners")).to_contain_text(re.compile("node-3.*100 %"))
    assert_accessible(members)

    quorum.nodes[1].kill()
    expect_no_current_leader(page, "No majority", "NoMajority")
    expect(tiles).to_have_text(["Lost", "1 of 3", "0", "1"])
    assert_accessible(page)

    quorum.nodes[2].kill()
    expect_no_current_leader(page, "No node answers", "Unreachable")
    expect(states).to_have_text(["Unreachable"] * 3)

    quorum.nodes.pop().kill()
    quorum.launch_all()
    expect_leader(page, "bob")
    expect(tiles).to_have_text(["Available", "3 of 3", "1", "1"])


def test_page_that_starts_during_an_outage_follows_the_members_and_names_them(
    page: Page, quorum: Quorum, tmp_path: Path
) -> None:
    """Its only endpoint fails before the others are back, so only their earlier announcement leads to them."""
    first, *others = quorum.nodes
    for node in others:
        node.kill()
    with Ui(tmp_path, [first.endpoint]) as ui:
        page.goto(f"{ui.url}#/leases/{NAME}")
        expect(page.locator("#pulse")).to_have_text("No majority")
        expect(page.locator("#banner code")).to_contain_text(f"--endpoints={first.endpoint}")
        first.kill()
        expect(page.locator("#pulse")).to_have_text("No node answers")
        for node in others:
            quorum.launch(node)
        expect(page.locator("#pulse")).to_contain_text("2 of 3 members")
        expect(page.locator(".reason")).to_have_text("NoCandidate")
        for node in quorum.nodes:
            expect(page.locator("#lease .command")).to_contain_text(node.endpoint)
        with shown_command(page.locator("#lease")):
            expect(page.locator(".reason")).to_have_text("Held")


def test_outage_brings_no_note_about_jobs(page: Page, quorum: Quorum, tmp_path: Path) -> None:
    """The banner and each row already say that nothing is current, and this quorum has no jobs."""
    first, *others = quorum.nodes
    with blocking.connect([first.endpoint], timeout=PATIENCE_S) as client:
        client.acquire(NAME, "alice").release()
    for node in others:
        node.kill()
    with Ui(tmp_path, [first.endpoint]) as ui:
        page.goto(ui.url)
        expect(row_of(page, NAME).locator(".state")).to_have_text("Unknown")
        assert page.get_by_text("1 lease.").inner_text().strip() == "1 lease."


def test_command_in_the_banner_is_not_broken_within_a_flag(page: Page, ui: Ui, quorum: Quorum) -> None:
    """A line that ends with ``--`` reads as the end of the options."""
    for node in quorum.nodes[1:]:
        node.kill()
    page.goto(ui.url)
    command = page.locator("#banner code")
    expect(command).to_contain_text("--endpoints=")
    for width in range(700, 1300, 20):
        page.set_viewport_size({"width": width, "height": 800})
        assert command.evaluate(BROKEN_WORDS) == [], width
    page.set_viewport_size(NARROW)
    assert_fits(page)


def test_narrow_window_shows_a_degraded_quorum(page: Page, ui: Ui, quorum: Quorum) -> None:
    quorum.nodes[0].kill()
    page.goto(ui.url)
    for size in ({"width": 700, "height": 800}, NARROW):
        page.set_viewport_size(size)
        expect(page.get_by_text("2 of 3 members, tolerates 0 failures")).to_be_in_viewport(ratio=1)
        assert_fits(page)


def test_page_is_out_of_date_while_its_server_hangs_or_is_gone_and_follows_the_new_address(
    page: Page, ui: Ui, client: blocking.Client
) -> None:
    lock = client.acquire(NAME, "alice", duration="never")
    client.declare("shop/old")
    page.goto(f"{ui.url}#/leases/{NAME}")
    expect_leader(page, "alice")

    ui.signal(signal.SIGSTOP)
    lock.release()
    lock = client.acquire(NAME, "bob", duration="never")
    expect_no_current_leader(page, "Out of date", "Out of date")
    assert_accessible(page)
    ui.signal(signal.SIGCONT)
    expect_leader(page, "bob")

    expect(row_of(page, "shop/old")).to_be_visible()
    ui.kill()
    expect_no_current_leader(page, "Out of date", "Out of date")
    lock.release()
    client.acquire(NAME, "carol", duration="never")
    client.withdraw("shop/old")
    ui.start()
    expect(page.locator("#banner")).to_contain_text("open the new address")
    page.context.new_page().goto(ui.url)
    expect(page).to_have_url(f"{ui.url}#/leases/{NAME}")
    expect_leader(page, "carol")
    expect(row_of(page, "shop/old")).to_have_count(0)


def test_page_says_that_no_node_answers_from_the_start(page: Page, lone_ui: Ui) -> None:
    page.goto(f"{lone_ui.url}#/quorum")
    expect(page.locator("#banner")).to_contain_text("No node answers")
    expect(page.locator(".tile .value")).to_have_text(["–"] * 4)
    assert_accessible(page)
