"""Runs the manual's commands that do not need Kubernetes, exactly as written, against real nodes."""

import json
import os
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from leaderlease import blocking
from support.commands import Candidate
from support.documented import printed, type_in
from support.manual import DOCS, block
from support.prerequisites import require
from support.processes import Quorum
from support.program import Program, free_ports
from support.waiting import until

LEADERLEASE = (sys.executable, "-m", "leaderlease")


@pytest.fixture
def quorum(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Quorum]:
    """Three nodes in the directory ``d``. Commands find them through LEADERLEASE_ENDPOINTS."""
    with Quorum(tmp_path / "d", options=("--join",)) as found:
        monkeypatch.setenv("LEADERLEASE_ENDPOINTS", ",".join(found.endpoints))
        yield found


def output(command: str, folder: Path = DOCS) -> list[str]:
    """Run a command line, whose last command must succeed, and return the lines that it printed."""
    return type_in(f"{{ set +ex; }} 2> /dev/null\n{command}", folder).splitlines()[1:]


def assert_shown(page: str, lines: list[str]) -> None:
    """Check that a page shows these lines."""
    assert lines
    assert set(lines) <= set((DOCS / page).read_text().splitlines())


def test_lease_commands_print_documented_output(quorum: Quorum) -> None:
    endpoints = ",".join(quorum.endpoints)
    with blocking.connect(endpoints) as client, Candidate(endpoints, "shop/carts", "alice") as alice:
        client.acquire("shop/billing", "alice", duration="1m")
        alice.wait()
        with Candidate(endpoints, "shop/carts", "bob"):
            until("bob waits", lambda: "bob" in output(printed("cli.md", "leaderlease get"))[-1])
            until("all nodes are connected", lambda: "3 of 3" in output(printed("cli.md", "leaderlease status"))[-1])
            for words in ("verify", "leaderlease status", "declare", "transfer"):
                assert_shown("cli.md", output(printed("cli.md", words)))


def test_documented_commands_replace_add_and_remove_members(quorum: Quorum) -> None:
    def wait_for_learner() -> None:
        command = printed("hosts.md", "quorum members")
        until("a learner has the data", lambda: any("copied 100 %" in line for line in output(command)))

    def members_after(change: str) -> int:
        return sum(line.split()[1:2] == ["member"] for line in output(printed("hosts.md", change)))

    lost = quorum.nodes[2]
    lost.kill()
    shutil.rmtree(lost.data)
    quorum.launch(lost)
    wait_for_learner()
    assert members_after("quorum replace") == 3
    quorum.launch(quorum.add(), "--join")
    wait_for_learner()
    checked = output(printed("hosts.md", "quorum add") + " --dry-run")
    assert [line.partition(" ")[0] for line in checked[:2]] == ["ok:"] * 2
    assert members_after("quorum add") == 4
    assert members_after("quorum remove") == 3


@pytest.mark.slow
def test_documented_compact_command_removes_vacant_leases(quorum: Quorum) -> None:
    with blocking.connect(quorum.endpoints) as client:
        client.acquire("shop/once", "alice", duration="never").release()
    assert re.match(r"vacant leases: 1 before, 0 now; ", output(printed("cli.md", "quorum compact"))[-1])


def test_documented_backup_keeps_the_previous_one_without_a_majority(
    quorum: Quorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = printed("cli.md", "declarations -o yaml")
    assert backup in "\n".join(output("leaderlease declarations --help"))
    output(f"leaderlease declare shop/x && {backup}", tmp_path)
    before = (tmp_path / "declarations.yaml").read_text()
    assert "shop/x" in before
    for node in quorum.nodes[1:]:
        node.kill()
    monkeypatch.setenv("LEADERLEASE_TIMEOUT", "1s")
    assert output(f"{backup} || echo failed", tmp_path)[-1] == "failed"
    assert (tmp_path / "declarations.yaml").read_text() == before


def test_documented_run_example_passes_arguments_to_command(quorum: Quorum, tmp_path: Path) -> None:
    (tmp_path / "billing").symlink_to("/bin/echo")
    assert "--port 8080" in output(printed("run.md", "./billing"), tmp_path)


def test_permanent_lock_of_a_killed_wrapper_stays_held_until_the_documented_revocation(
    quorum: Quorum, tmp_path: Path
) -> None:
    page, migrate = "permanent-locks.md", tmp_path / "migrate"
    migrate.write_text("#!/bin/sh\ntest $LEASE_TERM != 1 || exec kill -KILL $WRAPPER\necho until $LEASE_DEADLINE\n")
    migrate.chmod(0o755)
    run = printed(page, "./migrate")
    output(printed(page, "declare"))
    output(f"sh -c 'export WRAPPER=$$; exec {run}' || test $? = 137", tmp_path)
    until("the session has ended", lambda: "held,NoSession" in " ".join(output(printed(page, "leaderlease get"))))
    output(printed(page, "--revoke"))
    assert "until never" in output(run, tmp_path)


@pytest.mark.slow
def test_sidecar_response_has_documented_fields(quorum: Quorum, tmp_path: Path) -> None:
    """The test runs the documented command with only the port changed."""
    require(shutil.which("curl"), "no curl")
    (port,) = free_ports(1)
    sidecar = Program("sidecar", tmp_path / "log")
    environment = {**os.environ, "LEADERLEASE_LISTEN": f"127.0.0.1:{port}"}
    with ExitStack() as stack:
        stack.callback(sidecar.kill)
        sidecar.launch([*LEADERLEASE, "sidecar", "--lease", "shop/billing"], environment)
        ask = printed("sidecar.md", "localhost:4040").replace("4040", str(port))
        (answer,) = until("it leads", lambda: [line for line in output(f"{ask}; true") if '"is_leader":true' in line])
    assert json.loads(answer).keys() == json.loads(block("sidecar.md", "json", "is_leader")).keys()
