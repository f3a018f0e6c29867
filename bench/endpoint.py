"""Budgets of the Lease endpoint with pass-through, measured: memory, latency, CPU time and throughput.

    python bench/endpoint.py

Starts three nodes, the real command, and a small TLS server in place of the API server, all on 127.0.0.1. Requests are
sent one after the other, and latency includes this process. CPU time is that of the endpoint alone, so it depends less
on other work on the machine.
"""

import argparse
import asyncio
import contextlib
import http.client
import itertools
import json
import multiprocessing
import os
import re
import resource
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import trustme

from leaderlease.local.ports import free_ports
from leaderlease.local.quorum import LocalQuorum

LEASE = "/apis/coordination.k8s.io/v1/namespaces/bench/leases/controller"
CLAIM = json.dumps({"metadata": {"name": "controller"}, "spec": {"holderIdentity": "one", "leaseDurationSeconds": 15}})
HEADERS = {"Authorization": "Bearer " + "t" * 1_000, "Accept": "application/json", "User-Agent": "bench"}
OBJECT_BYTES = 4 << 10
WRITTEN = "x" * OBJECT_BYTES
BLOCK_BYTES = 32 << 10
FIRST_BLOCKS = 8
"""Each watch begins with that many blocks, as with the initial events of an informer. They fill every buffer."""
LIST_BLOCKS = 8_192
WATCHES = (100, 1_000)
FLOOD_S = 5.0
RENEWAL_PAUSE_S = 0.05
WRITES_PER_RENEWAL = 100
START_MAX_S = 60.0
RESPONSE = b"HTTP/1.1 200 OK\r\nAudit-Id: 0\r\nCache-Control: no-cache, private\r\nContent-Type: application/json\r\n"
CHUNK = b"%x\r\n%b\r\n" % (BLOCK_BYTES, b"x" * BLOCK_BYTES)

