"""Tests of the simulated network's ordering guarantee."""

from collections import Counter
from typing import Any

from simulation.sim.engine import Clock, Engine, Process
from simulation.sim.network import End, Network, Weather

WRITES = 2_000


class _Sink:
    """A protocol that collects the bytes it receives."""

    def __init__(self) -> None:
        self.end: End | None = None
        self.data = b""

    def connection_made(self, end: End) -> None:
        """Store the local end of the connection."""
        self.end = end

    def data_received(self, data: bytes) -> None:
        """Append the received bytes to ``self.data``."""
        self.data += data


def test_stream_preserves_order_despite_floating_point_rounding() -> None:
    """Most writes queue behind the previous write and arrive at exactly the same time as it (seed 10815233378).

    The times are chosen to cause rounding errors. Writes start between 512 and 1024 ms and arrive before 2048 ms. A
    delay above 1024 ms has one bit less precision than the start time, so their sum can be inexact.
    """
    engine = Engine("a stream")
    network = Network(engine, Weather(latency_ms=1.0, spike_ms=1_200.0), Counter())
    near, far = _Sink(), _Sink()
    clock = Clock(1.0, 1.0, 1.0, 0.0)
    process, server = (Process(engine, name, name, clock) for name in ("client", "server"))
    network.listening["server"] = (server, lambda: far)

    def write(end: End | None, _: Any) -> None:
        assert end is not None
        network.weather.spike = 1.0
        for number in range(WRITES):
            engine.later(600.0 + number * 0.1, lambda number=number: end.write(number.to_bytes(2, "big")))  # type: ignore[misc]

    network.connect(process, "server", near, write)
    engine.run(3_000.0)
    assert far.data == b"".join(number.to_bytes(2, "big") for number in range(WRITES))
