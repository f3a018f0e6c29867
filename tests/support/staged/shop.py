"""A whole installation in virtual time: three nodes, the operator, and the pods of a shop with their sidecars.

All of them are the product's own classes with the default settings, and Prometheus's part is a request to each
``/metrics`` every 15 s. Only the kernel (``hosts.py``), the disk's thread and the API server are replaced.
"""

import asyncio
import contextlib
import gc
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import msgspec
import pytest
import trustme
from kubernetes.aio.client import Configuration

import leaderlease
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.controller import web as operator_web
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, POD, Json
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.manager import Manager
from leaderlease.controller.wiring import Replica
from leaderlease.errors import DiskFailed
from leaderlease.node.config import NodeConfig
from leaderlease.node.node import Node
from leaderlease.node.storage import sqlite
from leaderlease.node.web import Web
from leaderlease.sidecar.agent import Sidecar
from leaderlease.sidecar.config import SidecarConfig
from support.certificates import issue_files
from support.nodes import CLUSTER
from support.staged.api import ApiServer
from support.staged.disks import LoopWriter
from support.staged.hosts import Host, Loop
from support.staged.series import SCRAPE_S, Series

NAMESPACE = "shop"
LEASES = ("billing", "mail", "search")
KEYS = "orders"
SHARDS = "queues"
SHARD_COUNT = 4
NODES = {f"node-{number}": f"127.0.1.{number + 1}" for number in range(3)}
ENDPOINTS = tuple(f"{ip}:7400" for ip in NODES.values())
SYSTEM = {"quorum": "default", "namespace": "leaderlease-system"}
LOOK_S = 0.5
"""How often the test itself looks who leads, and whether what it waits for has happened."""
PATIENCE_S = 120

TlsFiles = tuple[Path, Path, Path]


class Term(NamedTuple):
    """The Unix times at which a term began and was last held, and how long nobody held the lease before it."""

    began_s: float
    ended_s: float
    leaderless_s: float | None


@dataclass
class Process:
    """A running program, and where it serves its metrics."""

    host: Host
    task: asyncio.Task[None]
    port: int
    labels: dict[str, str]
    program: Any = None


