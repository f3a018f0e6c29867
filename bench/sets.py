"""Measures shards and locks by key: ``python bench/sets.py [--scale 0.1] [PART...]``.

Each part starts three nodes of its own on 127.0.0.1. Leases last 3 s, or 15 s in ``rest``. Elsewhere, a candidate for
shards is either a process with the SDK, or a sidecar with the application of examples/shards.yaml. The time of a join
includes their start.

To measure an earlier release, set PYTHONPATH to the folder ``operator`` of its checkout.
"""

import argparse
import asyncio
import contextlib
import json
import math
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import sidecar
import uvloop
import yaml

import leaderlease
from leaderlease import blocking
from leaderlease.cli.bench.raw_load import summary
from leaderlease.cli.bench.scenarios import cpu_seconds
from leaderlease.client.core.balance import view_of
from leaderlease.conventions.sets import SEATS_MAX, SHARDS_MAX
from leaderlease.local.ports import free_ports
from leaderlease.local.quorum import LocalQuorum

QUEUES = "bench/queues"
JOBS = "bench/jobs"
DURATION = "3s"
SHARDS = 64
CANDIDATES = 5
TRIALS = 5
UPDATES = 2
LOCKS = 2_000
KEYS = 200_000
KEYS_AT_ONCE = 64
READ_S = 10
REST_DURATION = "15s"
REST_CANDIDATES = (13, SEATS_MAX)
CALM_S = 70
"""After a contested attempt, a client repeats its release for about a minute."""
REST_S = 45
POLL_S = 0.05
WAIT_MAX_S = 60
EXAMPLE = Path(__file__).parents[1] / "examples" / "shards.yaml"
OWNER = f"""
import asyncio, contextlib, signal, sys
import leaderlease

async def work(shard, lease):
    await asyncio.Event().wait()

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with leaderlease.connect(sys.argv[2:]) as client:
        await client.shards({QUEUES!r}, sys.argv[1], work)

with contextlib.suppress(asyncio.CancelledError):
    asyncio.run(main())
"""
Process = subprocess.Popen[bytes]


