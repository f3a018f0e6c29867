"""Only those who know the printed address can read the page."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from leaderlease import blocking
from support.browser import row_of
from support.processes import Quorum
from support.refusals import refused
from support.ui import PATHS, Ui

ADVICE = ("open the", "printed")


def test_every_route_refuses_a_request_without_the_secret(lone_ui: Ui) -> None:
    assert re.fullmatch("/[0-9a-f]{32}", lone_ui.root)
    for root in ("", "/" + "0" * 32, lone_ui.root[:-1], f"{lone_ui.root}0", "/%C3%A4", "/static/address.js/.."):
        for path in (*PATHS, "/missing"):
            reply = lone_ui.request(path, root=root)
            refused(reply, 403, ADVICE)
            assert lone_ui.root[1:-1] not in str(reply)
            assert "default-src 'none'" in reply.headers["content-security-policy"]


def test_address_without_its_last_slash_leads_to_the_page(lone_ui: Ui) -> None:
    reply = lone_ui.request("")
    assert (reply.status, reply.headers["location"]) == (307, f"{lone_ui.root}/")


def test_secret_of_one_command_does_not_open_another(lone_ui: Ui, ui: Ui) -> None:
    refused(ui.request("/api/state", root=lone_ui.root), 403, ADVICE)


def test_only_the_browser_that_has_opened_the_address_needs_no_secret(
    page: Page, browser: Browser, lone_ui: Ui
) -> None:
    short = f"http://127.0.0.1:{lone_ui.port}/#/quorum"
    page.goto(lone_ui.url)
    tab = page.context.new_page()
    tab.goto(short, wait_until="commit")
    expect(tab).to_have_url(f"{lone_ui.url}#/quorum")
    expect(tab.locator("#banner")).to_contain_text("No node answers")
    assert page.context.cookies() == []  # A browser would send them to every port, and so to other users' servers.
    with browser.new_context() as other:
        stranger = other.new_page()
        stranger.goto(short)
        expect(stranger.locator("main")).to_contain_text("open the whole address", ignore_case=True)


@pytest.mark.slow
def test_links_reloads_and_new_tabs_work_for_two_commands_in_one_browser(
    page: Page, quorum: Quorum, ui: Ui, tmp_path: Path
) -> None:
    with blocking.connect(quorum.endpoints) as client, Ui(tmp_path, quorum.endpoints) as second:
        client.acquire("clinic/a", "annsmith", duration="never")
        tabs = {ui: page, second: page.context.new_page()}
        for server, tab in tabs.items():
            tab.goto(server.url)
        for server, tab in tabs.items():
            tab.reload()
            link = row_of(tab, "clinic/a").get_by_role("link").evaluate("link => link.href")
            for address in (link, f"http://127.0.0.1:{server.port}/#/leases/clinic/a"):
                opened = page.context.new_page()
                opened.goto(address, wait_until="commit")
                expect(opened.locator("#lease")).to_contain_text("annsmith")
                expect(opened).to_have_url(f"{server.url}#/leases/clinic/a")
