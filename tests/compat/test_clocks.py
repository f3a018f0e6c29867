"""Callers and nodes of the latest release beside a node with a wrong clock (J4)."""

from pathlib import Path

import pytest

from compat.mixed import LATEST, mixed_quorum
from compat.shell import Shell
from support.breaking import WallClock
from support.processes import wait_connected
from support.releases import CURRENT, unpack
from support.waiting import until

RUN = ("run", "--lease", "shop/backup", "--once-per", "10s", "--", "echo", "ran")


def test_j4_caller_of_the_latest_release_leaves_a_late_node_and_status_warns(tmp_path: Path) -> None:
    clock, quorum = WallClock(tmp_path / "clock"), mixed_quorum(tmp_path)
    late = quorum.nodes[0]
    late.environment = clock.environment
    with quorum, Shell(tmp_path, quorum.endpoints) as shell:
        wait_connected(quorum.nodes)
        clock.set("-10m")
        ran = shell.run(*RUN, code=unpack(LATEST))
        assert (ran.code, ran.out) == (0, "ran\n"), ran.err
        warning = f"the clock of {late.name} is more than 60 s behind the majority's"
        until("the node logs it", lambda: warning in late.log.read_text())
        assert [warning in one for one in shell.json("status")["quorum"]["warnings"]].count(True) == 1
        clock.set("+0")
        until("the warning ends", lambda: warning not in shell.run("status").out)


@pytest.mark.slow
@pytest.mark.parametrize("at", [0, 1])
def test_j4_job_runs_beside_nodes_of_the_latest_release(tmp_path: Path, at: int) -> None:
    earlier = unpack(LATEST)
    with mixed_quorum(tmp_path, (CURRENT, earlier, earlier)) as quorum:
        wait_connected(quorum.nodes)
        with Shell(tmp_path, [quorum.nodes[at].endpoint]) as shell:
            ran = shell.run(*RUN)
        assert (ran.code, ran.out) == (0, "ran\n"), ran.err
