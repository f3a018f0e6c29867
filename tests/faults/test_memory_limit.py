"""A real node in a control group with a memory limit refuses clients instead of being killed."""

import os
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease.base.net import tls
from leaderlease.base.open_files import raise_limit
from leaderlease.cli.bench.raw_load import RawSession
from leaderlease.cli.bench.sessions import CA_FILE, tls_options
from leaderlease.node.connections.cgroup import Cgroup, find_cgroups
from leaderlease.node.connections.memory import SESSIONS_MIN
from support.prerequisites import require
from support.processes import Node, Quorum
from support.waiting import until_async

pytestmark = pytest.mark.slow

LIMIT_MIB = 32
"""Counts only what the node allocates after it has entered the group."""
SESSIONS_MAX = 4_000


def _can_limit_children(group: Cgroup) -> bool:
    """In version 2 a group must pass the memory controller on, and one that has processes cannot."""
    passed_on = group.folder / "cgroup.subtree_control"
    return os.access(group.folder, os.W_OK) and (not passed_on.exists() or "memory" in passed_on.read_text().split())


@pytest.fixture
def cgroup() -> Iterator[Cgroup]:
    """Yield a new group with a limit, as close to the group of this process as possible."""
    parent = next(filter(_can_limit_children, find_cgroups()), None)
    require(parent, "this process cannot create a control group with a memory limit")
    made = Cgroup(parent.folder / f"leaderlease-test-{os.getpid()}", parent.files)
    made.folder.mkdir()
    try:
        (made.folder / made.files.limit).write_text(str(LIMIT_MIB << 20))
        yield made
    finally:
        made.folder.rmdir()


@pytest.fixture
def quorum(cgroup: Cgroup, tmp_path: Path) -> Iterator[Quorum]:
    """Yield a quorum whose only node is in the group, which is full of page cache."""
    with Quorum(tmp_path, size=1, options=tls_options(tmp_path)) as made:
        procs = cgroup.folder / "cgroup.procs"
        assert made.nodes[0].process is not None
        procs.write_text(str(made.nodes[0].process.pid))
        # /tmp may be in memory, where a file is not a cache.
        cached = Path(f"/var/tmp/leaderlease-test-{os.getpid()}")
        try:
            fill = f"echo $$ > {procs} && dd if=/dev/zero of={cached} bs=1M count={LIMIT_MIB} oflag=dsync status=none"
            subprocess.run(["sh", "-c", fill], check=True)
            yield made
        finally:
            cached.unlink(missing_ok=True)


def _metric(node: Node, series: str) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/metrics", timeout=30) as answer:
        return float(answer.read().decode().partition(f"\nleaderlease_{series} ")[2].split()[0])


async def _fill(node: Node, context: ssl.SSLContext, sessions: list[RawSession]) -> None:
    """Open sessions until the node refuses one."""
    with pytest.raises(ConnectionError, match=f"of {LIMIT_MIB} MiB"):  # noqa: PT012
        while len(sessions) < SESSIONS_MAX:
            sessions.append(await RawSession.connect(node.endpoint, context))
            if len(sessions) % 50 == 0:
                for session in sessions:
                    session.keep_alive()


async def test_full_node_refuses_clients_until_others_have_left(quorum: Quorum) -> None:
    raise_limit(2 * SESSIONS_MAX)
    full = quorum.nodes[0]
    ca = quorum.folder / CA_FILE
    plain = tls.client_context(None, None, ca)
    certified = tls.client_context(quorum.folder / "tls.crt", quorum.folder / "tls.key", ca)
    sessions: list[RawSession] = []
    try:
        await _fill(full, plain, sessions)
        fitting = len(sessions)
        assert fitting > 2 * SESSIONS_MIN, "the page cache does not count"
        assert _metric(full, 'sessions_refused_total{reason="memory"}') == 1
        await until_async(lambda: f"of {LIMIT_MIB} MiB" in full.log.read_text())
        async with leaderlease.connect([full.endpoint], tls=certified, wait=30) as operator:
            assert await operator.get("shop/unknown") is None
        while sessions:
            sessions.pop().close()
        await until_async(lambda: _metric(full, "sessions") == 0)
        await _fill(full, plain, sessions)
        assert len(sessions) > fitting * 3 // 4
        assert full.is_running
    finally:
        for session in sessions:
            session.close()
        await until_async(lambda: all(session._transport is None for session in sessions))
