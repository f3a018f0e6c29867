"""Real node and holder processes, on loopback or in one network namespace per machine (``support.network``).

Rule 1: no process or namespace outlives the test, whatever its outcome.
Rule 2: every wait is for a condition and has a timeout. The timeout only stops a test that has already failed.
"""

import asyncio
import ctypes
import http.client
import itertools
import json
import os
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import leaderlease
from leaderlease.node.engine.core.client_session import LEASE
from leaderlease.storage.inspect import inspect
from support.checkers.history import Event, Kind, read_history, show
from support.program import Program, free_ports
from support.vanishing import of_threads
from support.waiting import PATIENCE_S, until

T = TypeVar("T")
TESTS = Path(__file__).parents[1]
HTTP_TIMEOUT_S = 1.0
ALL_PORTS = (7400, 7401, 7402)
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


def boot_ms() -> float:
    """Read CLOCK_BOOTTIME, the clock that all histories use."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


@dataclass
class Place:
    """A network location in which processes run: either the loopback interface or a network namespace.

    Attributes:
        host: The IP address of the location.
        prefix: The command prefix that runs a program in this location.
        enter: A function that permanently moves the calling thread to this location.
        thread: A worker thread that runs in this location.
        environment: Environment variables for every process in this location.
    """

    host: str = "127.0.0.1"
    prefix: tuple[str, ...] = ()
    enter: Callable[[], None] = lambda: None
    thread: ThreadPoolExecutor | None = None
    environment: dict[str, str] = field(default_factory=dict)

    def call(self, function: Callable[[], T]) -> T:
        """Run a function in this network namespace."""
        return function() if self.thread is None else self.thread.submit(function).result()


class Process(Program):
    """A program that runs in a ``Place`` and can be paused and resumed.

    Attributes:
        stops: The start and end time of each pause that the test caused.
    """

    def __init__(self, place: Place, log: Path) -> None:
        super().__init__(log.stem, log)
        self.place = place
        self.stops: list[tuple[float, float]] = []
        self._stopped_ms: float | None = None

    def launch(
        self, command: Sequence[str], environment: Mapping[str, str] | None = None, cwd: Path | None = TESTS
    ) -> None:
        """Start the process without waiting. ``environment`` overrides inherited environment variables."""
        variables = {**os.environ, **self.place.environment, **(environment or {})}
        super().launch([*self.place.prefix, *command], variables, cwd)

    def pause(self, *, is_awaited: bool = True) -> None:
        """Send SIGSTOP. If ``is_awaited``, wait until the process has stopped."""
        self._stopped_ms = boot_ms()
        self.signal(signal.SIGSTOP)
        if is_awaited:
            until("a stopped process", self.is_paused)

    def is_paused(self) -> bool:
        """Return whether all threads of the process are stopped."""
        assert self.process is not None
        assert self.is_running, f"the process exited unexpectedly:\n{self.tail()}"
        stats = of_threads(self.process.pid, "stat").values()
        return all(stat.rpartition(b")")[2].split()[0] in b"Tt" for stat in stats)

    def go_on(self) -> None:
        """Resume the process with SIGCONT."""
        self.signal(signal.SIGCONT)
        self._end_stop()

    def kill(self) -> None:
        """Kill the process with SIGKILL."""
        super().kill()
        self._end_stop()

    def _end_stop(self) -> None:
        if self._stopped_ms is not None:
            self.stops.append((self._stopped_ms, boot_ms()))
        self._stopped_ms = None

    def starved_ms(self) -> float:
        """Return how long the main thread has waited for a CPU since it started, or 0 if that is unavailable."""
        assert self.process is not None
        try:
            return int(Path(f"/proc/{self.process.pid}/schedstat").read_text().split()[1]) / 1e6
        except (OSError, IndexError):
            return 0.0


class Node(Process):
    """A real node process.

    Attributes:
        wrapper: A command prefix, which takes effect the next time the node starts.
        environment: Extra environment variables, which take effect the next time the node starts.
        host_name: The hostname that clients and other members use to reach the node.
    """

    def __init__(self, name: str, data: Path, place: Place, ports: tuple[int, int, int]) -> None:
        super().__init__(place, data.with_suffix(".log"))
        self.name = name
        self.data = data
        self.host_name = place.host
        self.client_port, self.peer_port, self.http_port = ports
        self.wrapper: tuple[str, ...] = ()
        self.environment: dict[str, str] = {}

    @property
    def endpoint(self) -> str:
        """The node's address for clients."""
        return f"{self.host_name}:{self.client_port}"

    @property
    def peer_address(self) -> str:
        """The node's address for other members."""
        return f"{self.host_name}:{self.peer_port}"

    def get(self, path: str) -> tuple[int, Any]:
        """Send an HTTP GET from the node's own namespace. Return (0, None) if there is no timely response."""
        return self.place.call(lambda: self._get(path))

    def get_from_this_thread(self, path: str) -> tuple[int, Any]:
        """Like ``get``, but without blocking other callers. Moves this thread to the node's namespace permanently."""
        self.place.enter()
        return self._get(path)

    def _get(self, path: str) -> tuple[int, Any]:
        connection = http.client.HTTPConnection(self.place.host, self.http_port, timeout=HTTP_TIMEOUT_S)
        try:
            connection.request("GET", path)
            answer = connection.getresponse()
            body = answer.read()
            return answer.status, json.loads(body) if path.startswith("/v1") and answer.status == 200 else body
        except (OSError, http.client.HTTPException):
            return 0, None
        finally:
            connection.close()

    def is_ready(self) -> bool:
        """Return whether ``/readyz`` responds with 200."""
        if not self.is_running:
            raise AssertionError(f"{self.name} ended:\n{self.tail()}")
        return self.get("/readyz")[0] == 200

    def knows(self, text: str) -> bool:
        """Return whether the node's output contains ``text``."""
        return text in self.output

    def terms(self) -> dict[str, int]:
        """Return the term of each lease on the node's disk. The node must be stopped."""
        found = inspect(self.data)
        assert found.problems == ()
        registers = {one.key: one.value for one in found.registers if one.value is not None}
        return {key.removeprefix(LEASE): value.term for key, value in registers.items()}