class Site:
    """A quorum with one set, and processes that end with it."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="leaderlease-sets-")))
        self.quorum = stack.enter_context(LocalQuorum(self._folder / "quorum"))
        self.client = stack.enter_context(blocking.connect(self.quorum.endpoints))

    def start_python(self, code: str, *arguments: str, **variables: str) -> Process:
        command = [sys.executable, "-c", code, *arguments]
        return self._own(subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.DEVNULL))

    def start_sidecar(self, endpoints: list[str], *options: str) -> tuple[Process, int]:
        """Return the process and its port."""
        port = free_ports()
        process, _ = sidecar.start(",".join(endpoints), port, self._folder / str(port), *options)
        return self._own(process), port

    def _own(self, process: Process) -> Process:
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process


@contextlib.contextmanager
def site_with(name: str, duration: str = DURATION, **kind: Any) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        site = Site(stack)
        site.client.declare(name, duration=duration, **kind)
        yield site


def wait(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_MAX_S
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"no result after {WAIT_MAX_S} s")
        time.sleep(POLL_S)


class Candidates:
    """The candidates for the shards. ``grants`` has each shard and term that was seen during a wait."""

    def __init__(self, site: Site, kind: str) -> None:
        self._kind = kind
        self.running: dict[str, list[Process]] = {}
        self.grants: set[tuple[int, int]] = set()
        self._site = site
        self._started = 0

    def join(self) -> None:
        self._started += 1
        name, site = f"candidate-{self._started}", self._site
        endpoints = random.sample(site.quorum.endpoints, len(site.quorum.endpoints))
        if self._kind == "SDK":
            self.running[name] = [site.start_python(OWNER, name, *endpoints)]
            return
        (code,) = (body["data"]["app.py"] for body in yaml.safe_load_all(EXAMPLE.read_text()) if "data" in body)
        probed = free_ports()
        process, port = site.start_sidecar(endpoints, "--shards=queues", f"--identity={name}", f"--app-port={probed}")
        code = code.replace('("", 8080)', f'("127.0.0.1", {probed})')
        self.running[name] = [process, site.start_python(code, LEADERLEASE_URL=f"http://127.0.0.1:{port}")]

    def crash(self) -> None:
        for process in self.running.pop(random.choice(list(self.running))):
            process.kill()

    def stop(self, name: str) -> None:
        for process in self.running.pop(name):
            process.terminate()

    def are_seated(self) -> bool:
        seated, _ = self._look()
        return seated == set(self.running)

    def are_even(self) -> bool:
        """Whether the running candidates own all shards, and none owns two more than another."""
        _, owned = self._look()
        counts = [owned[name] for name in self.running]
        return sum(counts) == SHARDS and max(counts) - min(counts) < 2

    def _look(self) -> tuple[set[str], Counter[str]]:
        view = view_of(SHARDS, self._site.client.list(f"{QUEUES}/", recent=True))
        self.grants |= {(shard, info.term) for shard, info in view.owners.items()}
        seated = {info.holder.name for info in view.seats.values()}
        return seated, Counter(info.holder.name for info in view.owners.values())


@contextlib.contextmanager
def balanced(kind: str) -> Iterator[Candidates]:
    with site_with(QUEUES, shards=SHARDS) as site:
        candidates = Candidates(site, kind)
        for _ in range(CANDIDATES):
            candidates.join()
        wait(candidates.are_even)
        yield candidates


def balance(scale: float) -> None:
    """Kill one of five candidates, and start another."""
    for kind in ("SDK", "sidecar"):
        with balanced(kind) as candidates:
            times_s = {candidates.crash: [], candidates.join: []}
            for event in list(times_s) * math.ceil(TRIALS * scale):
                time.sleep(random.random())  # otherwise each event would directly follow a candidate's step
                began = time.monotonic()
                event()
                wait(candidates.are_even)
                times_s[event].append(time.monotonic() - began)
        for event, found in times_s.items():
            median = statistics.median(found)
            print(f"{kind}: even after a {event.__name__}, s: median {median:.1f}, worst {max(found):.1f}")


def rollout(scale: float) -> None:
    """Replace each candidate by one that starts first. A slow update lets the shards settle after each change."""
    for kind in ("SDK", "sidecar"):
        with balanced(kind) as candidates:
            for pace, is_ready in (("fast", candidates.are_seated), ("slow", candidates.are_even)):
                before, updates = len(candidates.grants), math.ceil(UPDATES * scale)
                for _ in range(updates):
                    for name in random.sample(list(candidates.running), CANDIDATES):
                        candidates.join()
                        wait(is_ready)
                        candidates.stop(name)
                        wait(is_ready)
                    wait(candidates.are_even)
                moves = (len(candidates.grants) - before) / updates / SHARDS
                print(f"{kind}: moves for each shard in a {pace} rolling update: {moves:.2f}")


async def start_and_rest(quorum: LocalQuorum, count: int, scale: float) -> None:
    owned = [0] * count
    attempts: list[str] = []

    async def compete(number: int, client: leaderlease.Client) -> None:
        try_acquire = client.try_acquire

        async def counted(name: str, identity: str) -> Any:
            attempts.append(name)
            return await try_acquire(name, identity)

        async def work(shard: int, lease: leaderlease.Lease) -> None:
            owned[number] += 1
            try:
                await asyncio.Event().wait()
            finally:
                owned[number] -= 1

        client.try_acquire = counted
        await client.shards(QUEUES, f"candidate-{number}", work)

    async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        orders = (random.sample(quorum.endpoints, len(quorum.endpoints)) for _ in range(count))
        clients = [await stack.enter_async_context(leaderlease.connect(order)) for order in orders]
        began = time.monotonic()
        calls = [group.create_task(compete(number, client)) for number, client in enumerate(clients)]
        await asyncio.to_thread(wait, lambda: sum(owned) == SHARDS_MAX and max(owned) - min(owned) < 2)
        seats = sum("/seat-" in name for name in attempts)
        print(f"{count} candidates: even after {time.monotonic() - began:.1f} s, with {seats} attempts for seats")
        await asyncio.sleep(CALM_S * scale)
        before_s = cpu_seconds(quorum.nodes)
        await asyncio.sleep(REST_S * scale)
        share = (cpu_seconds(quorum.nodes) - before_s) / (REST_S * scale)
        print(f"{count} candidates: CPU of all nodes at rest, % of a core: {100 * share:.1f}")
        for call in calls:
            call.cancel()


def rest(scale: float) -> None:
    """Start the candidates for the most shards together, each with a client of its own, and leave them alone."""
    for count in REST_CANDIDATES:
        with site_with(QUEUES, REST_DURATION, shards=SHARDS_MAX) as site:
            uvloop.run(start_and_rest(site.quorum, count, scale))


def sidecar_memory(scale: float) -> None:
    """Measure a sidecar whose application keeps asking."""

    def measure(label: str, option: str, path: str, holds_all: Callable[[Any], bool]) -> None:
        process, port = site.start_sidecar(site.quorum.endpoints, option, "--app-port=none")

        def ask() -> bool:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=WAIT_MAX_S) as answer:
                return holds_all(json.load(answer))

        wait(ask)
        for _ in range(math.ceil(READ_S * scale / POLL_S)):
            time.sleep(POLL_S)
            wait(ask)
        print_memory(label, process)

    with site_with(QUEUES, shards=SHARDS_MAX) as site:
        measure("sidecar without sets", "--lease=billing", "/v1/leases/billing", lambda found: found["is_leader"])
        label = f"sidecar with {SHARDS_MAX} shards"
        measure(label, "--shards=queues", "/v1/shards/queues", lambda found: len(found["mine"]) == SHARDS_MAX)


def print_memory(label: str, process: Process) -> None:
    found = sidecar.memory(process)
    print(f"{label}: RSS {found['VmRSS']:.1f} MiB, {found['VmHWM']:.1f} at most")


async def lock_in_turn(endpoints: list[str], port: int, count: int) -> dict[str, list[float]]:
    """Return the seconds of each acquire. Both ways alternate, so that the disk and the load affect them equally."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)

    async def post(path: str, body: str = "") -> Any:
        writer.write(f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        answer = await reader.readexactly(int(re.search(rb"content-length: (\d+)", head)[1]))
        assert head.startswith(b"HTTP/1.1 200"), head + answer
        return json.loads(answer)

    times_s: dict[str, list[float]] = {"HTTP": [], "SDK": []}
    with contextlib.closing(writer):
        async with leaderlease.connect(endpoints) as client:
            for _ in range(-count // 10, count):  # the first tenth makes the keys known, and is dropped
                began = time.perf_counter()
                lock = await post("/v1/locks", '{"name": "jobs/http", "wait": "5s"}')
                times_s["HTTP"].append(time.perf_counter() - began)
                await post(f"/v1/locks/{lock['id']}/release")
                began = time.perf_counter()
                lease = await client.acquire(f"{JOBS}/sdk", "bench")
                times_s["SDK"].append(time.perf_counter() - began)
                await lease.release()
    return {way: found[-count:] for way, found in times_s.items()}


def latency(scale: float) -> None:
    """Lock a known key over a kept HTTP connection, and with the SDK, at the same node."""
    with site_with(JOBS, keys=True) as site:
        endpoints = site.quorum.endpoints[:1]
        _, port = site.start_sidecar(endpoints, "--locks=jobs")
        times_s = uvloop.run(lock_in_turn(endpoints, port, math.ceil(LOCKS * scale)))
    found = {way: summary(times) for way, times in times_s.items()}
    for way, one in found.items():
        print(f"{way}: lock on a known key, ms: p50 {one['p50_ms']:.2f}, p99 {one['p99_ms']:.2f}")
    print(f"HTTP divided by SDK, p50: {found['HTTP']['p50_ms'] / found['SDK']['p50_ms']:.2f}")


async def use_keys(endpoint: str, count: int) -> None:
    numbers = iter(range(count))

    async def use() -> None:
        for number in numbers:
            lease = await client.acquire(f"{JOBS}/report-{number}", "bench", timeout=WAIT_MAX_S)
            await lease.release()

    async with leaderlease.connect([endpoint]) as client:
        await asyncio.gather(*(use() for _ in range(KEYS_AT_ONCE)))


def keys(scale: float) -> None:
    """Lock and release each key once. The first node serves all of them, which is the worst case for its memory."""
    count = math.ceil(KEYS * scale)
    with site_with(JOBS, keys=True) as site:
        began = time.monotonic()
        uvloop.run(use_keys(site.quorum.endpoints[0], count))
        print(f"{count} different keys in {time.monotonic() - began:.0f} s")
        for node in site.quorum.nodes:
            print_memory(node.name, node.process)


PARTS = {
    "balance": balance,
    "rollout": rollout,
    "rest": rest,
    "sidecar": sidecar_memory,
    "latency": latency,
    "keys": keys,
}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; default: all")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the trials, requests, keys and rests")
    arguments = parser.parse_args()
    for part in arguments.parts:
        if part not in PARTS:
            parser.error(f"PART: invalid value {part!r}: must be one of: {', '.join(PARTS)}")
    if not 0 < arguments.scale < math.inf:
        parser.error(f"--scale: invalid value {arguments.scale:g}: must be a number above 0")
    sys.stdout.reconfigure(line_buffering=True)
    for part in arguments.parts or PARTS:
        PARTS[part](arguments.scale)


if __name__ == "__main__":
    main()
