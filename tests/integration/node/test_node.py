"""Tests for a node's data directory checks, shutdown and client admission."""

import asyncio
from pathlib import Path

import pytest

from leaderlease.errors import InvariantViolated, WrongDirectory
from leaderlease.node.config import NodeConfig
from leaderlease.node.node import Node
from leaderlease.paxos.messages import Ping
from leaderlease.wire.session import LEVEL, PROTOCOL_MAX, PROTOCOL_MIN, Hello
from support.bare import bare_server
from support.nodes import CLUSTER, Cluster
from support.processes import Quorum
from support.waiting import until, until_async

OTHER_CLUSTER = "00000000-0000-4000-8000-000000000002"
WAIT_S = 30.0


def _config(data: Path, name: str = "n1", cluster: str = CLUSTER) -> NodeConfig:
    return NodeConfig(
        name=name,
        data=data,
        peers=((name, "127.0.0.1:1"),),
        cluster=cluster,
        bootstrap=True,
        listen_s=0,
        listen_client="127.0.0.1:0",
        listen_peer="127.0.0.1:0",
        listen_http="",
        auto_declare=True,
    )


async def _serving(config: NodeConfig) -> tuple[Node, asyncio.Task[None]]:
    node = Node(config)
    task = asyncio.create_task(node.serve())
    await until_async(lambda: node.is_serving or task.done())
    return node, task


async def _run_once(config: NodeConfig) -> None:
    node, task = await _serving(config)
    node.ask_to_stop()
    async with asyncio.timeout(WAIT_S):
        await task


async def test_h24_node_rejects_data_directory_of_another_node_or_cluster(tmp_path: Path) -> None:
    """The original node can still use the directory afterwards (R8)."""
    await _run_once(_config(tmp_path / "data"))
    with pytest.raises(WrongDirectory, match="n1"):
        await _run_once(_config(tmp_path / "data", name="n2"))
    with pytest.raises(WrongDirectory, match=OTHER_CLUSTER):
        await _run_once(_config(tmp_path / "data", cluster=OTHER_CLUSTER))
    await _run_once(_config(tmp_path / "data"))


async def test_r9_invariant_violation_while_handling_peer_message_stops_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A violation indicates a bug, so the peer connection must not swallow the exception."""
    node, task = await _serving(_config(tmp_path / "data"))
    assert node.sessions is not None
    driver = node.sessions.driver

    def break_a_rule(member: str, message: object) -> None:
        raise InvariantViolated("two values under one ballot")

    monkeypatch.setattr(driver, "on_message", break_a_rule)
    node._on_peer_message("n2", Ping(1, 2))
    assert driver.is_stopped, "the driver must stop immediately, before cleanup"
    with pytest.raises(InvariantViolated):
        async with asyncio.timeout(WAIT_S):
            await task


def _hello(role: str = "client", low: int = PROTOCOL_MIN, high: int = PROTOCOL_MAX, cluster: str = "") -> Hello:
    return Hello(role, low, high, cluster, level=LEVEL)


@pytest.mark.parametrize(
    ("hello", "is_served"),
    [
        (_hello(), True),
        (_hello(cluster=CLUSTER), True),
        (_hello(role="peer"), False),
        (_hello(cluster=OTHER_CLUSTER), False),
        (_hello(low=PROTOCOL_MAX + 1, high=PROTOCOL_MAX + 1), False),
        (_hello(low=0, high=PROTOCOL_MIN - 1), False),
    ],
)
async def test_h28_h36_client_port_rejects_wrong_role_cluster_or_protocol(hello: Hello, is_served: bool) -> None:
    """Peers are rejected on the client port because they must use the peer port (R8)."""
    node = Cluster()[1]
    server = bare_server(node.sessions, lambda: _hello("node"), node.authenticator)
    connection = server.accept()
    server.on_hello(connection, hello)
    assert (connection.context is not None) == is_served
    assert len(node.sessions.open_sessions) == is_served
    server.on_closed(connection, "gone")
    assert not node.sessions.open_sessions


async def test_node_rejects_new_clients_when_full_or_shutting_down() -> None:
    """During shutdown, connected clients are redirected to other nodes."""
    node = Cluster()[1]
    server = bare_server(node.sessions, lambda: _hello("node"), node.authenticator, connections_max=2)
    connections = [server.accept() for _ in range(3)]
    for connection in connections:
        server.on_made(connection)
    server.on_hello(connections[0], _hello())
    assert connections[0].context is None, "three connections are open, but the limit is two"
    server.on_closed(connections[0], "refused")
    server.on_hello(connections[1], _hello())
    assert connections[1].context is not None
    assert server.leave()
    assert [type(message).__name__ for message in connections[1]._out] == ["Hello", "GoAway"]
    server.on_hello(connections[2], _hello())
    assert connections[2].context is None


def test_node_logs_once_that_it_has_lost_its_majority_and_once_that_it_is_back(tmp_path: Path) -> None:
    with Quorum(tmp_path, 3) as quorum:
        last, *others = quorum.nodes

        def said() -> list[str]:
            return [line for line in last.log.read_text().splitlines() if "majority" in line]

        for node in others:
            node.kill()
        until("the loss is logged", lambda: "1 of 3" in "".join(said()))
        quorum.launch(others[0])
        until("the return is logged", lambda: "again" in said()[-1])
        assert len(said()) == 2
