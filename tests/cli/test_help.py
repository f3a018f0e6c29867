"""``leaderlease help`` shows the pages of the manual to people who have the package only."""

import re
from pathlib import Path

import pytest

from leaderlease.cli import COMMANDS, manual
from support.refusals import refused

ROOT = Path(__file__).parents[2]


def test_help_lists_every_page(cli) -> None:
    """Each page has a line with its title; runbooks have an index of their own."""
    ran = cli("help")
    assert ran.code == 0
    listed = re.findall(r"^  (\S+)  +\S", ran.out, re.MULTILINE)
    assert sorted(listed) == sorted([*(page.stem for page in (ROOT / "docs").glob("*.md")), "runbooks"])


@pytest.mark.parametrize("topic", ["MemberDown", "LeaderLeaseMemberDown", "runbooks/MemberDown.md", "memberdown"])
def test_help_finds_the_page_of_an_alert(cli, topic: str) -> None:
    """Whoever is woken types what the alert says."""
    ran = cli("help", topic)
    assert (ran.code, ran.out.splitlines()[0]) == (0, "# LeaderLeaseMemberDown")


def test_links_name_topics(cli) -> None:
    """Files are not at hand where only the package is."""
    for page in manual.pages():
        assert not re.search(r"\]\((?!https?:)", cli("help", page).out), page
    assert "(`leaderlease help disks`)" in cli("help", "MemberDown").out


def test_a_runbook_brings_the_commands_that_it_begins_with(cli) -> None:
    """Nobody has to open a second page to find the first commands, nor to learn how a page is opened."""
    shown = cli("help", "LeaderLeaseQuorumLost").out
    assert "\n## First commands\n" in shown
    assert "-- leaderlease status " in shown
    assert "leaderlease help CertificateExpiresSoon" in shown


def test_help_of_a_command_without_a_page_is_its_own(cli) -> None:
    """``help COMMAND`` works, as in other programs."""
    assert cli("help", "transfer").out == cli("transfer", "--help").out


def test_help_refuses_an_unknown_topic(cli) -> None:
    """It suggests the nearest page."""
    refused(cli("help", "sidcar"), 2, ("'sidcar'", "sidecar"))


def test_every_page_that_the_program_names_exists() -> None:
    """Errors, conditions and ``--help`` point to pages that ``leaderlease help`` has."""
    package = ROOT / "operator" / "leaderlease"
    texts = {path: path.read_text() for path in package.rglob("*.py")}
    named = {
        (path.name, topic) for path, text in texts.items() for topic in re.findall(r"`leaderlease help ([^`]+)`", text)
    }
    assert [one for one in sorted(named) if manual.find(one[1]) is None and one[1] not in COMMANDS] == []
