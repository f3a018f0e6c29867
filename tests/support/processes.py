"""Real node and holder processes, on loopback or in one network namespace per machine (``support.network``).

``Quorum`` is not built on ``LocalQuorum``, which would then need namespaces, versions and settings for tests alone.

- No process or namespace outlives the test, whatever its outcome.
- Every wait is for a condition and has a timeout. The timeout only stops a test that has already failed.
"""

import asyncio
import ctypes
import http.client
import json
import shlex
import shutil
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any, Self

import leaderlease
from leaderlease.local.ports import free_ports
from leaderlease.local.quorum import STOP_TIMEOUT_S
from leaderlease.node.storage.inspect import inspect
from leaderlease.paxos.register import LEASE
from support.checkers.belief import check_belief
from support.checkers.history import Event, Kind, read_history, show
from support.checkers.terms import check_tokens
from support.commands import Ran
from support.program import Program
from support.releases import CURRENT
from support.vanishing import of_threads
from support.waiting import PATIENCE_S, until

TESTS = Path(__file__).parents[1]
PROBE_TIMEOUT_S = 1.0
"""The timeout for a request to a node that may hang."""
COMMAND_TIMEOUT_S = 4 * PATIENCE_S
DURATION = "15s"
"""The duration of a holder's lease, unless expiry is the subject. A busy machine does not cost such a lease."""
EXPIRES = ("--duration", "5s")
"""The options of a holder whose lease the test wants to see expire."""
IN_FLIGHT_MS = 1_000
"""A renewal that arrives this soon after a fault may have been granted before it."""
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

    def call[T](self, function: Callable[[], T]) -> T:
        """Run a function in this network namespace."""
        return function() if self.thread is None else self.thread.submit(function).result()


class Process(Program):
    """A program that runs in a ``Place`` and can be paused and resumed.

    Attributes:
        code: The version of LeaderLease, which takes effect the next time the process starts.
        stops: The start and end time of each pause that the test caused.
    """

    def __init__(self, place: Place, log: Path) -> None:
        super().__init__(log.stem, log)
        self.place = place
        self.code = CURRENT
        self.stops: list[tuple[float, float]] = []
        self._stopped_ms: float | None = None

    def launch(
        self, command: Sequence[str], environment: Mapping[str, str] | None = None, cwd: Path | None = TESTS
    ) -> None:
        """Start the process without waiting. ``environment`` overrides inherited environment variables."""
        variables = {**self.code.environment(), **self.place.environment, **(environment or {})}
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
        except OSError, IndexError:
            return 0.0


class Node(Process):
    """A real node process. A change of an attribute takes effect the next time the node starts.

    Attributes:
        peers: The nodes that its settings list, including itself.
        settings: Further entries of its settings file.
        state: The state directory of its user, which has the default of ``--known-clusters`` and outlives its disk.
        wrapper: A command prefix.
        environment: Extra environment variables.
        host_name: The hostname that clients and other members use to reach the node.
        should_run: Whether the test has started the node, and has neither ended it nor seen it exit since.
    """

    def __init__(self, data: Path, place: Place) -> None:
        super().__init__(place, data.with_suffix(".log"))
        self.data = data
        self.state = data.with_suffix(".state")
        self.host_name = place.host
        self.listen_from(free_ports())
        self.peers: Sequence[Node] = [self]
        self.settings: dict[str, str] = {}
        self.wrapper: tuple[str, ...] = ()
        self.environment: dict[str, str] = {}
        self.should_run = False

    def listen_from(self, port: int) -> None:
        """Serve clients on ``port``, and peers and HTTP on the next two ports."""
        self.client_port, self.peer_port, self.http_port = port, port + 1, port + 2

    @property
    def endpoint(self) -> str:
        """The node's address for clients."""
        return f"{self.host_name}:{self.client_port}"

    @property
    def peer_address(self) -> str:
        """The node's address for other members."""
        return f"{self.host_name}:{self.peer_port}"

    def kill(self) -> None:
        self.should_run = False
        super().kill()

    def exit_code(self) -> int:
        self.should_run = False
        return super().exit_code()

    def lose_disk(self) -> None:
        """Kill the node, and delete its data directory."""
        self.kill()
        if self.data.exists():
            shutil.rmtree(self.data)

    def get(self, path: str, timeout_s: float = PATIENCE_S) -> tuple[int, Any]:
        """Send an HTTP GET from the node's own namespace. Return (0, None) if there is no timely response."""
        return self.place.call(lambda: self._get(path, timeout_s))

    def get_from_this_thread(self, path: str) -> tuple[int, Any]:
        """Like ``get``, but without blocking other callers. Moves this thread to the node's namespace permanently."""
        self.place.enter()
        return self._get(path, PROBE_TIMEOUT_S)

    def _get(self, path: str, timeout_s: float) -> tuple[int, Any]:
        connection = http.client.HTTPConnection(self.place.host, self.http_port, timeout=timeout_s)
        try:
            connection.request("GET", path)
            answer = connection.getresponse()
            body = answer.read()
            return answer.status, json.loads(body) if path.startswith("/v1") and answer.status == 200 else body
        except OSError, http.client.HTTPException:
            return 0, None
        finally:
            connection.close()

    def is_ready(self) -> bool:
        """Return whether ``/readyz`` responds with 200."""
        if not self.is_running:
            raise AssertionError(f"{self.name} ended:\n{self.tail()}")
        return self.get("/readyz", PROBE_TIMEOUT_S)[0] == 200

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

    def check_kept(self) -> None:
        """Wait for a new renewal, and assert that the holder has never lost its lease."""
        since_ms = boot_ms() + IN_FLIGHT_MS
        until(f"{self.name} renews", lambda: Kind.RENEWED in self.kinds(since_ms) or Kind.UNBELIEVE in self.kinds())
        assert Kind.UNBELIEVE not in self.kinds(), show(self.history())
        assert len({event.term for event in self.history() if event.kind is not Kind.ASKED}) == 1

    def kinds(self, since_ms: float = 0.0) -> set[Kind]:
        """Return the kinds of events recorded since ``since_ms``."""
        return {event.kind for event in self.history() if event.at_ms >= since_ms}