processes = multiprocessing.get_context("fork")


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serve ``/object``, and ``/list/N`` and ``/watch/N`` with N blocks. A watch then stays open."""
    with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
        while True:
            method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).split()
            _, kind, *count = path.split(b"/")
            if method == b"PUT":
                await reader.readexactly(OBJECT_BYTES)
            if kind == b"object":
                writer.write(RESPONSE + b"Content-Length: %d\r\n\r\n%b" % (OBJECT_BYTES, b"x" * OBJECT_BYTES))
                continue
            writer.write(RESPONSE + b"Transfer-Encoding: chunked\r\n\r\n")
            for _ in range(int(count[0])):
                writer.write(CHUNK)
                await writer.drain()
                await asyncio.sleep(0)
            if kind == b"list":
                writer.write(b"0\r\n\r\n")


async def serve_upstream(listener: socket.socket, context: ssl.SSLContext) -> None:
    """Stand in for the API server."""
    await (await asyncio.start_server(answer, sock=listener, ssl=context, backlog=2_000)).serve_forever()


async def flood(port: int, context: ssl.SSLContext, count: int, is_running: Callable[[], object]) -> None:
    """Open ``count`` connections at once, and read an endless list on each."""
    opening = count

    async def one() -> None:
        nonlocal opening
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
            writer.write(b"GET /list/1000000000 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            await reader.readline()
        except OSError:
            # On a busy machine, handshakes time out. The result says how many lists stream.
            return
        finally:
            opening -= 1
            if not opening:
                is_running()
        while await reader.read(BLOCK_BYTES):
            pass

    await asyncio.gather(*(one() for _ in range(count)))


@contextlib.contextmanager
def in_process(work: Callable[[], object]) -> Iterator[None]:
    """Run ``work`` in another process during the block."""
    process = processes.Process(target=work)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


def exchange(connection: http.client.HTTPConnection, method: str, path: str, body: str | None = None) -> int:
    """Send a request, read its whole answer, and return the status."""
    connection.request(method, path, body and body.encode(), HEADERS)
    response = connection.getresponse()
    while response.read(1 << 20):
        pass
    return response.status


def percentiles(latencies_ms: list[float]) -> str:
    """Describe latencies."""
    ordered = sorted(latencies_ms)
    p50, p99 = (ordered[int(len(ordered) * share)] for share in (0.5, 0.99))
    return f"p50 {p50:.2f} ms, p99 {p99:.2f} ms, worst {ordered[-1]:.1f} ms"


def timed(send: Callable[[], int]) -> float:
    """Return the milliseconds that a successful request takes."""
    began = time.perf_counter()
    if (status := send()) != 200:
        raise SystemExit(f"a request got {status}")
    return (time.perf_counter() - began) * 1_000


class Bench:
    """The measurements of one endpoint process."""

    def __init__(self, pid: int, port: int, context: ssl.SSLContext, upstream_port: int) -> None:
        self.pid = pid
        self.port = port
        self.context = context
        self.upstream_port = upstream_port

    def connect(self, port: int = 0) -> http.client.HTTPSConnection:
        """Return a connection to the endpoint, or to another port."""
        return http.client.HTTPSConnection("127.0.0.1", port or self.port, context=self.context, timeout=START_MAX_S)

    def memory_mib(self, key: str = "VmRSS") -> float:
        """Return the endpoint's resident memory."""
        return int(re.findall(rf"{key}:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0]) / 1024

    def cpu_s(self) -> float:
        """Return the CPU time that the endpoint has used."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def latency(self, name: str, send: Callable[[], int], count: int) -> float:
        """Print latency and CPU time of ``count`` requests, and return the median."""
        send()
        before = self.cpu_s()
        latencies = [timed(send) for _ in range(count)]
        print(f"{name}: {percentiles(latencies)}; CPU {(self.cpu_s() - before) / count * 1_000:.2f} ms each")
        return sorted(latencies)[count // 2]

    def requests(self, count: int) -> None:
        """Measure single requests."""
        with contextlib.closing(self.connect()) as one, contextlib.closing(self.connect(self.upstream_port)) as direct:
            self.latency("GET of the Lease, as a standby", partial(exchange, one, "GET", LEASE), count)
            claim(one)
            self.latency("PUT of the Lease, as the leader", partial(exchange, one, "PUT", LEASE, CLAIM), count)
            self.latency("GET of the Lease, as the leader", partial(exchange, one, "GET", LEASE), count)
            passed_ms = self.latency("passed GET of 4 KiB", partial(exchange, one, "GET", "/object"), count)
            direct_ms = self.latency(
                "the same without the endpoint", partial(exchange, direct, "GET", "/object"), count
            )
            print(f"added by the endpoint: {passed_ms - direct_ms:.2f} ms at p50")

        def on_new_connection() -> int:
            with contextlib.closing(self.connect()) as fresh:
                return exchange(fresh, "GET", "/object")

        self.latency("passed GET with both handshakes", on_new_connection, count // 10)

    def throughput(self) -> None:
        """Measure one large list."""
        megabytes = LIST_BLOCKS * BLOCK_BYTES / 1e6
        before = self.cpu_s()
        with contextlib.closing(self.connect()) as one:
            took_s = timed(partial(exchange, one, "GET", f"/list/{LIST_BLOCKS}")) / 1_000
        per_cpu_s = megabytes / (self.cpu_s() - before)
        print(f"list of {megabytes:.0f} MB: {megabytes / took_s:.0f} MB/s; {per_cpu_s:.0f} MB per second of CPU")

    def watches(self) -> None:
        """Measure the memory of open watches."""
        idle_mib = self.memory_mib()
        print(f"RSS after this traffic, without watches: {idle_mib:.1f} MiB")
        with contextlib.ExitStack() as stack:
            for before, count in zip((0, *WATCHES), WATCHES, strict=False):
                for _ in range(count - before):
                    connection = stack.enter_context(contextlib.closing(self.connect()))
                    connection.request("GET", f"/watch/{FIRST_BLOCKS}", headers=HEADERS)
                    if len(connection.getresponse().read(FIRST_BLOCKS * BLOCK_BYTES)) != FIRST_BLOCKS * BLOCK_BYTES:
                        raise SystemExit("a watch was refused")
                now_mib = self.memory_mib()
                print(
                    f"RSS with {count} watches: {now_mib:.1f} MiB, {(now_mib - idle_mib) * 1024 / count:.0f} KiB each"
                )

    def under_load(self) -> None:
        """Measure the leader's renewals while the largest number of lists begin at once, and then stream."""
        is_running = processes.Event()
        count = WATCHES[-1]
        with contextlib.closing(self.connect()) as leader:
            claim(leader)

            def renew_until(is_done: Callable[[], bool]) -> str:
                latencies: list[float] = []
                refused = 0
                while not latencies or not is_done():
                    began = time.perf_counter()
                    refused += exchange(leader, "PUT", LEASE, CLAIM) != 200
                    latencies.append((time.perf_counter() - began) * 1_000)
                    time.sleep(RENEWAL_PAUSE_S)
                return f"{percentiles(latencies)}; {refused} of {len(latencies)} refused"

            with in_process(lambda: asyncio.run(flood(self.port, self.context, count, is_running.set))):
                give_up_at = time.monotonic() + START_MAX_S
                opening = renew_until(lambda: is_running.is_set() or time.monotonic() > give_up_at)
                if not is_running.is_set():
                    raise SystemExit("the lists did not begin")
                print(f"PUT of the Lease while {count} connections open: {opening}")
                end_at = time.monotonic() + FLOOD_S
                streaming = renew_until(lambda: time.monotonic() > end_at)
                print(f"PUT of the Lease while {self.upstream_connections()} lists stream: {streaming}")
        print(f"RSS at most: {self.memory_mib('VmHWM'):.1f} MiB")

    def upstream_connections(self) -> int:
        """Return how many connections to the upstream are established."""
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
        return sum(row[2].endswith(f":{self.upstream_port:04X}") and row[3] == "01" for row in rows)


def compare_gate(plain: Bench, gated: Bench, count: int) -> None:
    """Measure a write directly, and through an endpoint without and with the gate. They take turns."""
    with contextlib.ExitStack() as stack:
        connections = (plain.connect(plain.upstream_port), plain.connect(), gated.connect())
        latencies = {stack.enter_context(contextlib.closing(one)): list[float]() for one in connections}
        orders = itertools.cycle(itertools.permutations(connections))
        for number in range(count):
            if not number % WRITES_PER_RENEWAL:
                for endpoint in connections[1:]:
                    claim(endpoint)
            for one in next(orders):
                latencies[one].append(timed(partial(exchange, one, "PUT", "/object", WRITTEN)))
    direct_ms, plain_ms, gated_ms = map(statistics.median, latencies.values())
    without_ms, with_ms = plain_ms - direct_ms, gated_ms - direct_ms
    print(
        f"added to a passed PUT of 4 KiB, at p50: {without_ms:.3f} ms without the gate, {with_ms:.3f} ms with it; "
        f"ratio {with_ms / without_ms:.2f}"
    )


def claim(connection: http.client.HTTPConnection) -> None:
    """Write to the Lease until that is accepted."""
    give_up_at = time.monotonic() + START_MAX_S
    while (status := exchange(connection, "PUT", LEASE, CLAIM)) != 200:
        if status != 409 or time.monotonic() > give_up_at:
            raise SystemExit(f"the claim got {status}")
        time.sleep(0.1)


@contextlib.contextmanager
def running_endpoint(folder: Path, endpoints: str, upstream_port: int, name: str, *options: str) -> Iterator[Bench]:
    """Run the command for a lease of its own during the block."""
    account, folder = folder, folder / name
    port = free_ports()
    command = [sys.executable, "-m", "leaderlease", "lease-endpoint", "--lease", f"bench/{name}"]
    command += ["--serve-as", "bench/controller", *options]
    command += ["--endpoints", endpoints, "--listen", f"127.0.0.1:{port}", "--listen-pod", "127.0.0.1:0"]
    command += ["--state-dir", str(folder / "state"), "--pass-through", str(folder / "shared"), "--log-level", "error"]
    variables = {
        "LEADERLEASE_SERVICE_ACCOUNT_DIR": str(account),
        "KUBERNETES_SERVICE_HOST": "127.0.0.1",
        "KUBERNETES_SERVICE_PORT": str(upstream_port),
    }
    with subprocess.Popen(command, env=os.environ | variables) as process:
        try:
            while process.poll() is None:
                with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
                    break
                time.sleep(0.01)
            else:
                raise SystemExit("the endpoint has exited")
            yield Bench(process.pid, port, ssl.create_default_context(cafile=folder / "shared/ca.crt"), upstream_port)
        finally:
            process.kill()


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--requests", type=int, default=2_000, help="requests of each kind")
    parser.add_argument("--only-gate", action="store_true", help="measure only the cost of the write gate")
    arguments = parser.parse_args()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        authority.cert_pem.write_to_path(folder / "ca.crt")
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stack.enter_context(in_process(lambda: asyncio.run(serve_upstream(listener, context))))
        quorum = LocalQuorum(folder / "quorum", 3)
        stack.callback(quorum.stop)
        quorum.start()
        running = partial(running_endpoint, folder, ",".join(quorum.endpoints), listener.getsockname()[1])
        with running("plain") as plain, running("gated", "--gate-writes", "all") as gated:
            compare_gate(plain, gated, arguments.requests)
        if arguments.only_gate:
            return
        bench = stack.enter_context(running("controller"))
        print(f"RSS after the start: {bench.memory_mib():.1f} MiB")
        bench.requests(arguments.requests)
        bench.throughput()
        bench.watches()
        bench.under_load()


if __name__ == "__main__":
    main()