class Shop:
    """The installation. Its methods are not coroutines: they run the loop for as long as they take.

    Attributes:
        series: All that Prometheus has scraped.
        tls: The files of the nodes, the operator and the administrator. With them, pods need tokens.
    """

    def __init__(self, loop: Loop, folder: Path, tls: TlsFiles | None) -> None:
        self.loop, self.tls = loop, tls
        self.api = ApiServer()
        self.series = Series(loop.began_at_s)
        self._held: dict[str, dict[int, tuple[float, float]]] = defaultdict(dict)
        """When each term of each single lease was first and last seen to be held."""
        self.processes: dict[str, Process] = {}
        self.laptop = loop.host("laptop", "127.0.0.1")
        self._folder = folder
        self._pods = 0

    def open(self) -> None:
        """Start everything, and wait until every lease has a leader and the shards are shared."""
        self.api.patch(LEADER_QUORUM, "", "default", {"spec": {"endpoints": list(ENDPOINTS), "replicas": 3}})
        for name in LEASES:
            self.declare(name)
        self.declare(KEYS, keys=True)
        self.declare(SHARDS, shards=SHARD_COUNT)
        for name in NODES:
            self.start_node(name, bootstrap=True)
        self.until("the nodes are ready", lambda: all(map(self.is_ready, NODES)))
        self.start_operator()
        self.laptop.start(self._note_terms())
        self.start_pod()
        self.until("the first pod leads", lambda: all(self.leader(lease) for lease in LEASES))
        self.start_pod()
        self.laptop.start(self._scrape())
        self.wait(2 * SCRAPE_S)

    # --- time ------------------------------------------------------------------------------------------------

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine on the administrator's machine, while everything else goes on."""
        result = self.loop.run_until_complete(self.laptop.start(work))
        if self.loop.errors:
            raise AssertionError(self.loop.errors[0]) from self.loop.errors[0].get("exception")
        return result

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.run(asyncio.sleep(seconds))

    def until(self, what: str, look: Callable[[], Any]) -> Any:
        """Return the first result of ``look`` that is true."""
        for _ in range(int(PATIENCE_S / LOOK_S)):
            if found := look():
                return found
            self.wait(LOOK_S)
        raise AssertionError(f"not within {PATIENCE_S} s: {what}")

    # --- programs --------------------------------------------------------------------------------------------

    def start_node(self, name: str, **settings: Any) -> None:
        """Start a node with the disk that it has."""
        ip = NODES[name]
        if self.tls is not None:
            settings |= dict(zip(("tls_cert", "tls_key", "tls_ca"), self.tls, strict=True))
        config = NodeConfig(
            name=name,
            data=self.disk(name),
            peers=tuple((peer, f"{at}:7401") for peer, at in NODES.items()),
            cluster=CLUSTER,
            known_clusters=self._folder / f"{name}-known-clusters",
            listen_client=f"{ip}:7400",
            listen_peer=f"{ip}:7401",
            listen_http=f"{ip}:7402",
            auth="open" if self.tls is None else "tokens",
            **settings,
        )

        async def serve() -> None:
            node = self.processes[name].program = Node(config)
            web = Web(node)
            await web.start()
            try:
                with contextlib.suppress(DiskFailed):
                    await node.serve()
            finally:
                web.stop()

        self._start(name, ip, serve(), port=7402, labels=SYSTEM)

    def disk(self, name: str) -> Path:
        """Return the data directory of a node."""
        return self._folder / name

    def start_operator(self) -> None:
        """Start the operator. The API server's changes reach it directly, in place of kopf's watches."""
        settings = Settings(
            quorums={},
            namespace=SYSTEM["namespace"],
            lease_quorum="default",
            identity="operator",
            tls=self.tls,
        )

        async def serve() -> None:
            replica = self.processes["operator"].program = Replica(settings, Configuration(), None)
            host = self.processes["operator"].host
            self.api.watch = lambda *event: self.loop.call_soon(replica.on_event, *event, context=host.context)
            web, stop = operator_web.Web(replica), asyncio.Event()
            self.loop.add_signal_handler(signal.SIGTERM, stop.set)
            await web.start(host.ip, 7403)
            try:
                await Manager(replica).run(stop)
            finally:
                self.api.watch = lambda *event: None
                await web.stop()

        self._start("operator", "127.0.2.1", serve(), port=7403, labels=SYSTEM)

    def start_pod(self) -> str:
        """Start a further pod whose sidecar competes for all leases and sets, and return its name."""
        name, ip = self._new_pod()
        config = SidecarConfig(
            identity=name,
            pod_uid=f"uid-{name}",
            endpoints=",".join(ENDPOINTS),
            tls=self.tls and (None, None, str(self.tls[2])),
            token_file=self.tls and self._folder / f"{name}.token",
            leases=tuple(f"{NAMESPACE}/{lease}" for lease in LEASES),
            locks=(f"{NAMESPACE}/{KEYS}",),
            shards=(f"{NAMESPACE}/{SHARDS}",),
            listen_pod=Endpoint(ip, 4041),
        )

        async def serve() -> None:
            sidecar = self.processes[name].program = Sidecar(config)
            await sidecar.run()

        self.api.patch(POD, NAMESPACE, name, _pod(config))
        if config.token_file is not None:
            config.token_file.write_text(self.api.token(NAMESPACE, name))
        self._start(name, ip, serve(), port=4041, labels={"namespace": NAMESPACE})
        return name

    def start_program(self, work: Callable[[leaderlease.Client, str], Coroutine[Any, Any, None]]) -> str:
        """Start a program that uses the SDK, and return its name. It has no metrics."""
        name, ip = self._new_pod()

        async def serve() -> None:
            async with leaderlease.connect(ENDPOINTS, name=name) as client:
                await work(client, name)

        self.loop.host(name, ip).start(serve())
        return name

    def _new_pod(self) -> tuple[str, str]:
        self._pods += 1
        return f"web-{self._pods - 1}", f"127.0.3.{self._pods}"

    def _start(self, name: str, ip: str, work: Coroutine[Any, Any, None], *, port: int, labels: dict[str, str]) -> None:
        host = self.loop.host(name, ip)
        self.processes[name] = Process(host, host.start(work), port, labels | {"pod": name})
        self.processes[name].task.add_done_callback(lambda task: self._on_exit(host, task))

    def _on_exit(self, host: Host, task: asyncio.Task[None]) -> None:
        host.unplug()
        if not task.cancelled():
            task.result()

    def stop(self, name: str) -> None:
        """Send SIGTERM to a program, and wait for its end. A pod of the shop is deleted."""
        process = self.processes[name]
        is_sidecar = isinstance(process.program, Sidecar)
        if is_sidecar:
            self.api.patch(POD, NAMESPACE, name, {"metadata": {"deletionTimestamp": now_text()}})
        process.host.signal(signal.SIGTERM)
        self.until(f"{name} has ended", process.task.done)
        if is_sidecar:
            self.api.delete(POD, NAMESPACE, name)
            del self.processes[name]

    def kill(self, name: str) -> None:
        """End a program without notice to anybody."""
        process = self.processes[name]
        process.host.unplug()
        if isinstance(process.program, Node):
            self.loop.call_soon(process.program._fail, DiskFailed("killed"))
        else:
            process.task.cancel()
        self.until(f"{name} has ended", process.task.done)

    def slow_down_disk(self, name: str, write_s: float) -> None:
        """Let every write of a node take that long."""
        self.processes[name].program.storage._writer.write_s = write_s

    def declare(self, name: str, **spec: Any) -> None:
        """Create or change a LeaderLease."""
        self.api.patch(LEADER_LEASE, NAMESPACE, name, {"spec": spec})

    # --- looking ---------------------------------------------------------------------------------------------

    async def request(self, method: str, url: str, **options: Any) -> tuple[int, str]:
        """Return the status and the text of an answer. The status is 0 if nothing listens."""
        try:
            async with aiohttp.request(method, url, **options) as answer:
                return answer.status, await answer.text()
        except aiohttp.ClientConnectionError:
            return 0, ""

    def url(self, name: str, path: str) -> str:
        """Return the address of a path at a program."""
        return f"http://{self.processes[name].host.ip}:{self.processes[name].port}{path}"

    def is_ready(self, name: str) -> bool:
        """Return whether a program passes its readiness probe."""
        return bool(self.run(self.request("GET", self.url(name, "/readyz")))[0] == 200)

    def sidecars(self) -> dict[str, Sidecar]:
        """Return the sidecars that run."""
        running = {name: one.program for name, one in self.processes.items() if not one.host.is_killed}
        return {name: program for name, program in running.items() if isinstance(program, Sidecar)}

    def leader(self, lease: str) -> str:
        """Return the pod whose application may work as the leader now, or an empty string."""
        names = [name for name, sidecar in self.sidecars().items() if sidecar.candidates[lease].view.is_leader()]
        assert len(names) <= 1, f"{names} lead {lease}"
        return "".join(names)

    def shards_of(self, pod: str) -> int:
        """Return the number of shards on which the application of a pod may work now."""
        return len(self.sidecars()[pod].owners[f"{NAMESPACE}/{SHARDS}"].owned())

    def terms(self) -> dict[str, dict[int, Term]]:
        """Return the terms of each single lease, also of the operator's own, as their holders have experienced them."""
        terms: dict[str, dict[int, Term]] = defaultdict(dict)
        for name, held in self._held.items():
            previous_s = None
            for number, (first_s, last_s) in sorted(held.items()):
                terms[name][number] = Term(first_s, last_s, None if previous_s is None else first_s - previous_s)
                previous_s = last_s
        return terms

    async def _note_terms(self) -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            leases = [view.lease for sidecar in self.sidecars().values() for view in sidecar.views]
            for lease in (*leases, self.processes["operator"].program.leadership._lease):
                if lease is not None and lease.remaining():
                    held = self._held[lease.name]
                    first_s, _ = held.get(lease.term, (time.time(), 0))
                    held[lease.term] = first_s, time.time()

    async def _scrape(self) -> None:
        while True:
            await asyncio.sleep(SCRAPE_S - self.loop.elapsed_s % SCRAPE_S)
            number = round(self.loop.elapsed_s / SCRAPE_S)
            targets = [(one.labels, self.url(name, "/metrics")) for name, one in self.processes.items()]
            for labels, url in targets:
                self.series.add(number, labels, (await self.request("GET", url))[1])

    def lock_keys(self, pod: str) -> None:
        """Let the application of a pod lock one of a few keys every other second, for a second."""

        async def work() -> None:
            url = f"http://{self.processes[pod].host.ip}:4040/v1/locks"
            for number in range(10_000):
                body = {"name": f"{KEYS}/order-{number % 7}", "wait": "2s"}
                status, text = await self.request("POST", url, json=body, headers={"host": "localhost"})
                await asyncio.sleep(1)
                if status == 200:
                    lock = msgspec.json.decode(text)["id"]
                    await self.request("POST", f"{url}/{lock}/release", headers={"host": "localhost"})
                await asyncio.sleep(1)

        self.processes[pod].host.start(work())


