"""A simulated network of streams that delay, stall, break or stay half open, and of lossy datagrams.

- The network carries the bytes written by production code. Every message is encoded and decoded, and a stream can be
  split at any byte.
- A stream preserves order. Bytes sent in a blocked direction arrive late, as with TCP retransmission, and so does the
  notification of a close.
- In a ``datagram`` network, each write between nodes after the hello may be lost, duplicated or reordered.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from simulation.sim.engine import Engine, Process


@dataclass
class Weather:
    """The network conditions of one run.

    Attributes:
        latency_ms: The typical one-way delay. Actual delays range from 0.5 to 3 times this value.
        spike: The fraction of writes that are delayed by up to ``spike_ms``.
        loss: The fraction of datagrams that are lost. For streams, this and ``doubled`` are 0.
        cut: The fraction of stream writes that arrive in two pieces.
        far_ms: What the distance between two nodes adds to each delay, give or take a quarter.
    """

    latency_ms: float = 1.0
    spike: float = 0.0
    spike_ms: float = 0.0
    is_datagram: bool = False
    loss: float = 0.0
    doubled: float = 0.0
    cut: float = 0.0
    far_ms: float = 0.0


class End:
    """One end of a simulated connection, which acts as the transport for its protocol object."""

    def __init__(self, network: Network, process: Process, protocol: Any) -> None:
        self.network = network
        self.process = process
        self.protocol = protocol
        self.other: End = self
        self.is_over = False
        self.is_made = False
        self.arrives_at = 0.0
        self.first_at = 0.0
        self.written = 0
        self.waiting: list[tuple[bytes, bool]] = []
        self.is_peers = False

    # --- asyncio.Transport ---------------------------------------------------------------------------------------

    def write(self, data: bytes) -> None:
        """Send bytes."""
        if not self.is_over:
            self.network.carry(self, data)

    def close(self) -> None:
        """Close the connection and notify the other side."""
        self._end(is_told=True)

    abort = close

    def is_closing(self) -> bool:
        """Return whether this side is closed."""
        return self.is_over

    def get_write_buffer_size(self) -> int:
        """Return the number of bytes waiting on a blocked link."""
        return sum(len(data) for data, _ in self.waiting)

    def get_extra_info(self, name: str) -> Any:
        """Return the address of the other side."""
        return (self.other.process.name, 1) if name == "peername" else None

    # --- called by the network ---

    def made(self) -> None:
        """Notify the protocol that the connection is established."""
        if not self.is_over:
            self.is_made = True
            self.protocol.connection_made(self)

    def take(self, data: bytes) -> None:
        """Deliver received bytes to the protocol."""
        if not self.is_over and self.is_made:
            self.network.engine.note(data)
            self.protocol.data_received(data)

    def gone(self) -> None:
        """Handle the other side closing the connection."""
        if not self.is_over:
            self.is_over = True
            self.network.ends.pop(self, None)
            if self.is_made:
                self.protocol.connection_lost(None)

    def _end(self, *, is_told: bool) -> None:
        if self.is_over:
            return
        self.is_over = True
        self.network.ends.pop(self, None)
        if self.is_made:
            self.process.soon(lambda: self.protocol.connection_lost(None))
        if is_told:
            self.network.carry_end(self)


class Network:
    """All connections of a run."""

    def __init__(self, engine: Engine, weather: Weather, counts: Counter[str]) -> None:
        self.engine = engine
        self.weather = weather
        self.counts = counts
        self.ends: dict[End, None] = {}
        self.listening: dict[str, tuple[Process, Callable[[], Any]]] = {}
        self.hosts_down: set[str] = set()
        self.blocked: Counter[tuple[str, str]] = Counter()
        self.slow: dict[tuple[str, str], float] = {}
        self.far_hosts: set[str] = set()
        self.noise = 0.0
        """Share of writes in which a bit flips."""
        self.on_write: Callable[[End, bytes], None] | None = None
        self.on_delay: Callable[[str, str, float], None] = lambda source, target, delay_ms: None
        self.on_blocked: Callable[[str, str, bool], None] = lambda source, target, is_blocked: None
        self.on_broken: Callable[[str, str], None] = lambda source, target: None
        """Called when a message is lost or damaged, or a connection is reset."""

    def latency_ms(self, source: str, target: str) -> float:
        """Return a random delay for one write from ``source`` to ``target``."""
        chance, weather = self.engine.random.random, self.weather
        delay = weather.latency_ms * (0.5 + 2.5 * chance() ** 3)
        if weather.far_ms and {source, target} <= self.far_hosts:
            delay += weather.far_ms * (0.75 + chance() / 2)
        if weather.spike and chance() < weather.spike:
            delay += chance() * weather.spike_ms
        if self.slow and (times := self.slow.get((source, target))) is not None:
            self.counts["a message over a slow link"] += 1
            delay *= times
        self.on_delay(source, target, delay)
        return delay

    def connect(
        self, process: Process, address: str, protocol: Any, on_result: Callable[[End | None, str], None]
    ) -> None:
        """Open a connection, and call ``on_result`` with its local end or with an error.

        If the link is blocked, ``on_result`` is never called.
        """
        found = self.listening.get(address)
        target_host = address.partition("/")[0]
        there, back = (process.host, target_host), (target_host, process.host)
        rtt = self.latency_ms(*there) + self.latency_ms(*back)
        if there in self.blocked or back in self.blocked or target_host in self.hosts_down:
            return

        def arrive() -> None:
            listening = self.listening.get(address)
            if listening is None or found is None or listening[0] is not found[0] or listening[0].is_dead:
                on_result(None, "connection refused")
                return
            near = End(self, process, protocol)
            far = End(self, listening[0], listening[1]())
            near.other, far.other = far, near
            near.is_peers = far.is_peers = address.endswith("/peer")
            self.ends[near] = self.ends[far] = None
            listening[0].soon(far.made)
            on_result(near, "")
            near.made()

        self.engine.later(rtt, arrive, process)

    def carry(self, end: End, data: bytes) -> None:
        """Send bytes to the other side, subject to delay, loss and partitions."""
        if self.on_write is not None:
            self.on_write(end, data)
        end.written += 1
        pair = (end.process.host, end.other.process.host)
        weather, chance = self.weather, self.engine.random.random
        is_cut = bool(self.blocked) and pair in self.blocked
        if is_cut and pair[::-1] not in self.blocked:
            self.counts["said on a link that is cut one way"] += 1
        if weather.is_datagram and end.is_peers and end.written > 1:
            if is_cut or chance() < weather.loss:
                self.counts["message lost"] += 1
                self.on_broken(*pair)
                return
            self._fly(end, data, is_ordered=False)
            if chance() < weather.doubled:
                self.counts["message doubled"] += 1
                self._fly(end, data, is_ordered=False, extra_ms=chance() * 20 * weather.latency_ms)
        elif is_cut:
            end.waiting.append((data, False))
        elif weather.cut and len(data) > 1 and chance() < weather.cut:
            at = 1 + int(chance() * (len(data) - 1))
            self._fly(end, data[:at], is_ordered=True)
            self._fly(end, data[at:], is_ordered=True)
        else:
            self._fly(end, data, is_ordered=True)

    def carry_end(self, end: End) -> None:
        """Notify the other side that the connection has closed, subject to the same delays and partitions as data."""
        pair = (end.process.host, end.other.process.host)
        if pair in self.blocked:
            end.waiting.append((b"", True))
        else:
            self._fly_end(end)

    def _fly(self, end: End, data: bytes, *, is_ordered: bool, extra_ms: float = 0.0) -> None:
        other, now = end.other, self.engine.now
        if self.noise and self.engine.random.random() < self.noise:
            data = self._flipped(data)
            self.on_broken(end.process.host, other.process.host)
        at = now + extra_ms + self.latency_ms(end.process.host, other.process.host)
        if is_ordered:
            at = end.arrives_at = max(end.arrives_at, at)
            end.first_at = end.first_at or at
        else:
            # Never overtake the first write, the hello: the peer would correctly reject the message.
            at = max(at, end.first_at)
            if at < end.arrives_at:
                self.counts["message overtook another"] += 1
            end.arrives_at = max(end.arrives_at, at)
        self.engine.at(at, lambda: other.take(data), other.process)

    def _flipped(self, data: bytes) -> bytes:
        self.counts["a bit flipped on the way"] += 1
        flipped = bytearray(data)
        flipped[self.engine.random.randrange(len(data))] ^= 1 << self.engine.random.randrange(8)
        return bytes(flipped)

    def _fly_end(self, end: End) -> None:
        other, now = end.other, self.engine.now
        at = end.arrives_at = max(end.arrives_at, now + self.latency_ms(end.process.host, other.process.host))
        self.engine.at(at, other.gone, other.process)

    def block(self, source: str, target: str) -> None:
        """Block traffic from ``source`` to ``target``. Each call must be undone by one call to ``unblock``."""
        self.blocked[source, target] += 1
        self.on_blocked(source, target, True)

    def unblock(self, source: str, target: str) -> None:
        """Undo one ``block``, and send the waiting data if the direction is now open."""
        self.blocked[source, target] -= 1
        if self.blocked[source, target] > 0:
            return
        del self.blocked[source, target]
        self.on_blocked(source, target, False)
        for end in list(self.ends):
            self._send_again(end, source, target)
            self._send_again(end.other, source, target)

    def _send_again(self, end: End, source: str, target: str) -> None:
        if end.waiting and end.process.host == source and end.other.process.host == target:
            waiting, end.waiting = end.waiting, []
            for data, is_end in waiting:
                if is_end:
                    self._fly_end(end)
                else:
                    self._fly(end, data, is_ordered=True)

    def process_died(self, process: Process, *, is_silent: bool) -> None:
        """Close a process's connections. With ``is_silent``, as after a power loss, the peers are not notified."""
        for end in [end for end in self.ends if end.process is process]:
            end.is_over = True
            del self.ends[end]
            if not is_silent:
                self.carry_end(end)
        for address, (owner, _) in list(self.listening.items()):
            if owner is process:
                del self.listening[address]

    def reset_one(self, choose: Callable[[list[End]], End]) -> None:
        """Reset one connection, as a middlebox does when it loses its state."""
        ends = [end for end in self.ends if end.is_made]
        if ends:
            end = choose(ends)
            self.on_broken(end.process.host, end.other.process.host)
            self.engine.later(0.0, end.gone, end.process)
            self.engine.later(0.0, end.other.gone, end.other.process)