class Holder(Process):
    """A candidate that runs in a separate process (see ``support.holder``)."""

    def __init__(self, place: Place, folder: Path, number: int) -> None:
        super().__init__(place, folder / f"holder-{number}.log")
        self.events = folder / f"holder-{number}.jsonl"

    def history(self) -> list[Event]:
        """Return the events that the holder has recorded so far."""
        return read_history([self.events]) if self.events.exists() else []

    def wait(self, kind: Kind, since_ms: float = 0.0, what: str = "") -> Event:
        """Wait for the first event of the given kind that occurs at or after ``since_ms``."""

        def found() -> Event | None:
            is_running = self.is_running
            first = next((e for e in self.history() if e.kind is kind and e.at_ms >= since_ms), None)
            if first is None and not is_running:
                raise AssertionError("the holder has exited")
            return first

        try:
            event = until(what or f"{kind} of {self.events.stem}", found)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{show(self.history())}\n{self.tail()}") from None
        assert event is not None
        return event

    def kinds(self, since_ms: float = 0.0) -> set[Kind]:
        """Return the kinds of events recorded since ``since_ms``."""
        return {event.kind for event in self.history() if event.at_ms >= since_ms}


@dataclass
class Quorum:
    """A set of real node processes, together with the lease holders that use them.

    Attributes:
        places: The network location of each node.
        own: The network location of the test's own client.
        environment: Environment variables for every process.
        options: Command-line flags for every node.
        folder: The directory for data and logs.
    """

    folder: Path
    places: Sequence[Place]
    own: Place = field(default_factory=Place)
    nodes: list[Node] = field(default_factory=list)
    holders: list[Holder] = field(default_factory=list)
    environment: dict[str, str] = field(default_factory=dict)
    options: tuple[str, ...] = ()
    cluster: str = field(default_factory=lambda: str(uuid.uuid4()))
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    def __post_init__(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        free = free_ports(3 * len(self.places))
        for i, place in enumerate(self.places):
            ports = ALL_PORTS if place.prefix else (free[3 * i], free[3 * i + 1], free[3 * i + 2])
            self.nodes.append(Node(f"node-{i}", self.folder / f"node-{i}", place, ports))

    def endpoints(self, *first: int) -> str:
        """Return the client endpoints of all nodes, starting with those in ``first``."""
        order = [*first, *(i for i in range(len(self.nodes)) if i not in first)]
        return ",".join(self.nodes[i].endpoint for i in order)

    def command(self, node: Node, *options: str) -> list[str]:
        """Return the command line that starts ``node``."""
        peers = ",".join(f"{other.name}={other.peer_address}" for other in self.nodes)
        return [
            *node.wrapper,
            *(sys.executable, "-m", "leaderlease", "node", "--name", node.name, "--data", str(node.data)),
            *("--peers", peers, "--cluster", self.cluster, "--bootstrap", "--auto-declare"),
            *("--listen-client", f"{node.place.host}:{node.client_port}"),
            *("--listen-peer", f"{node.place.host}:{node.peer_port}"),
            *("--listen-http", f"{node.place.host}:{node.http_port}", *self.options, *options),
        ]

    def start(self, *nodes: Node) -> None:
        """Start the given nodes, or all by default, and wait until every running node is ready."""
        for node in nodes or self.nodes:
            self.launch(node)
        self.wait_ready()

    def launch(self, node: Node) -> None:
        """Start one node without waiting for it."""
        node.launch(self.command(node), {**self.environment, **node.environment})

    def wait_ready(self) -> None:
        """Wait until every running node is ready."""
        for node in [node for node in self.nodes if node.is_running]:
            until(f"{node.name} is ready", node.is_ready)

    def hold(self, lease: str, *options: str, at: int = 0, others: bool = True) -> Holder:
        """Start a holder process on the same machine as node ``at``.

        The holder tries that node first, and tries the other nodes only if ``others`` is true.
        """
        holder = Holder(self.places[at], self.folder, next(self._numbers))
        endpoints = self.endpoints(at) if others else self.nodes[at].endpoint
        command = [
            *(sys.executable, "-m", "support.holder", "--endpoints", endpoints, "--lease", lease),
            *("--log", str(holder.events), "--identity", holder.events.stem, *options),
        ]
        holder.launch(command, self.environment)
        self.holders.append(holder)
        return holder

    def ask(self, question: Callable[[leaderlease.Client], Awaitable[T]], *first: int) -> T:
        """Call the function ``question`` with a new client, and return its result."""

        async def ask() -> T:
            async with leaderlease.connect(self.endpoints(*first), wait=PATIENCE_S) as client:
                return await question(client)

        return self.own.call(lambda: asyncio.run(ask()))

    def verify(self, lease: str, term: int) -> bool:
        """Check with a majority of nodes whether ``term`` is the lease's current term."""
        return bool(self.ask(lambda client: client.verify(lease, term)))

    def serving(self, holder: Holder) -> Node:
        """Wait until the holder is connected to exactly one node, and return that node."""
        return until("the holder has one connection", lambda: len(nodes := self._connected(holder)) == 1 and nodes[0])

    def _connected(self, holder: Holder) -> list[Node]:
        assert holder.process is not None
        command = [*holder.place.prefix, "ss", "-tnpH", "state", "established"]
        lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
        peers = [line.split()[3] for line in lines if f"pid={holder.process.pid}," in line]
        return [node for peer in peers for node in self.nodes if node.endpoint in peer]

    def history(self) -> list[Event]:
        """Return the events that all holders and their fenced resources have recorded so far."""
        files = [holder.events for holder in self.holders if holder.events.exists()]
        return read_history([*files, *self.folder.glob("*.writes.jsonl")])

    def close(self) -> None:
        """Kill all holders and nodes."""
        for process in (*self.holders, *self.nodes):
            process.kill()


def enter_network(namespace: Path) -> None:
    """Move the calling thread to a network namespace permanently."""
    with namespace.open("rb") as file:
        if _libc.setns(file.fileno(), _CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter network namespace {namespace.name}")
