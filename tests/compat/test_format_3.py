"""Disk format 3: releases before 0.6.0 reject a disk that may still be in use, but open it after a clean shutdown.

``samples/format-3.tar.xz`` contains the ``plain`` and ``compacted`` disks of ``node-0`` from release 0.1.1. The first
version with format 3 crashed on them under a different boot ID, with a disk timeout of 7 s. Never regenerate this file.
"""

import contextlib
import subprocess
from pathlib import Path

import pytest

from compat.disks import stored, terms_of, unpack_disks
from compat.mixed import LATEST, mixed_quorum, restart_as
from compat.shell import Shell
from leaderlease import blocking
from leaderlease.errors import WrongDirectory
from leaderlease.node.storage.inspect import inspect
from support.disks import Owner
from support.releases import CURRENT, V0_1_0, V0_1_1, Release, extract, unpack
from support.waiting import PATIENCE_S

SAMPLES = Path(__file__).with_name("samples") / "format-3.tar.xz"
FORMATS = {"plain": 1, "compacted": 2}


def _files(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file()}


@pytest.mark.parametrize("moment", FORMATS)
def test_sample_disk_in_format_3_is_still_readable(tmp_path: Path, moment: str) -> None:
    extract(SAMPLES.read_bytes(), tmp_path)
    inspected = Shell(tmp_path).json("node", "inspect", tmp_path / moment)
    assert (inspected["format"], inspected["disk_timeout_s"], inspected["problems"]) == (3, 7, [])
    assert stored(V0_1_1)[moment]["registers"][0].items() <= terms_of(inspected).items()
    with contextlib.closing(Owner().open(tmp_path / moment)) as storage:
        assert storage.wait_s == 14.5


@pytest.mark.parametrize("moment", FORMATS)
def test_opening_a_disk_in_an_older_format_does_not_change_its_format(tmp_path: Path, moment: str) -> None:
    unpack_disks(V0_1_1, tmp_path)
    data, owner = tmp_path / moment / "node-0", Owner()
    before = inspect(data)
    with contextlib.closing(owner.open(data)) as storage:
        assert storage.wait_s == 10.5
        owner.settle(storage)
    after = inspect(data)
    assert (after.format, after.problems, after.configuration) == (FORMATS[moment], (), before.configuration)
    assert after.registers == before.registers


@pytest.mark.parametrize("release", [pytest.param(V0_1_0, marks=pytest.mark.slow), V0_1_1], ids=str)
def test_older_version_can_open_the_disk_only_after_a_clean_shutdown(tmp_path: Path, release: Release) -> None:
    code = unpack(release)
    with mixed_quorum(tmp_path, [CURRENT], settings_of=release) as quorum:
        [node] = quorum.nodes
        with blocking.connect(node.endpoint) as client, client.acquire("shop/a", "alice", timeout=PATIENCE_S) as lease:
            term = lease.term
        node.kill()
        before = _files(node.data)
        command = [*code.command, "node", "--config", str(node.log.with_suffix(".toml"))]
        if release == V0_1_1:
            command += ["--join", "--replace-damaged"]
        ran = subprocess.run(command, env=code.environment(), capture_output=True, text=True, timeout=PATIENCE_S)
        assert ran.returncode == WrongDirectory.exit_code, ran.stderr
        assert "written by a newer LeaderLease (format 3" in ran.stderr
        assert _files(node.data) == before

        quorum.launch(node)
        quorum.wait_ready()
        restart_as(quorum, node, code)
        shell = Shell(tmp_path, quorum.endpoints)
        ran = shell.run("run", "--lease", "shop/a", "--", "printenv", "LEASE_TERM", code=code)
        assert ran.code == 0, ran.err
        assert int(ran.out) > term


def test_latest_release_opens_the_disk_of_a_killed_node(tmp_path: Path) -> None:
    with mixed_quorum(tmp_path, [CURRENT]) as quorum, blocking.connect(quorum.endpoints) as client:
        term = client.acquire("shop/a", "alice", duration="never").term
        quorum.nodes[0].kill()
    with mixed_quorum(tmp_path, [unpack(LATEST)]) as quorum, blocking.connect(quorum.endpoints) as client:
        assert client.verify("shop/a", term)
