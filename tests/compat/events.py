"""Reads the events of a sidecar."""

import http.client
import time
from collections.abc import Iterator

from support.waiting import PATIENCE_S


class Events:
    """A stream of server-sent events."""

    def __init__(self, port: int, path: str, headers: dict[str, str] | None = None) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
        self._connection.request("GET", path, headers=headers or {})
        self.response = self._connection.getresponse()

    def __enter__(self) -> Events:
        return self

    def __exit__(self, *unused: object) -> None:
        self.response.close()
        self._connection.close()

    def __iter__(self) -> Iterator[dict[str, str]]:
        event: dict[str, str] = {}
        deadline = time.monotonic() + PATIENCE_S
        while line := self.response.readline().decode():
            # Comments keep the connection open, so its timeout alone would not end the wait.
            assert time.monotonic() < deadline, "timed out waiting for the event"
            key, _, value = line.rstrip("\n").partition(": ")
            if key and not key.startswith(":"):
                event[key] = value
            elif line == "\n" and event:
                yield event
                event = {}

    def next_of(self, kind: str) -> dict[str, str]:
        """Return the next event of the given kind."""
        return next(event for event in self if event.get("event") == kind)
