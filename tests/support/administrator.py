"""Helpers that reconfigure real nodes and their disks as an administrator would, using the documented commands."""

import json
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from typing import Any

from support.checkers.belief import check_belief
from support.checkers.terms import check_tokens
from support.commands import Ran
from support.processes import Node, Quorum
from support.waiting import PATIENCE_S, until


class Site(Quorum):
    """A set of machines that each run one node.

    Each node uses the settings from the last call to ``boot``. Leases must be declared before use.
    """

    def boot(self, nodes: Sequence[Node], peers: Sequence[Node], *flags: str) -> None:
        """Start nodes without waiting for them."""
        listed = ",".join(f"{peer.name}={peer.peer_address}" for peer in peers)
        for node in nodes:
            command = [
                *(sys.executable, "-m", "leaderlease", "node", "--name", node.name, "--data", str(node.data)),
                *("--peers", listed, "--cluster", self.cluster, "--listen-client", node.endpoint),
                *("--listen-peer", node.peer_address, "--listen-http", f"{node.place.host}:{node.http_port}", *flags),
            ]
            node.launch(command)

    def serve(self, nodes: Sequence[Node], *flags: str) -> None:
        """Start these nodes as each other's peers, and wait until all are healthy."""
        self.boot(nodes, nodes, *flags)
        self.wait_for(f"{len(nodes)} of {len(nodes)} nodes work" if len(nodes) > 1 else "1 node;", nodes)

    def type_in(self, line: str, nodes: Sequence[Node] = ()) -> Ran:
        """Run one ``leaderlease`` command, with the endpoints of these nodes."""
        endpoints = ("--endpoints", ",".join(node.endpoint for node in nodes)) if nodes else ()
        command = [sys.executable, "-m", *shlex.split(line), *endpoints]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=4 * PATIENCE_S)
        return Ran(done.returncode, done.stdout, done.stderr)

    def succeed(self, line: str, nodes: Sequence[Node] = ()) -> Ran:
        """Run a ``leaderlease`` command and assert that it exits with code 0."""
        ran = self.type_in(line, nodes)
        assert ran.code == 0, ran
        return ran

    def wait_for(self, text: str, nodes: Sequence[Node], line: str = "leaderlease status") -> Ran:
        """Repeat a command until its output contains ``text``."""
        last = Ran(0, "", "")

        def is_printed() -> bool:
            nonlocal last
            last = self.type_in(line, nodes)
            return text in last.out

        try:
            until(f"`{line}` prints {text!r}", is_printed)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{last.out}{last.err}") from None
        return last

    def status(self, nodes: Sequence[Node]) -> Any:
        """Return the parsed output of ``leaderlease status``. The node list is empty if no node responds."""
        return json.loads(self.type_in("leaderlease status -o json", nodes).out or '{"nodes": []}')

    def wait_for_state(self, state: str, nodes: Sequence[Node]) -> None:
        """Wait until ``leaderlease status`` shows all the given nodes in ``state``."""

        def states() -> list[str]:
            return [node["state"] for node in self.status(nodes)["nodes"] if node["endpoint"]]

        until(f"the nodes are {state}", lambda: states() == [state] * len(nodes))

    def check_holders(self) -> None:
        """Fail if two clients considered themselves the holder at the same time, or if terms did not increase."""
        history = self.history()
        check_belief(history)
        check_tokens(history)


def power_off(nodes: Sequence[Node]) -> None:
    """Kill nodes, and keep their disks."""
    for node in nodes:
        node.kill()


def lose_disks(nodes: Sequence[Node]) -> None:
    """Kill nodes, and delete their data directories."""
    power_off(nodes)
    for node in nodes:
        shutil.rmtree(node.data)


def take_snapshots(nodes: Sequence[Node]) -> None:
    """Kill nodes, and copy their data directories."""
    power_off(nodes)
    for node in nodes:
        shutil.copytree(node.data, node.data.with_suffix(".snapshot"))


def restore_snapshots(nodes: Sequence[Node]) -> None:
    """Kill nodes, and restore their data directories from the snapshots."""
    lose_disks(nodes)
    for node in nodes:
        shutil.copytree(node.data.with_suffix(".snapshot"), node.data)
