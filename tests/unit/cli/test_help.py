"""``leaderlease help`` shows the manual from the installed package."""

import re
from pathlib import Path

import pytest

from leaderlease.cli import COMMANDS, manual
from support.refusals import refused

ROOT = Path(__file__).parents[3]


def test_help_lists_every_page(cli) -> None:
    """Runbooks are not listed individually, because they have their own index page."""
    ran = cli("help")
    assert ran.code == 0
    listed = re.findall(r"^  (\S+)  +\S", ran.out, re.MULTILINE)
    assert sorted(listed) == sorted([*(page.stem for page in (ROOT / "docs").glob("*.md")), "runbooks"])


@pytest.mark.parametrize("topic", ["MemberDown", "LeaderLeaseMemberDown", "runbooks/MemberDown.md", "memberdown"])
def test_help_finds_runbook_by_alert_name(cli, topic: str) -> None:
    ran = cli("help", topic)
    assert (ran.code, ran.out.splitlines()[0]) == (0, "# LeaderLeaseMemberDown")


def test_relative_links_are_rewritten_as_help_commands(cli) -> None:
    """Users of the installed package cannot follow links to files in the repository."""
    for page in manual.pages():
        assert not re.search(r"\]\((?!https?:)", cli("help", page).out), page
    assert "(`leaderlease help disks`)" in cli("help", "MemberDown").out


@pytest.mark.parametrize("topic", manual.SECTIONS)
def test_topic_that_is_a_section_shows_only_that_section_and_names_its_page(cli, topic: str) -> None:
    page, heading = manual.SECTIONS[topic]
    title, *body, last = cli("help", topic).out.splitlines()
    assert (title, last) == (f"# {heading}", f"This is a part of `leaderlease help {page}`.")
    assert any(body)
    assert [line for line in body if line.startswith("## ")] == []


def test_link_whose_text_is_a_topic_is_an_alert_only_if_it_leads_to_one(tmp_path: Path) -> None:
    page, docs = tmp_path / "page.md", manual.pages()["cli"].parent
    page.write_text(f"[sidecar]({docs}/sidecar.md), [runbooks]({docs}/runbooks/README.md)\n")
    assert manual.text_of(page) == "sidecar (`leaderlease help sidecar`), runbooks (`leaderlease help runbooks`)\n"
    page.write_text(f"[NoLeader]({docs}/runbooks/NoLeader.md)\n")
    assert manual.text_of(page) == "NoLeader\n\nEach alert that is named here has a page: `leaderlease help NoLeader`\n"


def test_runbook_page_includes_initial_troubleshooting_commands(cli) -> None:
    """The reader should not have to open a second page to start troubleshooting."""
    shown = cli("help", "LeaderLeaseQuorumLost").out
    assert "\n## First commands\n" in shown
    assert "kubectl leaderlease status " in shown
    assert "leaderlease help CertificateExpiresSoon" in shown


def test_help_falls_back_to_command_usage_if_there_is_no_page(cli) -> None:
    assert cli("help", "transfer").out == cli("transfer", "--help").out


def test_help_rejects_unknown_topic(cli) -> None:
    refused(cli("help", "sidcar"), 2, ("'sidcar'", "sidecar"))


def test_every_help_topic_referenced_in_source_exists() -> None:
    package = ROOT / "operator" / "leaderlease"
    texts = {path: path.read_text() for path in package.rglob("*.py")}
    named = {
        (path.name, topic) for path, text in texts.items() for topic in re.findall(r"`leaderlease help ([^`]+)`", text)
    }
    assert [one for one in sorted(named) if manual.find(one[1]) is None and one[1] not in COMMANDS] == []
