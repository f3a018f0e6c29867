"""The page in Chromium, and the commands, when they are opened after the trouble has begun.

The nodes have different addresses and TLS, and the reader has a pod's token.
"""

import json
import re
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import trustme
from playwright.sync_api import Page, expect

from leaderlease import blocking
from support.browser import NARROW, assert_accessible, assert_fits, row_of
from support.certificates import issue_files
from support.commands import Ran
from support.processes import Place, Process, Quorum, type_in
from support.ui import Ui
from support.waiting import PATIENCE_S, until
from unit.node.engine.requests.test_auth import ISSUER, KEY, jwks, token

NAME = "shop/billing"
HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
AGE = re.compile(r"\d+ s ago")
SOON_IDLE = (
    *(sys.executable, "-c"),
    "from leaderlease import cli; from leaderlease.cli.ui import monitor; monitor.IDLE_S = 1; exit(cli.main())",
)
"""The command, except that it closes its sessions soon after the last tab."""


@dataclass
class Site:
    """A running quorum, with the flags of a reader and of an administrator."""

    quorum: Quorum
    tls: tuple[Path, Path, Path]
    reader: tuple[str, ...]
    holders: list[Process]

    @property
    def admin(self) -> str:
        return "--tls-cert {} --tls-key {} --tls-ca {}".format(*self.tls)

    def connect(self) -> blocking.Client:
        return blocking.connect(self.quorum.endpoints, tls=self.tls, timeout=PATIENCE_S)

    def ui(self, **options: object) -> Ui:
        return Ui(self.quorum.folder, self.quorum.endpoints, *self.reader, **options)

    def read(self, command: str) -> Ran:
        return type_in(f"leaderlease {command} {' '.join(self.reader)}", self.quorum.nodes)

    def lead(self, identity: str) -> Process:
        """Start a program that leads through the last node, and wait until it works."""
        holder = Process(Place(), self.quorum.folder / f"{identity}.log")
        self.holders.append(holder)
        options = f"--lease {NAME} --identity {identity} --endpoints {self.quorum.endpoints_from(2)} {self.admin}"
        holder.launch([sys.executable, "-m", "leaderlease", "run", *options.split(), "--", "sleep", "600"])
        with self.connect() as client:
            until(f"{identity} leads", lambda: (one := client.get(NAME)) and one.holder and one.holder.name == identity)
        return holder

    def lose_majority(self) -> None:
        """Kill two nodes, and wait until the lease has run out at the third."""
        for node in self.quorum.nodes[:2]:
            node.kill()
        with self.connect() as client:
            until("the lease has run out", lambda: client.list(NAME)[0].holder is None)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    tls = issue_files(trustme.CA(), tmp_path, *HOSTS)
    (tmp_path / "token").write_text(token(now_s=time.time()))
    options = ("--tls-cert", str(tls[0]), "--tls-key", str(tls[1]), "--tls-ca", str(tls[2]), "--auth", "tokens")
    with Quorum(tmp_path / "quorum", places=[Place(host) for host in HOSTS], options=options) as quorum:
        made = Site(quorum, tls, ("--tls-ca", str(tls[2]), "--token-file", str(tmp_path / "token")), [])
        with made.connect() as client:
            client.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
            client.declare(NAME, duration="5s")
        try:
            yield made
        finally:
            for holder in made.holders:
                holder.kill()


def test_page_that_is_opened_again_in_an_outage_names_the_later_leader(page: Page, site: Site) -> None:
    alice = site.lead("alice")
    with site.ui(program=SOON_IDLE) as ui:
        page.goto(f"{ui.url}#/leases/{NAME}")
        expect(page.locator(".message")).to_contain_text("alice leads")
        page.goto("about:blank")
        alice.stop()
        first = site.quorum.nodes[0]
        until("the page has closed its sessions", lambda: first.get("/v1/quorum")[1]["sessions"] == 0)
        site.lead("bob")
        site.lose_majority()

        page.goto(ui.url)
        expect(page.locator("#pulse")).to_have_text("No majority")
        expect(row_of(page, NAME).locator(".holder")).to_have_text("bob")
        expect(row_of(page, NAME).locator(".age")).to_have_text(AGE)

        site.quorum.nodes[2].pause()  # The pane then gets no new answer for a while.
        row_of(page, NAME).click()
        with page.expect_response("**/api/why?*"):
            pass
        assert "alice" not in page.locator("#lease").inner_text()
        expect(page.locator("#lease")).to_contain_text(re.compile(r"last known holder is bob, term 2, as of \d"))


