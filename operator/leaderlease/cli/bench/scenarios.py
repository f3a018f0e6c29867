"""The ``leaderlease bench`` scenarios, which run load generators as subprocesses and return measurements.

- The load generator never runs in the process being measured. The nodes' CPU time and memory usage are read from the
  kernel.
- Scenarios report their failure counts, because performance figures are meaningless without them.
"""

import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from leaderlease.cli.bench.raw_load import quantile
from leaderlease.errors import QuorumUnavailable
from leaderlease.local.quorum import LocalNode, LocalQuorum

LOAD_TIMEOUT_S: Final = 120.0
"""Time limit for one load process, from start to result."""
FSYNC_WRITES: Final = 400
GENERATOR: Final = (sys.executable, "-P", "-m", "leaderlease.cli.bench.sdk_load")

_TICKS: Final = os.sysconf("SC_CLK_TCK")
_PAGE: Final = os.sysconf("SC_PAGE_SIZE")
CLIENT: Final = """
import asyncio, sys, leaderlease
async def main():
    async with leaderlease.connect(sys.argv[1].split(",")) as client:
        lease = await client.acquire(sys.argv[2], "bench", duration="3s")
        await asyncio.sleep(2)
        print(open("/proc/self/statm").read().split()[1], lease.term, flush=True)
        await lease.release()
asyncio.run(main())
"""
"""A minimal program that holds one lease, used to measure the SDK's memory footprint."""


class Sizes(msgspec.Struct, frozen=True):
    """The workload sizes for the benchmark scenarios. The ``QUICK`` preset is only large enough for a smoke test."""

    acquires: int = 1500
    handovers: int = 100
    cycle_clients: int = 100
    cycle_s: float = 5.0
    renew_sessions: int = 30
    renew_leases: int = 400
    renew_s: float = 5.0
    renew_pace: float = 30_000
    crash_trials: int = 100
    crash_at_once: int = 10
    crash_ms: int = 1000
    node_kill_clients: int = 6
    node_kill_held: int = 10
    node_kill_s: float = 2.0
    leases: int = 10_000
    idle_leases: int = 100
    idle_s: float = 15.0
    tls_sessions: int = 10_000
    tls_sessions_s: float = 30.0
    change_sessions: int = 100
    change_ms: int = 1000
    catch_up_registers: int = 100_000
    start_registers: int = 200_000
    vacant_registers: int = 1_000_000
    compact_registers: int = 1_000_000


QUICK: Final = Sizes(
    acquires=40,
    handovers=5,
    cycle_clients=6,
    cycle_s=0.3,
    renew_sessions=3,
    renew_leases=50,
    renew_s=0.3,
    renew_pace=1_000,
    crash_trials=2,
    crash_at_once=2,
    crash_ms=500,
    node_kill_clients=3,
    node_kill_held=2,
    node_kill_s=0.5,
    leases=200,
    idle_leases=6,
    idle_s=0.5,
    tls_sessions=50,
    tls_sessions_s=1.0,
    change_sessions=4,
    change_ms=3000,
    catch_up_registers=2_000,
    start_registers=2_000,
    vacant_registers=12_000,
    compact_registers=12_000,
)

Argument = str | float | Sequence[str]
"""An argument of a load process, which gets it as JSON."""


