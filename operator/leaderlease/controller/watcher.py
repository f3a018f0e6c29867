"""Runs kopf, which watches the API server, and passes every event to our own event loop.

Rule 1: ``on.event`` only. Every other kind of handler makes kopf write to the objects: finalizers, annotations.
Rule 2: kopf has a thread and a loop of its own, because it cancels every task of its loop when it exits.
Rule 3: if the API server ends a watch with an error other than 410, kopf continues without that watch. So the end of a
        watch ends kopf, and kopf is started again. If this happens repeatedly, the operator exits.
Rule 4: kopf looks up the kinds once, and never watches one that is added later. So it is started when all definitions
        exist, and ended when one was deleted, because its watches may not notice.
Rule 5: once the watches have run, an outage of the API server leaves the operator ready. Otherwise the webhook would
        have no endpoints when the API server returns.
"""

import asyncio
import base64
import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any, Final
from urllib.parse import unquote_to_bytes, urlsplit

import aiohttp
import kopf
import msgspec
from kubernetes.aio import client

from leaderlease.controller.apiserver import NOT_FOUND, Api, ApiError, connection_problem, tls_context
from leaderlease.controller.resource import CHILDREN, LABEL_LEASE, LEADER_LEASE, LEADER_QUORUM, POD, Json, Kind

WATCH_S: Final = 300
"""How long one watch request lasts."""
REQUEST_TIMEOUT_S: Final = 30
CONNECT_TIMEOUT_S: Final = 5
STOP_TIMEOUT_S: Final = 5.0
BACKOFF_MAX_S: Final = 2.0
"""The longest pause before a watch is tried again."""
WATCH_TASKS: Final = "watcher for "
"""The name prefix of kopf's watch tasks. A test fails if kopf changes it."""
KINDS_EVERY_S: Final = 5.0
"""How often the API server is asked whether it still knows our kinds."""
END_S: Final = 2.0
"""Time for kopf to end without being cancelled."""
CANCEL_EVERY_S: Final = 0.2
"""How often kopf's tasks are cancelled until they end. Some of them catch the first cancellation."""
RESTART_S: Final = 1.0
"""Pause before kopf is started again."""
STEADY_S: Final = 60.0
"""A run of kopf that lasts this long resets the failure count."""
FAILURES_MAX: Final = 5
"""Consecutive failed runs after which the operator exits."""

logger = logging.getLogger("leaderlease.operator.watches")

Sink = Callable[[Kind, str | None, Json], None]
"""Called in kopf's thread with (kind, type, object); the type is None in an initial listing."""