@dataclass
class Quorum:
    """Real nodes, and the holders that use them. A ``with`` block starts the nodes, and ends every process at its end.

    Each node starts from a settings file, as in docs/hosts.md, and by default admits every client.

    Attributes:
        folder: The directory for data and logs.
        size: The number of the first members, on loopback.
        places: The network location of each of the first members, instead of ``size``.
        is_on_hosts: Whether the nodes guard against a second bootstrap as in production, which delays the first by
            seconds. They then get ``--bootstrap`` only from ``start``, and a ``with`` block ends with SIGKILL.
            Otherwise they run as those of ``leaderlease dev``: always with ``--bootstrap``, and they stop cleanly.
        auto_declare: Whether clients may acquire undeclared leases.
        own: The network location of the test's own client.
        environment: Environment variables for every process.
        options: Command-line flags for every node.
    """

    folder: Path
    size: int = 3
    _: KW_ONLY
    places: Sequence[Place] = ()
    is_on_hosts: bool = False
    auto_declare: bool = True
    own: Place = field(default_factory=Place)
    environment: dict[str, str] = field(default_factory=dict)
    options: tuple[str, ...] = ()
    cluster: str = field(default_factory=lambda: str(uuid.uuid4()))

    def __post_init__(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        places = self.places or [Place() for _ in range(self.size)]
        self.nodes = [Node(self.folder / f"node-{i}", place) for i, place in enumerate(places)]
        self.holders: list[Holder] = []
        for node in self.nodes:
            node.peers = list(self.nodes)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *unused: object) -> None:
        with closing(self):
            if not self.is_on_hosts:
                self.stop()

    @property
    def endpoints(self) -> list[str]:
        """The client endpoint of each node."""
        return [node.endpoint for node in self.nodes]

    def endpoints_from(self, *first: int) -> str:
        """Return the client endpoints of all nodes as one string, starting with those in ``first``."""
        order = [*first, *(i for i in range(len(self.nodes)) if i not in first)]
        return ",".join(self.nodes[i].endpoint for i in order)

    def add(self) -> Node:
        """Return one more node on loopback, without starting it. Its peers are those of the first node."""
        node = Node(self.folder / f"node-{len(self.nodes)}", Place())
        node.peers = [*self.nodes[0].peers, node]
        self.nodes.append(node)
        return node

    def command(self, node: Node, *options: str) -> list[str]:
        """Write the settings file of ``node``, and return the command line that starts the node."""
        settings = {
            "name": node.name,
            "data": str(node.data),
            "cluster": self.cluster,
            "auto-declare": self.auto_declare,
            **({"auth": "open"} if self.is_on_hosts else {"bootstrap": True, "bootstrap-listen": 0}),
            "listen-client": f"{node.place.host}:{node.client_port}",
            "listen-peer": f"{node.place.host}:{node.peer_port}",
            "listen-http": f"{node.place.host}:{node.http_port}",
            **node.settings,
        }
        peers = {peer.name: peer.peer_address for peer in node.peers}
        file = node.log.with_suffix(".toml")
        file.write_text(f"{_toml(settings)}[peers]\n{_toml(peers)}")
        return [*node.wrapper, *node.code.command, "node", "--config", str(file), *self.options, *options]

    def launch(self, node: Node, *options: str) -> None:
        """Start one node without waiting for it."""
        variables = {"XDG_STATE_HOME": str(node.state), **self.environment, **node.environment}
        node.launch(self.command(node, *options), variables)
        node.should_run = True

    def launch_all(self) -> None:
        """Start every node without waiting for it."""
        for node in self.nodes:
            self.launch(node)

    def start(self, *nodes: Node) -> None:
        """Start the given nodes, or all by default, with ``--bootstrap``, and wait until they are ready."""
        for node in nodes or self.nodes:
            self.launch(node, "--bootstrap")
        self.wait_ready()

    def join(self, node: Node, *options: str) -> None:
        """Start a node with an empty disk, and wait until its running peers list it as a learner."""
        node.lose_disk()
        others = [peer for peer in node.peers if peer.should_run]
        self.launch(node, "--join", *options)

        def is_listed_by(other: Node) -> bool:
            assert node.is_running, f"{node.name} ended:\n{node.tail()}"
            listed = [(one["name"], one["role"], one["is_reachable"]) for one in other.get("/v1/members")[1]["nodes"]]
            return (node.name, "Learner", True) in listed

        assert others, f"{node.name} has no running peer"
        until(f"{node.name} is a learner", lambda: all(map(is_listed_by, others)))

    def wait_ready(self) -> None:
        """Wait until every node that should run is ready."""
        for node in self.nodes:
            if node.should_run:
                until(f"{node.name} is ready", node.is_ready)

    def hold(self, lease: str, *options: str, at: int = 0) -> Holder:
        """Start a holder process on the same machine as node ``at``, which it tries first."""
        holder = Holder(self.nodes[at].place, self.folder, len(self.holders))
        command = [
            *(sys.executable, "-m", "support.holder", "--endpoints", self.endpoints_from(at), "--lease", lease),
            *("--log", str(holder.events), "--identity", holder.events.stem, "--duration", DURATION, *options),
        ]
        holder.launch(command, self.environment)
        self.holders.append(holder)
        return holder

    def ask[T](self, question: Callable[[leaderlease.Client], Awaitable[T]], *first: int) -> T:
        """Call the function ``question`` with a new client, and return its result."""

        async def ask() -> T:
            async with leaderlease.connect(self.endpoints_from(*first), wait=PATIENCE_S) as client:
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

    def check_holders(self) -> None:
        """Fail if two holders overlapped, if terms did not increase, or if no holder ever led."""
        history = self.history()
        check_belief(history)
        check_tokens(history)

    def stop(self) -> None:
        """Stop all nodes at once with SIGTERM, also paused ones, and kill those that do not exit in time."""
        running = [node for node in self.nodes if node.is_running]
        for node in running:
            node.go_on()
            node.signal(signal.SIGTERM)
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for node in running:
            with suppress(subprocess.TimeoutExpired):
                node.process.wait(max(0.0, deadline - time.monotonic()))
            node.kill()

    def close(self) -> None:
        """Kill all holders and nodes."""
        for process in (*self.holders, *self.nodes):
            process.kill()


