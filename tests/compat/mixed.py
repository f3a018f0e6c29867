"""Helpers for tests of mixed-version quorums."""

import json
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from compat.shell import Shell
from support.processes import Node, Quorum
from support.releases import CURRENT, RELEASES, V0_1_0, V0_1_1, Code, Release

CLUSTER = "638d2a80-0000-4000-8000-000000000001"
"""The cluster UUID on the disks recorded for release 0.1.1 and later."""
CLIENTS = Path(__file__).with_name("clients")
PROGRAMS = [
    CLIENTS / f"{name}.py"
    for name in ("async_leases", "blocking_leases", "resumed_lease", "keys_and_shards", "elector", "once_per")
]
"""Programs that run with the SDK and the nodes of the latest release, and with those of this version."""
LATEST = RELEASES[-1]
"""The release with which this version forms a quorum."""


def mixed_quorum(
    folder: Path,
    versions: Sequence[Code] = (CURRENT, CURRENT, CURRENT),
    *,
    ports: Sequence[int] = (),
    cluster: str = CLUSTER,
    settings_of: Release = V0_1_1,
    options: tuple[str, ...] = (),
) -> Quorum:
    """Return a quorum with one member for each of ``versions``, without starting it.

    Args:
        ports: The client port of each member. By default, free ports are chosen.
        settings_of: The release that the settings files must be compatible with.
    """
    quorum = Quorum(folder, len(versions), is_on_hosts=True, options=options, cluster=cluster)
    for node, code in zip(quorum.nodes, versions, strict=True):
        node.code = code
        if settings_of != V0_1_0:
            node.settings = {"bootstrap-timeout": "1m30s", "known-clusters": f"{node.data}.clusters"}
    for node, port in zip(quorum.nodes, ports, strict=False):
        node.listen_from(port)
    return quorum


def stop_cleanly(node: Node) -> None:
    """Stop a node, and check its exit code."""
    assert node.stop() == 0, node.tail()


def restart_as(quorum: Quorum, node: Node, code: Code = CURRENT) -> None:
    """Restart one node with another version, and wait until all nodes are ready."""
    stop_cleanly(node)
    node.code = code
    quorum.launch(node)
    quorum.wait_ready()


def run_client(shell: Shell, program: Path, *, sdk: Code, at: Node) -> dict[str, Any]:
    """Run a program against one node, check that it used the requested SDK, and return its JSON output."""
    ran = shell.python(program, at.endpoint, code=sdk)
    assert ran.code == 0, ran.err
    printed = json.loads(ran.out)
    assert Path(printed["sdk"]).parent == sdk.package, printed["sdk"]
    return printed


def versions(quorum: Quorum) -> list[str]:
    """Return the version that each running node reports."""
    return [node.get("/v1/quorum")[1]["version"] for node in quorum.nodes if node.is_running]


def level_of(code: Code) -> int:
    """Return the protocol level of a version."""
    command = [*code.python, "-c", "from leaderlease.wire.session import LEVEL; print(LEVEL)"]
    return int(subprocess.check_output(command, env=code.environment()))