def _pod(config: SidecarConfig) -> Json:
    """Return a running pod, as the webhook and the kubelet leave it."""
    arguments = [
        *("sidecar", f"--listen-pod={config.listen_pod}", f"--locks={KEYS}", f"--shards={SHARDS}"),
        *(f"--lease={lease}" for lease in LEASES),
    ]
    annotations = {"status": "injected", "locks": KEYS, "shards": SHARDS}
    running = {"state": {"running": {"startedAt": now_text()}}}
    return {
        "metadata": {
            "labels": {"app": "web", "leaderlease.dev/inject": ".".join(LEASES)},
            "annotations": {f"leaderlease.dev/{key}": value for key, value in annotations.items()},
        },
        "spec": {
            "serviceAccountName": "web",
            "initContainers": [{"name": "leaderlease", "restartPolicy": "Always", "args": arguments}],
            "containers": [{"name": "app"}],
        },
        "status": {
            "phase": "Running",
            "podIP": config.listen_pod.host,
            "conditions": [{"type": "Ready", "status": "True"}],
            "initContainerStatuses": [{"name": "leaderlease", **running}],
            "containerStatuses": [{"name": "app", **running}],
        },
    }


@contextlib.contextmanager
def opened(folder: Path, certificate_days: float | None = None) -> Iterator[Shop]:
    """Yield a healthy installation. Until the block ends, the clocks of this process are virtual.

    Args:
        certificate_days: How much is left of the 90 days of the certificate. Without one, a test takes half as long.
    """
    tls = None
    if certificate_days is not None:
        end = datetime.now(UTC) + timedelta(days=certificate_days)
        validity = {"not_before": end - timedelta(days=90), "not_after": end}
        tls = issue_files(trustme.CA(), folder / "tls", *NODES.values(), **validity)
    with pytest.MonkeyPatch.context() as monkeypatch:
        loop = Loop(monkeypatch)
        shop = Shop(loop, folder, tls)
        monkeypatch.setattr(sqlite, "Writer", LoopWriter)
        monkeypatch.setattr(Api, "_send", staticmethod(shop.api.send))
        gc.disable()  # This saves many full collections.
        try:
            shop.open()
            yield shop
        finally:
            gc.enable()
            loop.end()
