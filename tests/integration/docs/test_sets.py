"""Runs the commands and programs of the pages about keys and shards as printed, with only the port changed."""

import json
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from integration.docs.test_commands import LEADERLEASE, output, quorum  # noqa: F401
from leaderlease import blocking
from support.documented import printed, shown, type_in
from support.manual import block
from support.prerequisites import require
from support.program import Program, free_ports
from support.proxies import dead_proxy
from support.waiting import until

pytestmark = pytest.mark.usefixtures("quorum")


@contextmanager
def running(tmp_path, *command, **variables) -> Iterator[Program]:
    program = Program("example", tmp_path / "log")
    program.launch(command, os.environ | variables)
    try:
        yield program
    finally:
        program.kill()


def sidecar_answer(tmp_path, page, *options, having):
    """Start a sidecar, and return its first answer to the page's request that contains ``having``."""
    require(shutil.which("curl"), "no curl")
    (port,) = free_ports(1)
    ask = printed(page, "localhost:4040").replace("4040", str(port)) + " --silent; true"
    with running(tmp_path, *LEADERLEASE, "sidecar", *options, LEADERLEASE_LISTEN=f"127.0.0.1:{port}"):
        (answer,) = until("the sidecar answers", lambda: [line for line in output(ask) if having in line])
    return json.loads(answer)


def test_documented_key_is_locked_by_command_sdk_and_sidecar_in_turn(tmp_path, monkeypatch):
    for name, value in dead_proxy().items():
        monkeypatch.setenv(name, value)
    (tmp_path / "report").write_text('#!/bin/sh\necho "report of term $LEASE_TERM"\n')
    (tmp_path / "report").chmod(0o755)
    assert "report of term 1\n" in type_in(shown("locks.md", "declare"), tmp_path)
    with blocking.connect() as client:
        client.declare("shop/jobs", keys=True, duration="7s")
        with running(tmp_path, sys.executable, "-c", block("locks.md", "python", "report-42")) as program:
            assert (program.exit_code(), program.output) == (0, "locked under term 2\n")
        assert client.declared()["shop/jobs"].duration_ms == 7_000
    answer = sidecar_answer(tmp_path, "locks.md", "--locks", "shop/jobs", having='"id"')
    assert answer.keys() == json.loads(block("locks.md", "json")).keys()
    assert answer["term"] == 3
    assert "report-42" in output(printed("locks.md", "leaderlease get"))[-1]


@pytest.mark.slow
def test_documented_program_and_sidecar_own_shards(tmp_path):
    output("leaderlease declare shop/queues --shards 16")
    with running(tmp_path, sys.executable, "-c", block("shards.md", "python", "client.shards")) as program:
        until("it works on all", lambda: all(f"shard {shard} of 16" in program.output for shard in range(16)))
        assert "alice" in type_in(shown("shards.md", "leaderlease why"))
        answer = sidecar_answer(
            tmp_path, "shards.md", "--shards", "shop/queues", "--app-port=none", having="remaining_ms"
        )
    documented = json.loads(block("shards.md", "json"))
    assert answer.keys() == documented.keys()
    assert [answer[key][0].keys() for key in ("mine", "owners")] == [
        documented[key][0].keys() for key in ("mine", "owners")
    ]
