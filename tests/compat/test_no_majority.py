"""Nodes and clients report a lost majority in the same way as in the latest release."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import leaderlease
from compat.promises import PROMISES
from compat.shell import Shell
from leaderlease import blocking
from support.processes import Node, Quorum
from support.sidecars import ask
from support.waiting import until


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """The only running node of a three-node quorum. It has a record of the lease ``alone/kept``."""
    with Quorum(tmp_path_factory.mktemp("alone")) as quorum:
        last, *others = quorum.nodes
        with blocking.connect(last.endpoint) as client:
            client.acquire("alone/kept", "alice").release()
        for other in others:
            other.kill()
        until("it is not ready", lambda: ask(last.http_port, "GET", "/readyz").status != 200)
        yield last


@pytest.fixture
def shell(node: Node, tmp_path: Path) -> Iterator[Shell]:
    with Shell(tmp_path, [node.endpoint]) as made:
        yield made


def test_readyz_returns_503_without_majority(node: Node) -> None:
    assert ask(node.http_port, "GET", "/readyz").status == 503


def test_lease_read_returns_503_without_majority(node: Node) -> None:
    reply = ask(node.http_port, "GET", "/v1/leases/alone/kept")
    assert reply.status == 503
    PROMISES.check_shape("http.node 503", reply.json)


def test_sidecar_returns_503_and_reports_no_leader_without_majority(shell: Shell) -> None:
    sidecar = shell.sidecar("pod-0", "--namespace", "alone", "--lease", "kept")
    reply = sidecar.ask("GET", "/")
    PROMISES.check_reply("http.sidecar", "/", reply, 503)
    assert (reply.json["is_stale"], reply.json["name"], reply.json["leader"]) == (True, "", "")
    verified = sidecar.ask("GET", "/v1/leases/kept/verify?term=1")
    PROMISES.check_reply("http.sidecar", "verify", verified, 503)


@pytest.mark.parametrize("line", ["status", "get alone/kept", "verify alone/kept 1", "quorum remove node-1"])
def test_command_exits_with_75_without_majority(shell: Shell, line: str) -> None:
    ran = shell.run(*line.split())
    assert ran.code == 75, ran.err


async def test_sdk_raises_quorum_unavailable_without_majority(node: Node) -> None:
    async with leaderlease.connect(node.endpoint, timeout=10) as client:
        with pytest.raises(leaderlease.QuorumUnavailable):
            await client.get("alone/kept")
