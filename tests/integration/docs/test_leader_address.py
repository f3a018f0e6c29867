"""Runs the recipe for the leader's address in docs/recipes.md as printed, with only the ports and hosts changed."""

import os
import shlex
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from integration.docs.test_commands import output, quorum  # noqa: F401
from support.durations import LONG_LEASE, SHORT_LEASE
from support.manual import block
from support.prerequisites import require
from support.program import Program, free_ports
from support.sidecars import ask
from support.waiting import until

pytestmark = pytest.mark.usefixtures("quorum")
START, ASK_SIDECAR, ASK_QUORUM = block("recipes.md", "sh", "--identity").splitlines()
FIRST, SECOND = "10.0.0.5:8080", "[fd00::6]:8080"
"""These are only names. Nothing connects to them."""


class Replica(Program):
    """The page's sidecar, with ``address`` as its identity."""

    def __init__(self, stack: ExitStack, folder: Path, address: str) -> None:
        require(shutil.which("curl") and shutil.which("jq"), "no curl or no jq")
        (self.port,) = free_ports(1)
        super().__init__(address, folder / f"{self.port}.log")
        stack.callback(self.kill)
        command = shlex.split(START.removesuffix("&").replace(FIRST, address))
        command[command.index("--app-port") + 1] = str(self.port)  # This test has no application.
        self.launch([sys.executable, "-m", *command], os.environ | {"LEADERLEASE_LISTEN": f"127.0.0.1:{self.port}"})

    def until_it_shows(self, address: str) -> None:
        command = ASK_SIDECAR.replace("4040", str(self.port))
        until(f"{self.name} shows {address!r}", lambda: output(f"{command}; true") == [address])

    def is_leader(self) -> bool:
        return bool(ask(self.port, "GET", "/").json["is_leader"])


def test_standby_reads_the_address_of_the_leader_and_follows_a_failover(tmp_path: Path) -> None:
    output(f"leaderlease declare shop/billing --duration {SHORT_LEASE}")
    with ExitStack() as stack:
        first = Replica(stack, tmp_path, FIRST)
        first.until_it_shows(FIRST)
        standbys = [Replica(stack, tmp_path, address) for address in (SECOND, "billing-3.example.org:8080")]
        for standby in standbys:
            standby.until_it_shows(FIRST)
            assert not standby.is_leader()
        assert output(ASK_QUORUM) == [FIRST]

        output(f"leaderlease declare shop/billing --duration {LONG_LEASE}")
        first.kill()
        (leader,) = until("a standby leads", lambda: [one for one in standbys if one.is_leader()])
        for standby in standbys:
            standby.until_it_shows(leader.name)
        assert output(ASK_QUORUM) == [leader.name]


@pytest.mark.slow
def test_both_commands_print_an_empty_line_while_nobody_leads(tmp_path: Path) -> None:
    output("leaderlease run --lease shop/billing -- true && leaderlease declare shop/billing --mode Paused")
    with ExitStack() as stack:
        Replica(stack, tmp_path, FIRST).until_it_shows("")
        assert output(ASK_QUORUM) == [""]