@pytest.mark.slow
def test_open_page_keeps_a_holder_that_gives_up_at_frozen_nodes_until_they_return(page: Page, site: Site) -> None:
    alice = site.lead("alice")
    with site.ui() as ui:
        page.goto(f"{ui.url}#/leases/{NAME}")
        expect(row_of(page, NAME)).to_contain_text("Heldalice")
        for node in site.quorum.nodes[:2]:
            node.pause()
        alice.stop()
        expect(page.locator(".message")).to_contain_text("last known holder is alice")
        expect(row_of(page, NAME)).to_contain_text("Unknownalice")
        for node in site.quorum.nodes[:2]:
            node.go_on()
        expect(row_of(page, NAME)).to_contain_text("Vacant–")


def test_page_and_commands_that_start_in_an_outage_know_each_node_once_and_the_holder(page: Page, site: Site) -> None:
    site.lead("alice")
    site.lose_majority()
    last_known = re.compile(r"last known holder is alice, term 1, as of \d+s ago")
    with site.ui() as ui:
        page.goto(f"{ui.url}#/leases/{NAME}")
        expect(row_of(page, NAME).locator(".state")).to_have_text("Unknown")
        expect(row_of(page, NAME).locator(".holder")).to_have_text("alice")
        expect(row_of(page, NAME).locator(".age")).to_have_text(AGE)
        expect(page.locator(".reason")).to_have_text("NoMajority")
        expect(page.locator(".message")).to_contain_text(last_known)
        assert_accessible(page)
        page.set_viewport_size(NARROW)
        page.goto(f"{ui.url}#/leases")
        expect(row_of(page, NAME).locator(".age")).to_be_visible()
        assert_fits(page)

        page.goto(f"{ui.url}#/quorum")
        members = page.get_by_role("group", name="Members", exact=True)
        expect(members.get_by_role("rowheader")).to_have_text(["node-0", "node-1", "node-2"])
        expect(members.locator(".mono")).to_have_text(site.quorum.endpoints)
        expect(members.locator(".badge")).to_have_text(["Unreachable", "Unreachable", "Reachable"])

    nodes = json.loads(site.read("status -o json").out)["nodes"]
    assert [(one["name"], one["endpoint"]) for one in nodes] == [(one.name, one.endpoint) for one in site.quorum.nodes]
    assert re.search(rf"{NAME} +unknown +alice \(as of \d+s ago\) +1 ", site.read("get --prefix shop/").out)
    failed = site.read(f"get {NAME} --timeout 1s")
    assert (failed.code, failed.out) == (75, "")
    assert last_known.search(failed.err)


def test_permanent_lock_shows_whether_its_holder_has_a_session_and_the_steps_free_it(page: Page, site: Site) -> None:
    with site.connect() as client:
        client.declare(NAME, duration="never")
    alice = site.lead("alice")
    with site.ui() as ui:
        page.goto(f"{ui.url}#/leases/{NAME}")
        expect(row_of(page, NAME).locator(".good")).to_have_text("Held")
        expect(page.locator(".verdict.good")).to_contain_text("a node has its session")
        expect(row_of(page, NAME).locator(".permanent")).to_be_in_viewport(ratio=1)

        alice.kill()
        expect(row_of(page, NAME).locator(".warn")).to_have_text("Held, no session")
        expect(page.locator(".verdict.warn .reason")).to_have_text("Held, no session")
        since = re.compile(r"no node has had a session of alice for \d+s")
        expect(page.locator(".message")).to_contain_text(since)
        expect(page.locator(".advice")).to_contain_text("two processes work at once")
        expect(page.locator("#lease").get_by_role("button", name="Copy")).to_have_count(0)
        assert_accessible(page)
        revoke = page.locator(".advice code").first.inner_text()

        page.goto("about:blank")
        page.goto(ui.url)  # Without the pane, the list alone must know it.
        expect(row_of(page, NAME).locator(".warn")).to_have_text("Held, no session")

    for command in (f"get {NAME}", "get --prefix shop/"):
        ran = site.read(command)
        assert (ran.code, "held,NoSession" in ran.out, bool(since.search(ran.err))) == (0, True, True), ran
    answer = json.loads(site.read(f"why {NAME} -o json").out)
    assert (answer["reason"], answer["holder"]["name"], answer["is_connected"]) == ("Held", "alice", False)
    assert (answer["command"], "leads" in str(answer)) == ("", False)

    assert revoke.startswith(f"leaderlease release {NAME} --revoke --term 1 ")
    as_administrator = revoke.partition(" --tls-ca")[0] + f" {site.admin}"
    assert type_in(as_administrator).code == 0
    site.lead("bob")
