"""A quorum whose nodes can run different versions. Each node starts from a settings file, as in docs/cli.md."""

import json
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from leaderlease.local.quorum import LocalNode, LocalQuorum
from support.program import Program
from support.releases import CURRENT, V0_1_0, V0_1_1, Code, Release
from support.sidecars import ask
from support.waiting import PATIENCE_S, until

CLUSTER = "638d2a80-0000-4000-8000-000000000001"
"""The cluster UUID on the disks recorded for release 0.1.1 and later."""


def get(node: LocalNode, path: str) -> Any:
    """Send a GET request to a node and return the JSON response."""
    reply = ask(node.http_port, "GET", path)
    assert reply.status == 200, reply.body
    return reply.json


class MixedQuorum(LocalQuorum):
    """Three members, and a spare node that runs only after :meth:`join`.

    Args:
        versions: The LeaderLease version that each member runs.
        ports: The client port of each member. By default, free ports are chosen.
        settings_of: The release that the generated settings files must be compatible with.
    """

    def __init__(
        self,
        data: Path,
        versions: Sequence[Code] = (CURRENT, CURRENT, CURRENT),
        *,
        ports: Sequence[int] = (),
        cluster: str = CLUSTER,
        settings_of: Release = V0_1_1,
        options: tuple[str, ...] = (),
    ) -> None:
        super().__init__(data, len(versions))
        for node, port in zip(self.nodes, ports, strict=False):
            node.client_port, node.peer_port, node.http_port = port, port + 1, port + 2
        (free,) = LocalQuorum(data / "spare", 1).nodes
        self.spare = LocalNode("node-3", data / "node-3", (free.client_port, free.peer_port, free.http_port))
        self.options = options
        self._members = list(self.nodes)
        self._versions = dict(zip(self.nodes, versions, strict=True))
        self._cluster = cluster
        self._settings_of = settings_of

    def launch(self) -> None:
        """Start the members with ``--bootstrap``."""
        self.check_ports()
        self.data.mkdir(parents=True, exist_ok=True)
        for node in self._members:
            self.start_node(node, "--bootstrap")

    def start_node(self, node: LocalNode, *options: str) -> None:
        """Start a node, using the LeaderLease version assigned to it."""
        code = self._versions.get(node, CURRENT)
        program = Program(node.name, node.log)
        command = [*code.command, "node", "--config", str(self._write_settings(node)), *self.options, *options]
        program.launch(command, code.environment(), self.data)
        node.process = program.process

    def wait_ready(self, timeout_s: float = PATIENCE_S) -> None:
        super().wait_ready(timeout_s)

    def stop_node(self, node: LocalNode) -> None:
        """Stop one node cleanly, and check its exit code."""
        assert node.process is not None
        node.process.terminate()
        assert node.process.wait(PATIENCE_S) == 0, node.log_tail()
        node.process = None

    def kill(self, node: LocalNode) -> None:
        """Kill a node to simulate a power loss. ``wait_ready`` no longer waits for it."""
        super().kill(node)
        node.process = None

    def upgrade(self, node: LocalNode, code: Code = CURRENT) -> None:
        """Restart one node with another version, and wait until all nodes are ready."""
        self.stop_node(node)
        self._versions[node] = code
        self.start_node(node)
        self.wait_ready()

    def lose(self, node: LocalNode) -> None:
        """Kill a node, and delete its disk."""
        self.kill(node)
        if node.data.exists():
            shutil.rmtree(node.data)

    def join(self, node: LocalNode) -> None:
        """Start a node with an empty disk, and wait until the others list it as a learner."""
        self.lose(node)
        others = [other for other in self.nodes if other.is_running]
        if node not in self.nodes:
            self.nodes.append(node)
        self.start_node(node, "--join")

        def is_listed_by(other: LocalNode) -> bool:
            node.check_started()
            listed = [(one["name"], one["role"], one["is_reachable"]) for one in get(other, "/v1/members")["nodes"]]
            return (node.name, "Learner", True) in listed

        until(f"{node.name} is a learner", lambda: all(map(is_listed_by, others)))

    def _write_settings(self, node: LocalNode) -> Path:
        settings = {
            "name": node.name,
            "data": str(node.data),
            "cluster": self._cluster,
            "auto-declare": True,
            "listen-client": node.endpoint,
            "listen-peer": f"127.0.0.1:{node.peer_port}",
            "listen-http": f"127.0.0.1:{node.http_port}",
        }
        if self._settings_of != V0_1_0:
            settings["bootstrap-timeout"] = "1m30s"
            settings["known-clusters"] = f"{node.data}.clusters"
        peers = {peer.name: f"127.0.0.1:{peer.peer_port}" for peer in (*self._members, node)}
        path = node.data.with_suffix(".toml")
        path.write_text(f"{_toml(settings)}[peers]\n{_toml(peers)}")
        return path


def _toml(table: dict[str, Any]) -> str:
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())
