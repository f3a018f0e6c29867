"""``status`` output for a node that is waiting to start, and the recovery eras that ``node inspect`` shows."""

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from leaderlease.node.lifecycle import files
from leaderlease.node.lifecycle.facts import ClusterHistory
from leaderlease.node.storage.backups import BEFORE_ERA, set_aside
from support.commands import Cli
from support.processes import Quorum
from support.refusals import names, refused
from support.waiting import until

ERA_2 = ("--era", "2", "--longest-grant", "0")


@pytest.fixture(scope="module")
def _stopped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with Quorum(tmp_path_factory.mktemp("era"), 1, options=ERA_2) as quorum:
        quorum.stop()
        yield quorum.nodes[0].data


@pytest.fixture
def data(_stopped: Path, tmp_path: Path) -> Path:
    """The data directory of a stopped node whose current recovery era is 2 and whose highest known era is 5."""
    copy = Path(shutil.copytree(_stopped, tmp_path / "data"))
    (origin,) = json.loads((copy / files.MARKS).read_text())
    files.write_history(copy, origin, ClusterHistory(mark=5))
    return copy


def era_and_mark(cli: Cli, data: Path) -> tuple[int | None, int | None]:
    found = json.loads(cli("node", "inspect", data, "-o", "json").out)
    return found["era"], found["mark"]


def test_inspect_shows_the_current_and_highest_known_recovery_counters(cli: Cli, data: Path) -> None:
    assert era_and_mark(cli, data) == (2, 5)


def test_inspect_reads_the_recovery_counter_from_the_database_if_the_counter_file_is_missing(
    cli: Cli, data: Path
) -> None:
    (data / files.MARKS).unlink()
    assert era_and_mark(cli, data) == (2, 2)
    set_aside(data, f"{BEFORE_ERA}3")
    assert files.highest_mark(data) == 2


def test_inspect_shows_the_highest_recovery_counter_even_if_the_database_is_unreadable(cli: Cli, data: Path) -> None:
    (database,) = data.glob("*.db")
    database.write_bytes(b"not a database" * 1_000)
    ran = cli("node", "inspect", data)
    refused(ran, 74)
    assert ["mark", "5"] in [line.split() for line in ran.out.splitlines()]


def test_inspect_fails_if_the_recovery_counter_file_is_corrupt(cli: Cli, data: Path) -> None:
    (data / files.MARKS).write_text("{")
    refused(cli("node", "inspect", data), 74, files.MARKS)
    assert era_and_mark(cli, data) == (2, None)


@pytest.mark.slow
def test_status_shows_why_node_is_waiting_to_start(cli: Cli, tmp_path: Path) -> None:
    with closing(Quorum(tmp_path, 1, options=("--era", "1", "--longest-grant", "1h"))) as quorum:
        quorum.launch_all()
        status = ("status", "--endpoints", quorum.endpoints[0])
        ran = until("the node answers", lambda: (ran := cli(*status)).out and ran)
        assert ran
        refused(ran, 69, "era 1 begins after 1h")
        assert ran.out.splitlines()[1].split()[:3] == ["node-0", quorum.endpoints[0], "waiting"]
        found = json.loads(cli(*status, "-o", "json").out)
        (node,) = found["nodes"]
        assert (node["state"], node["is_reachable"], found["quorum"]["is_available"]) == ("waiting", False, False)
        names(node["reason"], "era 1 begins")
