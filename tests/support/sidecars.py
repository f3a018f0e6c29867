"""Real sidecar processes, and a client for their local API."""

import http.client
import json
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.durations import LONG_LEASE
from support.program import Program
from support.vanishing import contents
from support.waiting import PATIENCE_S, until


@dataclass
class Reply:
    """A response from the sidecar's API."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        """The response body, parsed as JSON."""
        return json.loads(self.body)


def ask(port: int, method: str, path: str, body: str | bytes | None = None, **headers: str) -> Reply:
    """Send an HTTP request over a new connection."""
    return ask_over(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S), method, path, body, **headers)


def ask_over(
    connection: http.client.HTTPConnection, method: str, path: str, body: str | bytes | None, **headers: str
) -> Reply:
    """Send an HTTP request, and close the connection."""
    try:
        connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        return Reply(response.status, {k.lower(): v for k, v in response.getheaders()}, response.read())
    finally:
        connection.close()


class Sidecar(Program):
    """A sidecar process that can be restarted with the same directories."""

    def __init__(self, directory: Path, identity: str, options: Sequence[str]) -> None:
        super().__init__(identity, directory / f"{identity}.log")
        self.directory = directory
        self.identity = identity
        self.options = list(options)
        self.state = directory / f"{identity}.state"
        self.file = directory / f"{identity}.json"
        self.variables: dict[str, str] = {}
        self.port = 0
        self.pod_port = 0

    def start(self) -> Sidecar:
        """Start the sidecar and wait until its API is listening."""
        command = [sys.executable, "-m", "leaderlease", "sidecar", "--identity", self.identity]
        command += ["--listen", "127.0.0.1:0", "--state-dir", str(self.state), "--file", str(self.file), *self.options]
        began_at = len(self.output)
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("LEADERLEASE_", "POD_"))}
        # The test is the application, and the sidecar ends with it.
        self.launch(command, inherited | {"LEADERLEASE_APP_PORT": "none"} | self.variables)

        def bound() -> dict[str, int]:
            lines = self.output[began_at:].splitlines()
            ports = {
                line.split("(")[1].rstrip(")"): int(line.rpartition(" (")[0].rpartition(":")[2])
                for line in lines
                if ": listening on " in line
            }
            if not self.is_running:
                raise AssertionError(f"{self.identity} exited during startup:\n" + "\n".join(lines))
            complete = "--listen" in ports and ("--listen-pod" in ports) == ("--listen-pod" in self.options)
            return ports if complete else {}

        ports = until(f"{self.identity} listens", bound)
        self.port, self.pod_port = ports["--listen"], ports.get("--listen-pod", 0)
        return self

    def ask(self, method: str, path: str, body: str | bytes | None = None, **headers: str) -> Reply:
        """Send an HTTP request to the sidecar's API."""
        return ask(self.port, method, path, body, **headers)

    def document(self, lease: str = "") -> dict[str, Any]:
        """Return the sidecar's status document."""
        found: dict[str, Any] = self.ask("GET", f"/?lease={lease}" if lease else "/").json
        return found

    def release(self, lease: str) -> Reply:
        """Release the term that the sidecar reports, as an application does."""
        return self.ask("POST", f"/v1/leases/{lease}/release?term={self.document(lease)['term']}")

    def is_leader(self) -> bool:
        """Return whether the sidecar reports that it is the leader."""
        return bool(self.document()["is_leader"])

    def until_leader(self) -> dict[str, Any]:
        """Wait until the sidecar is the leader, and return its status document."""
        return until(f"{self.identity} leads: {self.tail()}", lambda: (d := self.document())["is_leader"] and d)

    def until_state(self, state: str) -> dict[str, Any]:
        """Wait until the sidecar is in ``state``, and return its status document."""
        return until(f"{self.identity} is {state}", lambda: (d := self.document())["state"] == state and d)

    def until_file(self, *, is_leader: bool) -> dict[str, Any]:
        """Wait until the leader file says so, and return its content. A thread writes it, so it can trail the API."""
        return until(
            f"the file of {self.identity} has is_leader={is_leader}",
            lambda: self.file.exists() and (d := json.loads(self.file.read_text()))["is_leader"] == is_leader and d,
        )

    def until_saved(self, term: int) -> dict[str, Any]:
        """Wait until this term is in the state directory, and return its record. A thread writes that, too."""

        def look() -> list[dict[str, Any]]:
            records = map(json.loads, contents(self.state.glob("*.nonce")).values())
            return [record for record in records if record["term"] == term]

        return until(f"{self.identity} has saved term {term}", look)[0]


class Sidecars:
    """Creates and cleans up the sidecar processes used by a test."""

    def __init__(self, directory: Path, endpoints: Sequence[str]) -> None:
        self.directory = directory
        self.endpoints = ",".join(endpoints)
        self._all: list[Sidecar] = []

    def make(self, identity: str, lease: str, *options: str) -> Sidecar:
        """Create a sidecar for ``test/<lease>`` without starting it.

        The lease is long, unless ``options`` or a declaration give it another duration.
        """
        fixed = ("--namespace", "test", "--lease", lease, "--duration", LONG_LEASE, "--endpoints", self.endpoints)
        made = Sidecar(self.directory, identity, [*fixed, *options])
        self._all.append(made)
        return made

    def start(self, identity: str, lease: str, *options: str) -> Sidecar:
        """Create a sidecar, start it, and wait until its API is listening."""
        return self.make(identity, lease, *options).start()

    def close(self) -> None:
        """Kill all sidecars."""
        for sidecar in self._all:
            sidecar.kill()
