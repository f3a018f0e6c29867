"""Runs ``leaderlease ui``, and reads its JSON as a tab does."""

import http.client
import json
import os
import re
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self
from urllib.parse import quote

from leaderlease.cli.connection import Connection
from leaderlease.cli.member_discovery import KnownEndpoints
from leaderlease.cli.ui.command import serve_page
from leaderlease.cli.ui.table import FirstStep
from leaderlease.cli.why import explain_lease
from support.program import Program
from support.waiting import PATIENCE_S, until

LEADERLEASE = (sys.executable, "-m", "leaderlease")
POLL_S = 0.1
PATHS = ("/", "/static/main.js", "/api/state", "/api/why?name=shop/billing", "/api/scenes", "/api/scenes/play")
"""One path of each route."""
ADDRESS = re.compile(r"http://127\.0\.0\.1:(\d+)(\S*)/ ")
"""The printed address. Its groups are the port, and the path of the secret."""


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


class Ui(Program):
    """The command as a context manager. It listens on a free port, and on the same one after a restart.

    Attributes:
        root: The secret path of the printed address, without its last slash.
    """

    def __init__(
        self, folder: Path, endpoints: Sequence[str], *options: str | Path, program: Sequence[str] = LEADERLEASE
    ) -> None:
        super().__init__("leaderlease ui", folder / "ui.log")
        self.port = 0
        self.root = ""
        self._program = program
        self._options = [*(["--endpoints", ",".join(endpoints)] if endpoints else []), *map(str, options)]

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *unused: object) -> None:
        if self.is_running:
            self.signal(signal.SIGCONT)
        self.stop()
        assert "Traceback" not in self.output, self.output

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}{self.root}/"

    def start(self) -> None:
        """Start the command, and wait until it has printed its address."""
        before = len(self.output)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("LEADERLEASE_")}
        command = [*self._program, "ui", "--listen", f"127.0.0.1:{self.port}", *self._options]
        self.launch(command, environment)

        def is_printed() -> bool:
            assert self.is_running, self.tail()
            return self.take_address(self.output[before:])

        until("the address is printed", is_printed)

    def take_address(self, output: str) -> bool:
        """Use the address in the output of the command, and return whether there is one."""
        if found := ADDRESS.search(output):
            self.port, self.root = int(found[1]), found[2]
        return found is not None

    def request(
        self, path: str, method: str = "GET", headers: Mapping[str, str] | None = None, *, root: str | None = None
    ) -> Reply:
        """Request a path below the printed address, or below ``root``."""
        path = (self.root if root is None else root) + path
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
        try:
            connection.request(method, path, headers=dict(headers or {}))
            response = connection.getresponse()
            return Reply(response.status, dict(response.getheaders()), response.read().decode())
        finally:
            connection.close()

    def why(self, name: str, reason: str) -> dict[str, Any]:
        """Wait until the current explanation of a lease has this reason, and return it."""

        def look() -> dict[str, Any]:
            answer = self.request(f"/api/why?name={quote(name)}").json
            assert not answer["error"]
            return answer["explanation"] if answer["is_current"] and answer["explanation"]["reason"] == reason else {}

        return until(f"the reason of {name} is {reason}", look, poll_s=POLL_S)


class Tab:
    """A reader that applies the batches of changes.

    Attributes:
        received: The text of every response.
    """

    def __init__(self, ui: Ui) -> None:
        self.state: dict[str, Any] = {}
        self.leases: dict[str, dict[str, Any]] = {}
        self.received: list[str] = []
        self._ui = ui

    def poll(self) -> None:
        cursor = self.state["leases"]["cursor"] if self.state else ""
        self.received.append(self._ui.request(f"/api/state?cursor={cursor}").text)
        self.state = json.loads(self.received[-1])
        batch = self.state["leases"]
        if batch["is_first"]:
            self.leases.clear()
        for name in batch["removed"]:
            self.leases.pop(name, None)
        self.leases |= {row["name"]: row for row in batch["rows"]}

    def holder(self, name: str) -> str:
        return self.leases.get(name, {}).get("holder", "")

    def until(self, phase: str, condition: Callable[[], object] = lambda: True) -> None:
        """Poll until the state has this phase and the condition is true."""

        def look() -> object:
            self.poll()
            return self.state["phase"] == phase and not self.state["leases"]["has_more"] and condition()

        try:
            until(f"the phase is {phase}, and the condition is true", look, poll_s=POLL_S)
        except AssertionError as error:
            error.add_note(f"last state: {self.state}\n{self._ui.tail()}")
            raise


async def serve(connection: Connection, port: int, prefix: str = "") -> None:
    """Serve the page in this process."""
    await serve_page(
        KnownEndpoints(connection),
        listen=("127.0.0.1", port),
        explain=partial(explain_lease, connection),
        first_step=partial(FirstStep, "", ""),
        prefix=prefix,
    )
