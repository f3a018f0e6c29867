"""``leaderlease demo``, run end to end."""

import re
import signal
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest
from click.testing import CliRunner

import leaderlease
from leaderlease.cli.demo import command as demo_command
from leaderlease.local.quorum import LocalQuorum  # noqa: TID251
from support import messages as said
from support.durations import SHORT_LEASE
from support.waiting import PATIENCE_S, until

Start = Callable[..., Any]


def test_demo_prints_every_step_in_plain_text_when_its_output_is_piped(command: Start) -> None:
    # A busy machine can pause the demo for longer than its default lease of 1 s allows.
    demo = command("demo", "--duration", SHORT_LEASE)
    assert demo.process.wait(PATIENCE_S) == 0, demo.output
    assert "\x1b" not in demo.output
    rows = re.findall(r"^ +[\d.]+ +(acquired|transferred|resync) +(\d+) +(\w+)", demo.output, re.MULTILINE)
    assert sorted(row[2] for row in rows) == ["alice", "bob", "charlie"]
    assert "SIGKILL to node-" in demo.output
    assert f"{rows[1][2]} {said.STILL_LEADS}" in demo.output
    terms = [int(row[1]) for row in rows]
    assert terms == sorted(set(terms))
    for (kind, _, _), (before, term) in zip(rows, pairwise([0, *terms]), strict=True):
        assert kind != "resync" or term > before + 1, demo.output
    assert f"term {terms[1]} is current, term {terms[0]} is refused" in demo.output
    assert "leaderlease dev" in demo.output
    demo.leaves_nothing()


@pytest.mark.slow
def test_demo_succeeds_when_the_first_term_is_greater_than_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Competing candidates can consume a term without any of them being granted the lease."""

    class UsedQuorum(LocalQuorum):
        async def until_ready(self, timeout_s: float) -> None:
            await super().until_ready(timeout_s)
            async with leaderlease.connect(self.endpoints[-1]) as client:
                lease = await client.acquire(demo_command.LEASE, "earlier", duration=SHORT_LEASE)
                await lease.release()

    monkeypatch.setattr(demo_command, "LocalQuorum", UsedQuorum)
    result = CliRunner().invoke(demo_command.demo, ["--duration", SHORT_LEASE], catch_exceptions=False)
    assert result.exit_code == 0
    assert "leads, term 1" not in result.output
    assert said.STILL_LEADS in result.output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stage", "number", "code"),
    [
        (said.DEMO_QUORUM, signal.SIGINT, 130),
        (said.DEMO_LEADER, signal.SIGTERM, 143),
        ("SIGKILL to node-", signal.SIGINT, 130),
    ],
)
def test_interrupted_demo_leaves_no_processes_or_files(command: Start, stage: str, number: int, code: int) -> None:
    demo = command("demo")
    demo.said(stage)
    assert demo.end(number) == code
    assert "Traceback" not in demo.output
    demo.leaves_nothing()


@pytest.mark.slow
def test_killed_demo_leaves_no_process(command: Start) -> None:
    demo = command("demo")
    demo.said(said.DEMO_LEADER)
    demo.end(signal.SIGKILL)
    until("its processes are gone", lambda: not demo.processes())


@pytest.mark.slow
def test_demo_rejects_duration_that_is_too_short(command: Start) -> None:
    demo = command("demo", "--duration", "50ms")
    assert demo.process.wait(PATIENCE_S) == 2
    assert "--duration" in demo.output
    assert "50" in demo.output
