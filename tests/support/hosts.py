"""Real nodes that a test starts one by one, each with its own addresses and its own ``--peers``."""

import os
import subprocess
import sys
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

import trustme

from leaderlease import LeaderLeaseError, blocking
from leaderlease.local.ports import free_ports
from support.certificates import issue_files
from support.program import Program
from support.waiting import PATIENCE_S, until

COMMAND = (sys.executable, "-m", "leaderlease")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("LEADERLEASE_")}


class Host(Program):
    """A node process and its data directory. The node's ports can be changed between restarts."""

    def __init__(self, name: str, home: Path) -> None:
        self.client_port = free_ports()
        self.peer_port = self.client_port + 1
        self.data = home / f"{name}-{self.client_port}"
        super().__init__(name, self.data.with_suffix(".log"))


class Hosts:
    """The nodes of one cluster.

    With TLS, the nodes are addressed as ``localhost``, which is the only name in their certificate.
    """

    def __init__(self, home: Path, *, has_tls: bool = False) -> None:
        self._home = home
        self._cluster = str(uuid.uuid4())
        self._host = "localhost" if has_tls else "127.0.0.1"
        self.programs: list[Program] = []
        self.tls = issue_files(trustme.CA(), home, "localhost") if has_tls else None
        flags = zip(("--tls-cert", "--tls-key", "--tls-ca"), self.tls or (), strict=False)
        self.tls_options = [word for flag, path in flags for word in (flag, str(path))]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *unused: object) -> None:
        for program in self.programs:
            program.kill()

    def host(self, name: str) -> Host:
        """Create a host without starting its node."""
        made = Host(name, self._home)
        self.programs.append(made)
        return made

    def endpoints(self, *hosts: Host) -> list[str]:
        """Return the client endpoints of these hosts."""
        return [f"{self._host}:{one.client_port}" for one in hosts]

    def start(self, host: Host, peers: Sequence[Host], *options: str) -> None:
        """Start a node without waiting for it."""
        command = [
            *(*COMMAND, "node", "--name", host.name, "--data", str(host.data), "--cluster", self._cluster),
            *("--peers", ",".join(f"{one.name}={self._host}:{one.peer_port}" for one in peers)),
            *("--listen-client", f"127.0.0.1:{host.client_port}", "--listen-peer", f"127.0.0.1:{host.peer_port}"),
            *("--listen-http", "", "--auto-declare", *self.tls_options, *options),
        ]
        host.launch(command, ENVIRONMENT)

    def found(self, names: str, *options: str) -> list[Host]:
        """Bootstrap a quorum with one member for each letter of ``names``, and wait until it is healthy."""
        members = [self.host(name) for name in names]
        for one in members:
            self.start(one, members, "--bootstrap", *options)
        self.until_healthy(members)
        return members

    def join(self, name: str, members: Sequence[Host], *options: str) -> Host:
        """Start a learner on a new host, and wait until all members list it."""
        new = self.host(name)
        self.start(new, [*(one for one in members if one.name != name), new], "--join", *options)
        until(f"{name} is a learner", lambda: all(self.status(one, "learners") for one in members), poll_s=0.1)
        return new

    def until_healthy(self, members: Sequence[Host]) -> None:
        """Wait until each of these nodes reports all members as healthy."""
        for one in members:
            until(
                f"{one.name} reaches all members",
                lambda one=one: self.status(one, "members_healthy") == len(members),  # type: ignore[misc]
                poll_s=0.1,
            )

    def cli(self, host: Host, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a CLI command with this host as its only endpoint."""
        command = [*COMMAND, *words, "--endpoints", *self.endpoints(host), "--timeout", "30s", *self.tls_options]
        return subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=PATIENCE_S, check=False)

    def status(self, host: Host, field: str) -> Any:
        """Return one field of a node's status, or None if the node does not respond."""
        assert host.is_running, host.tail()
        try:
            with blocking.connect(self.endpoints(host), tls=self.tls) as client:
                return getattr(client.status(), field)
        except LeaderLeaseError:
            return None