def wait_connected(members: Sequence[Node]) -> None:
    """Wait until each of these nodes reaches all of them. Readiness requires only a majority."""

    def healthy(node: Node) -> int:
        return node.get("/v1/quorum")[1]["members_healthy"] if node.is_ready() else 0

    until("all members are connected", lambda: {healthy(node) for node in members} == {len(members)})


def type_in(line: str, nodes: Sequence[Node] = ()) -> Ran:
    """Run a line that begins with ``leaderlease``, with the endpoints of these nodes on loopback."""
    endpoints = ("--endpoints", ",".join(node.endpoint for node in nodes)) if nodes else ()
    command = [*CURRENT.python, "-m", *shlex.split(line), *endpoints]
    done = subprocess.run(command, env=CURRENT.environment(), capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S)
    return Ran(done.returncode, done.stdout, done.stderr)


def succeed(line: str, nodes: Sequence[Node] = ()) -> Ran:
    """Like ``type_in``, and assert that the command exits with code 0."""
    ran = type_in(line, nodes)
    assert ran.code == 0, ran
    return ran


def _toml(table: Mapping[str, object]) -> str:
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())


def enter_network(namespace: Path) -> None:
    """Move the calling thread to a network namespace permanently."""
    with namespace.open("rb") as file:
        if _libc.setns(file.fileno(), _CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter network namespace {namespace.name}")
