"""The networks and disks on which the systems are compared."""

import socket
import statistics
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from leaderlease.cli.bench.scenarios import fsync_ms
from peers.systems import BUILT
from peers.work import SCENARIOS, Figures

PROBE: Final = "probe"
"""The name under which the measured delays are stored beside the scenarios."""
PROBE_TRIPS: Final = 100


class Profile(NamedTuple):
    """The time that is added to each round trip and to each fsync."""

    title: str
    round_trip_ms: int = 0
    fsync_ms: int = 0

    @property
    def is_delayed(self) -> bool:
        return bool(self.round_trip_ms or self.fsync_ms)

    @property
    def launcher(self) -> list[str]:
        """The words before a command that put it and its descendants under this profile."""
        return [str(BUILT / "delay"), f"{self.round_trip_ms}ms", f"{self.fsync_ms}ms"] if self.is_delayed else []

    def scenarios(self, system: str) -> list[str]:
        """Return the scenarios that a system runs under this profile."""
        able = {name: scenario for name, scenario in SCENARIOS.items() if system not in scenario.without}
        return [name for name, scenario in able.items() if scenario.is_delayed or not self.is_delayed]


PROFILES: Final[Mapping[str, Profile]] = {
    "delays": Profile("With delays", round_trip_ms=1, fsync_ms=2),
    "loopback": Profile("On loopback"),
}


def probe(directory: Path) -> Figures:
    """Measure the median round trip and fsync that this process really gets."""
    took = []
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as server,
    ):
        for _ in range(PROBE_TRIPS):
            start = time.perf_counter()
            client.sendall(b"?")
            server.sendall(server.recv(1))
            client.recv(1)
            took.append(1000 * (time.perf_counter() - start))
    return {"round_trip_ms": statistics.median(took), "fsync_ms": fsync_ms(directory)["p50"]}
