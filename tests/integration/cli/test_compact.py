"""``leaderlease quorum compact`` with real nodes, of which one does not finish."""

import json
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.cli import quorum as commands
from leaderlease.wire.session.members import Members
from support.commands import Cli
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import refused
from support.stored import until_stored
from support.waiting import until

LEASE = "jobs/job"


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Quorum]:
    """Three nodes that have one vacant lease."""
    with Quorum(tmp_path) as found:
        with blocking.connect(found.endpoints[:1]) as client:
            with client.acquire(LEASE, "alice", duration=LONG_LEASE) as lease:
                until_stored(found.nodes, LEASE, lease.term)
            until("all answer", lambda: all(node.is_reachable for node in client.quorum.members().nodes))
        yield found


def _at_first_progress(monkeypatch: pytest.MonkeyPatch, fault: Callable[[], None]) -> None:
    faults = [fault]

    def on_progress(found: Members) -> None:
        if faults:
            faults.pop()()

    monkeypatch.setattr(commands, "_progress", lambda: on_progress)


def test_command_fails_and_names_a_member_that_dies(cli: Cli, nodes: Quorum, monkeypatch: pytest.MonkeyPatch) -> None:
    _at_first_progress(monkeypatch, lambda: nodes.nodes[2].kill())
    ran = cli("quorum", "compact", "--endpoints", nodes.endpoints[0])
    refused(ran, 75, "node-2")
    assert ran.out == ""


@pytest.mark.slow
def test_json_is_printed_although_a_member_hangs(cli: Cli, nodes: Quorum, monkeypatch: pytest.MonkeyPatch) -> None:
    process = nodes.nodes[2].process
    assert process is not None
    _at_first_progress(monkeypatch, lambda: process.send_signal(signal.SIGSTOP))
    ran = cli("quorum", "compact", "--endpoints", nodes.endpoints[0], "-o", "json")
    nodes.nodes[2].kill()
    found = json.loads(ran.out)
    assert (ran.code, found["epoch"], found["unfinished"]) == (75, 2, ["node-2"])


def test_member_that_is_down_from_the_start_causes_only_a_warning(cli: Cli, nodes: Quorum) -> None:
    nodes.nodes[2].kill()
    at_one = ("--endpoints", nodes.endpoints[0])
    until("it is missed", lambda: "unreachable" in cli("quorum", "members", *at_one).out)
    for options in (("--dry-run",), ()):
        ran = cli("quorum", "compact", *at_one, *options)
        assert (ran.code, "warning: node-2" in ran.err) == (0, True)
