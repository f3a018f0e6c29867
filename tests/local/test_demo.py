"""``leaderlease demo`` as people run it."""

import re
import signal
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest
from click.testing import CliRunner

import leaderlease
from leaderlease.cli.demo import command as demo_command
from leaderlease.local.quorum import LocalQuorum
from support import messages as said
from support.waiting import until

Start = Callable[..., Any]
WAIT_S = 40.0


def test_piped_demo_tells_the_whole_story_in_plain_text(command: Start) -> None:
    """It ends by itself with 0, tells every step, prints no escape codes, and leaves nothing."""
    # Other tests run meanwhile, and may pause it for longer than a lease of 1 s allows. CI runs the default alone.
    demo = command("demo", "--duration", "3s")
    assert demo.process.wait(WAIT_S) == 0, demo.output
    assert "\x1b" not in demo.output
    rows = re.findall(r"^ +[\d.]+ +(acquired|transferred|resync) +(\d+) +(\w+)", demo.output, re.MULTILINE)
    assert sorted(row[2] for row in rows) == ["alice", "bob", "charlie"]
    assert "SIGKILL to node-" in demo.output
    assert f"{rows[1][2]} {said.STILL_LEADS}" in demo.output
    terms = [int(row[1]) for row in rows]
    assert terms == sorted(set(terms))
    for (kind, _, _), (before, term) in zip(rows, pairwise([0, *terms]), strict=True):
        assert kind != "resync" or term > before + 1, demo.output
    assert "leaderlease dev" in demo.output
    demo.leaves_nothing()


def test_demo_accepts_a_first_term_above_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Candidates that ask at the same moment can use up a term that none of them gets."""

    class UsedQuorum(LocalQuorum):
        async def until_ready(self, timeout_s: float) -> None:
            await super().until_ready(timeout_s)
            async with leaderlease.connect(self.endpoints[-1]) as client:
                lease = await client.acquire(demo_command.LEASE, "earlier", duration="3s")
                await lease.release()

    monkeypatch.setattr(demo_command, "LocalQuorum", UsedQuorum)
    result = CliRunner().invoke(demo_command.demo, ["--duration", "3s"], catch_exceptions=False)
    assert result.exit_code == 0
    assert "leads, term 1" not in result.output
    assert said.STILL_LEADS in result.output


@pytest.mark.parametrize(
    ("stage", "number", "code"),
    [
        (said.DEMO_QUORUM, signal.SIGINT, 130),
        (said.DEMO_LEADER, signal.SIGTERM, 143),
        ("SIGKILL to node-", signal.SIGINT, 130),
    ],
)
def test_interrupted_demo_leaves_nothing(command: Start, stage: str, number: int, code: int) -> None:
    """Ctrl-C and SIGTERM at any time end every process and remove every file."""
    demo = command("demo")
    demo.said(stage)
    assert demo.end(number) == code
    assert "Traceback" not in demo.output
    demo.leaves_nothing()


def test_killed_demo_leaves_no_process(command: Start) -> None:
    """Nodes and candidates do not outlive a demo that was killed."""
    demo = command("demo")
    demo.said(said.DEMO_LEADER)
    demo.end(signal.SIGKILL)
    until("its processes are gone", lambda: not demo.processes())


def test_duration_that_no_demo_can_show_is_refused(command: Start) -> None:
    """One sentence names the option, the value and what is allowed."""
    demo = command("demo", "--duration", "50ms")
    assert demo.process.wait(WAIT_S) == 2
    assert "--duration" in demo.output
    assert "50" in demo.output
