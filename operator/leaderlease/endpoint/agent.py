"""The process of ``leaderlease lease-endpoint``: connects its parts, and runs them until SIGTERM (L8)."""

import asyncio
import contextlib
import logging
import signal
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, Final

from leaderlease.background.worker import Worker
from leaderlease.client.core.clock import system_clock
from leaderlease.client.sdk import Client, require_level
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.endpoint.api.routes import LeaseApi
from leaderlease.endpoint.api.status import StatusApi
from leaderlease.endpoint.config import EndpointConfig
from leaderlease.endpoint.election.state import Phase, Settings
from leaderlease.endpoint.elector import Elector
from leaderlease.endpoint.http.server import Server
from leaderlease.endpoint.idle import IDLE, Idle
from leaderlease.endpoint.kubeconfig import write_kubeconfig
from leaderlease.endpoint.messages import Election
from leaderlease.endpoint.reporter import report_refusals
from leaderlease.http.server import Server as PodServer
from leaderlease.log_fields import about
from leaderlease.parsing.files import read_token
from leaderlease.sidecar.identity import StateDir
from leaderlease.sidecar.orphans import reap_orphans
from leaderlease.wire.reasons import cannot_listen
from leaderlease.wire.reload import ClientTls
from leaderlease.wire.session import REPLACES_LEVEL

REQUEST_TIMEOUT_S: Final = 3.0
"""The timeout of each request to the nodes. A claim continues for this long after the program has had its answer."""
RESUME_WAIT_S: Final = 1.0
"""How long a restarted endpoint tries to resume its claim before it listens.

A client retries a refused connection, but fabric8 stops leading as soon as it reads another holder.
"""
DISCONNECT_WAIT_S: Final = 2.0
DISCONNECT_POLL_S: Final = 0.02
"""After SIGTERM, how long the program's connections may stay open, and how often that is checked."""
DISK_TIMEOUT_S: Final = 1.0

log = logging.getLogger("leaderlease.endpoint")


class LeaseEndpoint:
    """Owns and runs the parts of a Lease endpoint. Must be created inside the event loop that will run it.

    Raises:
        ConfigError: A file or directory of the settings cannot be used.
    """

    def __init__(self, config: EndpointConfig) -> None:
        self._config = config
        clock, rho_ppm = system_clock()
        self._directory = StateDir(config.state_dir, clock, config.pod_uid)
        self._directory.worker = Worker("state-dir")
        self._pass_through = None
        if config.pass_through is not None:
            # An endpoint without pass-through does not pay for these modules.
            from leaderlease.endpoint.http.pass_through import PassThrough

            self._pass_through = PassThrough(config.pass_through, config.state_dir, config.listen.host)
        self._tls = None
        if config.tls is not None:
            cert, key, ca = config.tls
            self._tls = ClientTls(Path(cert) if cert else None, Path(key) if key else None, Path(ca))
        self._client = Client(
            config.endpoints,
            tls=self._tls.context if self._tls is not None else None,
            token=partial(read_token, config.token_file, waits=False) if config.token_file is not None else "",
            name=config.identity,
            timeout=REQUEST_TIMEOUT_S,
            wait=float("inf"),
            pod_uid=config.pod_uid,
        )
        require_level(self._client, REPLACES_LEVEL, "the Lease endpoint")
        settings = Settings(
            lease=config.lease,
            serve_as=config.serve_as,
            identity=config.identity,
            is_sealed=config.is_sealed,
            grace_ms=config.grace_s * 1_000,
            rho_ppm=rho_ppm,
        )
        self._elector = Elector(
            settings, client=self._client, directory=self._directory, clock=clock, start=self._start, fail=self._fail
        )
        self._servers: list[Server | PodServer] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._stop = asyncio.Event()
        self._failure: BaseException | None = None

    async def run(self) -> None:
        """Serve until SIGTERM or SIGINT. After a second signal, the endpoint exits without waiting for a release.

        Raises:
            ConfigError: The endpoint cannot listen, or cannot write a file for the program.
        """
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stop.set)
        try:
            self._start(reap_orphans())
            server = await self._listen(await self._begin_election())
            await self._stop.wait()
            if self._config.releases_on_exit and self._failure is None:
                self._stop.clear()
                self._start(self._release(server)).add_done_callback(lambda _: self._stop.set())
                await self._stop.wait()
        finally:
            for one in self._servers:
                one.close()
            self._elector.stop()
            for task in list(self._tasks):
                task.cancel()
            await self._client.close()
            await self._directory.is_written(DISK_TIMEOUT_S)
            self._directory.close()
        if self._failure is not None:
            raise self._failure

    async def _begin_election(self) -> Election:
        if self._config.is_idle:
            log.warning("%s", IDLE)
            return Idle()
        # This task runs before those of the election, so their requests find an open client.
        self._start(self._connect())
        if self._tls is not None:
            self._start(self._tls.run())
        self._elector.begin()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RESUME_WAIT_S):
                await self._elector.wait_while(Phase.CLAIMING)
        return self._elector

    async def _connect(self) -> None:
        await self._client.__aenter__()

    async def _listen(self, election: Election) -> Server:
        """Open the ports, and return the server for the program."""
        config = self._config
        pass_through = self._pass_through
        if pass_through is not None:
            self._start(pass_through.run())
        api = LeaseApi(election, lease=config.lease, serve_as=config.serve_as, passes_through=pass_through is not None)
        if not config.is_idle:
            self._start(report_refusals(api.activity, self._client, config))
        server = Server(api, pass_through, on_connect=self._elector.notice_client)
        await self._open("--listen", server, config.listen, partial(server.listen, on_bound=self._write_kubeconfig))
        if config.listen_pod is not None:
            status = StatusApi(
                api,
                election,
                lease=config.lease,
                identity=config.identity,
                upstream_connections=None if pass_through is None else server.upstream_connections,
            )
            pod_server = PodServer(status.handle)
            await self._open("--listen-pod", pod_server, config.listen_pod, pod_server.listen)
        log.info("%s: serving the Lease %s", config.lease, config.serve_as, extra=about(config.lease))
        return server

    async def _open(
        self, flag: str, server: Server | PodServer, address: Endpoint, listen: Callable[[str, int], Awaitable[int]]
    ) -> None:
        try:
            port = await listen(address.host, address.port)
        except OSError as error:
            raise cannot_listen(flag, address, error) from error
        self._servers.append(server)
        log.info("listening on %s:%d (%s)", address.host or "*", port, flag)

    def _write_kubeconfig(self, port: int) -> None:
        config = self._config
        if config.kubeconfig is not None:
            address = Endpoint(config.listen.host, port)
            namespace = config.serve_as.partition("/")[0]
            write_kubeconfig(config.kubeconfig, address=address, namespace=namespace, account=config.pass_through)

    async def _release(self, server: Server) -> None:
        """Release the lease, unless the program is still connected: then the signal was for the endpoint alone."""
        loop = asyncio.get_running_loop()
        give_up_at = loop.time() + DISCONNECT_WAIT_S
        while self._elector.phase is Phase.CLAIMED and server.has_clients():
            if loop.time() >= give_up_at:
                name = self._config.lease
                log.warning(
                    "%s: the lease is not released, because the program is still running", name, extra=about(name)
                )
                return
            await asyncio.sleep(DISCONNECT_POLL_S)
        await self._elector.close_and_release()

    def _start(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: "asyncio.Task[None]") -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        """Exit after a bug. A restart resumes the claim, and is safer than an endpoint that half works."""
        log.error("the Lease endpoint is exiting after a fatal error: %s", error, exc_info=error)
        self._failure = self._failure or error
        self._stop.set()
