"""Helpers for tests of mixed-version quorums."""

import json
from pathlib import Path
from typing import Any

from compat.quorums import get
from compat.shell import Shell
from leaderlease.local.quorum import LocalNode, LocalQuorum
from support.releases import RELEASES, V0_1_0, V0_1_1, V0_10_0, Code, Release
from support.waiting import until

CLIENTS = Path(__file__).with_name("clients")
PROGRAMS = {
    V0_1_0: CLIENTS / "since_0_1_0.py",
    V0_1_1: CLIENTS / "since_0_1_1.py",
    V0_10_0: CLIENTS / "since_0_10_0.py",
}
"""Maps each release to a client program that requires at least that version of both the SDK and the node."""


def programs_for(release: Release) -> list[Path]:
    """Return the client programs that are compatible with the given released version."""
    return [program for since, program in PROGRAMS.items() if RELEASES.index(since) <= RELEASES.index(release)]


def run_client(shell: Shell, program: Path, *, sdk: Code, at: LocalNode) -> dict[str, Any]:
    """Run a program against one node, check that it used the requested SDK, and return its JSON output."""
    ran = shell.python(program, at.endpoint, code=sdk)
    assert ran.code == 0, ran.err
    printed = json.loads(ran.out)
    assert Path(printed["sdk"]).parent == sdk.package, printed["sdk"]
    return printed


def versions(quorum: LocalQuorum) -> list[str]:
    """Return the version that each running node reports."""
    return [get(node, "/v1/quorum")["version"] for node in quorum.nodes if node.is_running]


def until_connected(quorum: LocalQuorum) -> None:
    """Wait until each of the three members is connected to the other two. Readiness requires only one peer."""
    members = quorum.nodes[:3]
    until("all members are connected", lambda: all(get(node, "/v1/quorum")["members_healthy"] == 3 for node in members))