class Load:
    """A load generator subprocess.

    Args:
        kind: The name of a workload function in ``sdk_load.KINDS``.
        generator: The command line that starts the load generator.
        arguments: Keyword arguments for the workload function.
    """

    def __init__(self, kind: str, generator: Sequence[str] = GENERATOR, **arguments: Argument) -> None:
        self._kind = kind
        # A pipe could fill up, because this output is read only at the end.
        self._errors = tempfile.TemporaryFile("w+")  # noqa: SIM115
        self.process = subprocess.Popen(
            [*generator, kind, json.dumps(arguments)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            text=True,
        )

    def wait_for(self, word: str) -> None:
        """Wait until the process prints a line that consists of ``word``.

        Raises:
            QuorumUnavailable: The process exited first.
        """
        assert self.process.stdout is not None
        for line in self.process.stdout:
            if line.strip() == word:
                return
        raise self._failure()

    def result(self) -> Any:
        """Close the process's standard input, wait for it to exit, and return its measurements.

        Raises:
            QuorumUnavailable: The process failed or timed out.
        """
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.close()
        watchdog = threading.Timer(LOAD_TIMEOUT_S, self.process.kill)
        watchdog.start()
        try:
            output = self.process.stdout.read()
            code = self.process.wait()
        finally:
            watchdog.cancel()
        if code:
            raise self._failure()
        self._close()
        return json.loads(output.strip().splitlines()[-1])

    def kill(self) -> None:
        """Kill the load generator with SIGKILL and wait for it to exit."""
        self.process.kill()
        self.process.wait()
        self._close()

    def _failure(self) -> QuorumUnavailable:
        code = self.process.wait()
        self._errors.seek(0)
        why = (self._errors.read().strip().splitlines() or [f"it exited with code {code}"])[-1]
        self._close()
        return QuorumUnavailable(f"bench: workload {self._kind!r} failed: {why}")

    def _close(self) -> None:
        for stream in (self.process.stdin, self.process.stdout, self._errors):
            if stream is not None:
                stream.close()


@dataclass(eq=False)
class Bench:
    """The system under test and the benchmark settings.

    Attributes:
        endpoints: The addresses that clients connect to.
        quorum: The local quorum, or None if the quorum is remote. If None, measurements that need access to the node
            processes are skipped.
        sizes: The workload sizes.
        generator: The command line that starts the load generator. Override it to benchmark a different system.
    """

    endpoints: list[str]
    quorum: LocalQuorum | None
    sizes: Sizes
    generator: Sequence[str] = GENERATOR

    @property
    def nodes(self) -> list[LocalNode]:
        """The running local nodes."""
        return [node for node in self.quorum.nodes if node.is_running] if self.quorum is not None else []

    def start(self, kind: str, **arguments: Argument) -> Load:
        """Start a load generator process. By default, it sends requests to all endpoints."""
        return Load(kind, self.generator, **{"endpoints": self.endpoints, **arguments})

    def run(self, kind: str, **arguments: Argument) -> Any:
        """Run a load generator process to completion and return its measurements."""
        return self.start(kind, **arguments).result()


def acquire(bench: Bench) -> dict[str, float]:
    """Measure the acquire latency of one client that takes the same lease again at once."""
    result = bench.run("acquire", prefix=fresh("acquire"), count=bench.sizes.acquires)
    return {"p50": result["p50_ms"], "p99": result["p99_ms"]}


def prepared(bench: Bench) -> dict[str, float]:
    """Measure a single client's acquire latency for leases that have been vacant for a moment."""
    result = bench.run("prepared", prefix=fresh("prepared"), count=bench.sizes.acquires)
    return {"p50": result["p50_ms"], "p99": result["p99_ms"]}


def _finished(bench: Bench, load: Load) -> tuple[dict[str, Any], float]:
    """Wait for a load generator, and return its result and the nodes' total CPU seconds during the measurement.

    The measurement lasts from the generator's "ready" line to its "done" line.
    """
    load.wait_for("ready")
    before = cpu_seconds(bench.nodes)
    load.wait_for("done")
    spent = cpu_seconds(bench.nodes) - before
    return load.result(), spent


def cycles(bench: Bench) -> dict[str, float]:
    """Measure the throughput of many clients that each acquire and release their own lease in a closed loop."""
    sizes = bench.sizes
    load = bench.start("cycles", prefix=fresh("cycle"), clients=sizes.cycle_clients, seconds=sizes.cycle_s)
    result, spent = _finished(bench, load)
    measured = {
        "per_second": result["per_second"],
        "p50": result["p50_ms"],
        "p99": result["p99_ms"],
        "failures": result["failures"],
        "load_cpu_s_per_1000": 1000 * result["cpu_s"] / max(1, result["cycles"]),
    }
    if bench.nodes:
        measured["cpu_s_per_1000"] = 1000 * spent / max(1, result["cycles"])
    return measured


def renewals(bench: Bench) -> dict[str, float]:
    """Measure the maximum renewal throughput, and then the renewal latency at half the target throughput."""
    sizes = bench.sizes
    load = bench.start(
        "renewals",
        prefix=fresh("renew"),
        sessions=sizes.renew_sessions,
        leases=sizes.renew_leases,
        seconds=sizes.renew_s,
        pace=sizes.renew_pace,
    )
    result, spent = _finished(bench, load)
    measured = {
        "per_second": result["per_second"],
        "half_p99": result["p99_ms"],
        "failures": result["failures"],
    }
    if bench.nodes:
        measured["cpu_s_per_1000"] = 1000 * spent / max(1, result["renewed"])
    return measured


def crash(bench: Bench) -> dict[str, float]:
    """Kill lease holders, and measure by how much the failover time exceeds the lease duration."""
    sizes = bench.sizes
    delays: list[float] = []
    for start in range(0, sizes.crash_trials, sizes.crash_at_once):
        count = min(sizes.crash_at_once, sizes.crash_trials - start)
        delays += _crash_wave(bench, fresh("crash"), count)
    extra = [delay - sizes.crash_ms for delay in delays]
    return {"p50": quantile(extra, 0.5), "p99": quantile(extra, 0.99), "trials": len(extra)}


def _crash_wave(bench: Bench, prefix: str, count: int) -> list[float]:
    endpoints = bench.endpoints
    duration_ms = bench.sizes.crash_ms
    names = [f"bench/{prefix}-{i}" for i in range(count)]
    holders = [bench.start("holder", name=name, duration_ms=duration_ms) for name in names]
    killed: dict[str, float] = {}
    try:
        for one in holders:
            one.wait_for("ready")
        rotated = [*endpoints[1:], *endpoints[:1]]
        waiting = bench.start("candidates", endpoints=rotated, names=names, duration_ms=duration_ms)
        waiting.wait_for("ready")
        for name, one in zip(names, holders, strict=True):
            # Kill at a random moment between two keepalives, which are a third of the duration apart.
            time.sleep(random.uniform(0, duration_ms / 3000))
            killed[name] = time.monotonic()
            one.kill()
    finally:
        for one in holders:
            one.kill()
    granted = waiting.result()["granted"]
    return [1000 * (granted[name] - killed[name]) for name in names]


def release(bench: Bench) -> dict[str, float]:
    """Measure the time from a lease's release until it is granted to a candidate waiting at another node."""
    result = bench.run("handover", prefix=fresh("release"), count=bench.sizes.handovers)
    return {"p50": result["p50_ms"], "p99": result["p99_ms"]}


def node_kill(bench: Bench) -> dict[str, float]:
    """Measure the impact of killing one node while clients on every node acquire, release and hold leases."""
    sizes = bench.sizes
    quorum = bench.quorum
    assert quorum is not None
    load = bench.start("steady", prefix=fresh("steady"), clients=sizes.node_kill_clients, held=sizes.node_kill_held)
    load.wait_for("ready")
    time.sleep(sizes.node_kill_s / 2)
    quorum.kill(quorum.nodes[0])
    time.sleep(sizes.node_kill_s)
    # Wait longer than the duration, so that a lease that is not renewed expires.
    time.sleep(3.5)
    result = load.result()
    quorum.start_node(quorum.nodes[0])
    quorum.wait_ready()
    pauses = {int(at): pause for at, pause in result["pauses_ms"].items()}
    return {
        "lost": result["lost"],
        "failed": result["failed"],
        "pause_others": max(pause for at, pause in pauses.items() if at),
        "pause_own": pauses[0],
    }


def capacity(bench: Bench) -> dict[str, float]:
    """Measure a node's memory use and metrics scrape time while many leases are held.

    Also measure the memory use of a client that holds a single lease.
    """
    sizes = bench.sizes
    sessions = len(bench.endpoints)
    load = bench.start(
        "hold", prefix=fresh("hold"), sessions=sessions, leases=sizes.leases // sessions, duration_ms=60_000
    )
    load.wait_for("ready")
    node_mib = max(rss_mib(node) for node in bench.nodes)
    scrapes = [_scrape_ms(node) for node in bench.nodes for _ in range(3)]
    load.result()
    client = subprocess.run(
        [sys.executable, "-c", CLIENT, ",".join(bench.endpoints), f"bench/{fresh('client')}"],
        capture_output=True,
        text=True,
        check=True,
        timeout=LOAD_TIMEOUT_S,
    )
    client_mib = int(client.stdout.split()[0]) * _PAGE / 2**20
    return {"node_mib": node_mib, "client_mib": client_mib, "scrape_ms": max(scrapes)}


def idle(bench: Bench) -> dict[str, float]:
    """Measure the nodes' CPU usage while clients hold 3-second leases.

    The measurement runs first with one session per node, and then with one session per lease.
    """
    sizes = bench.sizes
    nodes = len(bench.endpoints)
    return {
        "node_percent": _idle_percent(bench, nodes, sizes.idle_leases // nodes),
        "many_percent": _idle_percent(bench, sizes.idle_leases, 1),
    }


def _idle_percent(bench: Bench, sessions: int, leases: int) -> float:
    sizes = bench.sizes
    load = bench.start("hold", prefix=fresh("idle"), sessions=sessions, leases=leases, duration_ms=3000)
    load.wait_for("ready")
    time.sleep(min(2.0, sizes.idle_s))
    before = [cpu_seconds([node]) for node in bench.nodes]
    started = time.monotonic()
    time.sleep(sizes.idle_s)
    elapsed = time.monotonic() - started
    shares = [cpu_seconds([node]) - b for node, b in zip(bench.nodes, before, strict=True)]
    load.result()
    return 100 * max(shares) / elapsed


SCENARIOS: Final[Mapping[str, Callable[[Bench], dict[str, float]]]] = {
    "acquire": acquire,
    "prepared": prepared,
    "cycles": cycles,
    "renewals": renewals,
    "release": release,
    "crash": crash,
    "capacity": capacity,
    "idle": idle,
    "node-kill": node_kill,
}
LOCAL_ONLY: Final = frozenset({"capacity", "idle", "node-kill"})
"""Scenarios that require direct access to the node processes."""


def fresh(kind: str) -> str:
    """Return a new, unique prefix for lease names."""
    return f"{kind}-{uuid.uuid4().hex[:8]}"


def cpu_seconds(nodes: Sequence[LocalNode]) -> float:
    """Return the total user and system CPU time that the node processes have used, in seconds."""
    total = 0
    for node in nodes:
        assert node.process is not None
        fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
        total += int(fields[11]) + int(fields[12])
    return total / _TICKS


def rss_mib(node: LocalNode) -> float:
    """Return a node process's resident memory in MiB."""
    assert node.process is not None
    return int(Path(f"/proc/{node.process.pid}/statm").read_text().split()[1]) * _PAGE / 2**20


def peak_mib(node: LocalNode) -> float:
    """Return the most resident memory that a node process has had, in MiB."""
    assert node.process is not None
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024


def _scrape_ms(node: LocalNode) -> float:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # HTTP_PROXY would apply to localhost, too
    started = time.perf_counter()
    with direct.open(f"http://127.0.0.1:{node.http_port}/metrics", timeout=10) as answer:
        answer.read()
    return 1000 * (time.perf_counter() - started)


def fsync_ms(directory: Path) -> dict[str, float]:
    """Measure the latency of appending 4 KiB to a file in ``directory`` and calling fdatasync."""
    path = directory / f"fsync-{uuid.uuid4().hex}"
    took = []
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        for _ in range(FSYNC_WRITES):
            started = time.perf_counter()
            os.write(descriptor, b"\0" * 4096)
            os.fdatasync(descriptor)
            took.append(1000 * (time.perf_counter() - started))
    finally:
        os.close(descriptor)
        path.unlink()
    return {"p50": quantile(took, 0.5), "p99": quantile(took, 0.99), "mean": statistics.mean(took)}