class Watcher:
    """kopf in its thread.

    Args:
        configuration: Where the API server is, and the credentials.
        sink: Gets every event.
        namespaces: Empty for all.
        pod_selector: Label selector of the pods to be watched; empty for all.
        on_end: Called in kopf's thread when it has ended permanently without a request.
        on_gap: Called in kopf's thread when it starts again.
    """

    def __init__(
        self,
        configuration: client.Configuration,
        sink: Sink,
        namespaces: Sequence[str],
        pod_selector: str,
        on_end: Callable[[str], None],
        on_gap: Callable[[], None],
    ) -> None:
        self._configuration = configuration
        self._sink = sink
        self._namespaces = tuple(namespaces)
        self._pod_selector = pod_selector
        self._on_end = on_end
        self._on_gap = on_gap
        self._stop, self._end = threading.Event(), threading.Event()
        self.missing = ""
        """What the watches wait for; empty if nothing (rules 4 and 5)."""
        self._has_run = False
        self._thread = threading.Thread(target=self._run, name="kopf", daemon=True)

    @property
    def is_alive(self) -> bool:
        """Whether kopf's thread is running."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Begin to watch."""
        logging.getLogger("kopf").setLevel(logging.WARNING)
        self._thread.start()

    async def stop(self) -> None:
        """Stop kopf, and wait for its thread."""
        self._stop.set()
        self._end.set()
        await asyncio.to_thread(self._thread.join, STOP_TIMEOUT_S)

    def _run(self) -> None:
        """Run kopf, and start it again when it ends (rule 3)."""
        failures = 0
        while True:
            began = time.monotonic()
            why = self._once()
            if self._stop.is_set():
                return
            failures = failures + 1 if time.monotonic() - began < STEADY_S else 1
            if failures >= FAILURES_MAX:
                self._on_end(why)
                return
            if self._stop.wait(RESTART_S):
                return
            self._on_gap()

    def _once(self) -> str:
        """Run kopf until it ends; return why it did."""
        self._end = threading.Event()
        loop = asyncio.new_event_loop()  # asyncio.run would wait for each task, however long it takes
        try:
            loop.run_until_complete(self._main(self._end))
        except Exception as error:
            # Log any error. The operator exits if kopf fails repeatedly.
            logger.exception("kopf ended")
            return str(error)
        finally:
            loop.run_until_complete(_end_tasks())
            loop.close()
        return "a watch ended"

    async def _main(self, end: threading.Event) -> None:
        if self._stop.is_set():
            return
        await self._find_kinds()
        if self._stop.is_set():
            return
        asyncio.get_running_loop().set_task_factory(self._make_task)
        running = asyncio.create_task(
            kopf.operator(
                registry=self._registry(),
                settings=self._settings(),
                standalone=True,
                clusterwide=not self._namespaces,
                namespaces=self._namespaces,
                stop_flag=end,
            )
        )
        following = asyncio.create_task(self._follow_kinds(end))
        await asyncio.wait({running, following}, return_when=asyncio.FIRST_COMPLETED)
        if running.done():
            running.result()
        # kopf may wait for its open watches, for minutes: they are cancelled with everything else of this loop.

    async def _follow_kinds(self, end: threading.Event) -> None:
        """End kopf when a definition was deleted (rule 4); return some seconds after that."""
        api = Api(self._configuration)
        try:
            while not end.is_set():
                await asyncio.sleep(KINDS_EVERY_S)
                try:
                    missing = await _missing_kinds(api)
                except ApiError:
                    continue
                if missing and not end.is_set():
                    logger.warning("the API server no longer knows %s: all watches start again", ", ".join(missing))
                    end.set()
            await asyncio.sleep(END_S)
        finally:
            await api.close()

    async def _find_kinds(self) -> None:
        """Wait until the API server knows our kinds (rule 4)."""
        api = Api(self._configuration)
        try:
            while not self._stop.is_set():
                try:
                    missing = await _missing_kinds(api)
                except ApiError as error:
                    if not self._has_run:
                        self.missing = f"waiting for the API server: {error}"
                else:
                    self.missing = f"waiting for {', '.join(missing)}" if missing else ""
                    if not missing:
                        self._has_run = True
                        return
                await asyncio.sleep(RESTART_S)
        finally:
            await api.close()

    def _make_task(self, loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> "asyncio.Task[Any]":
        task = asyncio.Task(coro, loop=loop, **options)
        task.add_done_callback(self._on_task_end)
        return task

    def _on_task_end(self, task: "asyncio.Task[Any]") -> None:
        """Stop kopf when one of its watches has ended (rule 3)."""
        if task.cancelled() or not task.get_name().startswith(WATCH_TASKS) or self._end.is_set():
            return
        logger.warning("the %s stopped: all watches start again: %s", task.get_name(), task.exception())
        self._end.set()

    def _registry(self) -> kopf.OperatorRegistry:
        registry = kopf.OperatorRegistry()
        for kind in (LEADER_LEASE, LEADER_QUORUM, POD, *CHILDREN):
            self._watch(registry, kind)

        @kopf.on.login(registry=registry)
        async def login(**_: Any) -> kopf.AiohttpSession:
            return await session(self._configuration)

        return registry

    def _watch(self, registry: kopf.OperatorRegistry, kind: Kind) -> None:
        @kopf.on.event(kind.group, kind.version, kind.plural, registry=registry)
        async def on_event(event: Any, **_: Any) -> None:
            self._sink(kind, event["type"], dict(event["object"]))

    def _settings(self) -> kopf.OperatorSettings:
        settings = kopf.OperatorSettings()
        settings.posting.enabled = False
        settings.scanning.disabled = True
        settings.watching.server_timeout = WATCH_S
        settings.watching.connect_timeout = CONNECT_TIMEOUT_S
        settings.networking.request_timeout = REQUEST_TIMEOUT_S
        settings.networking.connect_timeout = CONNECT_TIMEOUT_S
        settings.networking.error_backoffs = _Backoffs()
        if self._pod_selector:
            settings.watching.label_selectors[POD.group, POD.version, POD.plural] = self._pod_selector
        for kind in CHILDREN:
            settings.watching.label_selectors[kind.group, kind.version, kind.plural] = LABEL_LEASE
        return settings


async def _end_tasks() -> None:
    """Cancel all other tasks of this loop until they end. Abandon those that still run after ``END_S``."""
    left = asyncio.all_tasks() - {asyncio.current_task()}
    deadline = time.monotonic() + END_S
    while left and time.monotonic() < deadline:
        for task in left:
            task.cancel()
        _, left = await asyncio.wait(left, timeout=CANCEL_EVERY_S)
    if left:
        logger.warning("abandoning kopf tasks that do not stop: %s", ", ".join(sorted(one.get_name() for one in left)))


async def _missing_kinds(api: Api) -> list[str]:
    """Return which of our kinds the API server does not know.

    Raises:
        ApiError: The request failed.
    """
    wanted = {LEADER_LEASE.plural, LEADER_QUORUM.plural}
    try:
        found = msgspec.json.decode(await api.raw(f"/apis/{LEADER_LEASE.api_version}"))["resources"]
    except ApiError as error:
        if error.status != NOT_FOUND:
            raise
        found = []
    return sorted(wanted - {one["name"] for one in found})


class _Backoffs:
    """Pauses between attempts; they never end, because an operator waits for its API server indefinitely."""

    def __iter__(self) -> Any:
        pause_s = 0.25
        while True:
            yield pause_s
            pause_s = min(BACKOFF_MAX_S, pause_s * 1.5)


async def session(configuration: client.Configuration) -> kopf.AiohttpSession:
    """Return the session for watches. They use the same connection settings and token as our own requests.

    kopf logs the URL and the error of each failed request, so neither may hold credentials.
    """
    url = urlsplit(configuration.host)
    user, _, address = url.netloc.rpartition("@")

    async def prepare(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
        if user:
            pair = unquote_to_bytes(user if ":" in user else f"{user}:")
            request.headers["Authorization"] = f"Basic {base64.b64encode(pair).decode()}"
        settings: Any = await configuration.auth_settings()
        for one in settings.values():
            if one["in"] == "header" and one["value"]:
                request.headers[one["key"]] = one["value"]
        if configuration.tls_server_name:
            request.server_hostname = configuration.tls_server_name
        try:
            return await send(request)
        except (aiohttp.ClientConnectorError, aiohttp.ClientResponseError) as error:
            # The repr of these errors has the proxy's password and the request's headers.
            raise aiohttp.ClientConnectionError(connection_problem(error)) from None

    connector = aiohttp.TCPConnector(limit=0, ssl=tls_context(configuration))
    made = aiohttp.ClientSession(connector=connector, proxy=configuration.proxy, middlewares=(prepare,))
    return kopf.AiohttpSession(server=url._replace(netloc=address).geturl(), aiohttp_session=made)
