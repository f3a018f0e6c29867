"""The HTTP session of kopf's watches, which keeps a failed watch from ending the process.

kopf exits when a watch fails. That would end all replicas at once, and the webhook with them.

Rule 1: a refused request looks to kopf like a broken answer, which it requests again. An error that ends a watch looks
        like 410, after which it lists and watches again.
Rule 2: each watch has its own backoff, and logs only the first of consecutive failures. Lasting refusals become
        a condition.
Rule 3: kopf does not report what was deleted between two watches. So each of its lists replaces a part of the cache.
Rule 4: kopf looks up the kinds once. So it is not shown an answer that lacks ours.
Rule 5: once the kinds were found, an outage of the API server leaves the operator ready. Otherwise the webhook would
        have no endpoints when the API server returns.
Rule 6: the watches of a namespace that cannot be listed send no requests until it can.
"""

import asyncio
import base64
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus
from typing import Any, Final, NoReturn
from urllib.parse import unquote_to_bytes, urlsplit

import aiohttp
import kopf
import msgspec
from kubernetes.aio import client

from leaderlease.backoff import doubled
from leaderlease.controller.kube.apiserver import connection_problem, items_of, message_of, tls_context
from leaderlease.controller.kube.cache import WATCHED
from leaderlease.controller.kube.conditions import TRUE, Condition
from leaderlease.controller.kube.resource import (
    API_VERSION,
    CHILDREN,
    GROUP,
    LABEL_LEASE,
    LEADER_LEASE,
    LEADER_QUORUM,
    POD,
    Json,
    Kind,
)

KINDS: Final = {kind.plural: kind for kind in WATCHED}
OUR_PLURALS: Final = frozenset((LEADER_LEASE.plural, LEADER_QUORUM.plural))
REQUEST_TIMEOUT_S: Final = 30
"""How long kopf waits for a list. This includes our pauses."""
BACKOFF_FIRST_S: Final = 0.25
BACKOFF_MAX_S: Final = 15.0
"""Bounds of the pause after a failure of a watch; it doubles with each consecutive failure."""
HOLD_S: Final = 5.0
"""How long one request waits for a namespace that cannot be listed (rule 6)."""
STEADY_S: Final = 60.0
"""A watch that has not failed for this long starts its backoff again."""
SHORT_S: Final = 1.0
"""A watch that ends sooner has failed, even without an error."""
REFUSALS_REPORTED: Final = 5
"""Consecutive failures after which a refused watch is reported; they take about 4 s."""
REFUSAL_CHARS_MAX: Final = 400
"""Limit of a quoted refusal; the condition's message must fit into an Event."""
EVENT_BYTES_MAX: Final = 16 << 20
_GONE: Final = b'{"type": "ERROR", "object": {"code": 410}}\n'

logger = logging.getLogger("leaderlease.operator.watches")

Watch = tuple[Kind, str]
"""(kind, namespace); the namespace is empty for all."""


def selector_of(kind: Kind, pod_selector: str) -> str:
    """Return the label selector with which a kind is listed and watched; empty for all objects."""
    return LABEL_LEASE if kind in CHILDREN else pod_selector if kind is POD else ""


def backoff_s(failures: int, longest_s: float = BACKOFF_MAX_S) -> float:
    """Return the pause after a number of consecutive failures, at least 1."""
    return doubled(failures - 1, first=BACKOFF_FIRST_S, longest=longest_s)


async def session(configuration: client.Configuration, *outer: aiohttp.ClientMiddlewareType) -> kopf.AiohttpSession:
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
    made = aiohttp.ClientSession(connector=connector, proxy=configuration.proxy, middlewares=(*outer, prepare))
    return kopf.AiohttpSession(server=url._replace(netloc=address).geturl(), aiohttp_session=made)


class _Failures(msgspec.Struct):
    """Consecutive failures of one watch."""

    count: int = 0
    last_s: float = 0.0
    is_logged: bool = False


class Watches:
    """Supervises kopf's requests.

    Args:
        on_list: Gets kind, objects, resourceVersion and namespace of each list (rule 3).
        on_gap: Called when a watch has listed again, because it may have missed events.
        on_error: Called with the namespace of a watch at the first of consecutive errors.
        on_problem: Called when the answer of ``problem`` changes.
        until_readable: Waits while a namespace cannot be listed (rule 6).
    """

    def __init__(
        self,
        *,
        on_list: Callable[[Kind, list[Json], int, str], None],
        on_gap: Callable[[], None],
        on_error: Callable[[str], None],
        on_problem: Callable[[], None],
        until_readable: Callable[[str], Awaitable[None]],
    ) -> None:
        self._on_list = on_list
        self._on_gap = on_gap
        self._on_error = on_error
        self._on_problem = on_problem
        self._until_readable = until_readable
        self._are_kinds_found = False
        self._unknown: set[Watch] = set()
        """Watches whose kind the API server does not know."""
        self._listed: set[Watch] = set()
        self._refusals: dict[Watch, str] = {}
        """The reported watches, each with its error."""
        self._failures: dict[Watch, _Failures] = {}

    def check(self) -> str:
        """Return ``ok``, or the kinds that the watches wait for (rule 5)."""
        unknown = OUR_PLURALS & {kind.plural for kind, _ in self._unknown} if self._are_kinds_found else OUR_PLURALS
        return f"waiting for {', '.join(sorted(unknown))}" if unknown else "ok"

    def problem(self) -> Condition | None:
        """Return the condition of the operator's LeaderQuorum while watches are refused (rule 2)."""
        if not self._refusals:
            return None
        watch = min(self._refusals, key=_name)
        more = f" and {len(self._refusals) - 1} more" if len(self._refusals) > 1 else ""
        why = self._refusals[watch][:REFUSAL_CHARS_MAX]
        message = f"changes are noticed late, because the operator cannot watch {_name(watch)}{more}: {why}"
        return Condition("WatchesRefused", TRUE, "WatchFailed", message)

    async def supervise(
        self, request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Send a request of kopf, and return an answer that kopf survives. This is a middleware of aiohttp."""
        *_, parent, namespace, plural = ("", "", *request.url.parts)
        if plural not in KINDS:
            return await self._discover(request, send)
        watch = (KINDS[plural], namespace if parent == "namespaces" else "")
        await self._wait_until_readable(watch)
        answer = await send(request)
        if answer.status == HTTPStatus.TOO_MANY_REQUESTS or answer.status > HTTPStatus.INTERNAL_SERVER_ERROR:
            return answer  # an outage: kopf retries soon, and obeys Retry-After
        (self._unknown.add if answer.status == HTTPStatus.NOT_FOUND else self._unknown.discard)(watch)
        is_watch = "watch" in request.url.query
        if is_watch and answer.status == HTTPStatus.GONE:
            answer.status = HTTPStatus.OK  # its body is not an event, so kopf lists again
        elif not answer.ok or answer.content_type != "application/json":
            await self._refuse(watch, f"{answer.status}: {message_of(await answer.read())}")
        if is_watch:
            self._withdraw_report(watch)
            answer.content = _Body(answer.content, self._events(watch, answer.content))  # type: ignore[assignment]
        else:
            await self._take_list(watch, await answer.read())
        return answer

    async def _discover(
        self, request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Send a request for the groups or kinds of the API server (rule 4)."""
        answer = await send(request)
        is_groups, is_kinds = (request.url.path.endswith(path) for path in ("/apis", f"/apis/{API_VERSION}"))
        if answer.status == HTTPStatus.TOO_MANY_REQUESTS or not (is_groups or is_kinds):
            return answer
        raw = await answer.read()
        try:
            names = {one["name"] for one in msgspec.json.decode(raw)["groups" if is_groups else "resources"]}
        except (msgspec.DecodeError, KeyError, TypeError):
            raise aiohttp.ClientConnectionError(f"{answer.status}: {message_of(raw)}") from None
        if missing := ({GROUP} if is_groups else OUR_PLURALS) - names:
            raise aiohttp.ClientConnectionError(f"the API server does not know {', '.join(sorted(missing))} yet")
        self._are_kinds_found |= is_kinds
        return answer

    async def _wait_until_readable(self, watch: Watch) -> None:
        try:
            async with asyncio.timeout(HOLD_S):
                await self._until_readable(watch[1])
        except TimeoutError:
            self._unknown.discard(watch)
            self._failures.pop(watch, None)
            self._withdraw_report(watch)
            raise aiohttp.ClientPayloadError(f"namespace {watch[1]} cannot be listed") from None

    async def _take_list(self, watch: Watch, raw: bytes) -> None:
        kind, namespace = watch
        try:
            page = msgspec.json.decode(raw)
            bodies = items_of(kind, page)
            version = int(page["metadata"]["resourceVersion"])
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            await self._refuse(watch, f"the list cannot be read: {error}")
        self._on_list(kind, bodies, version, namespace)
        if watch in self._listed:
            self._on_gap()
        self._listed.add(watch)

    async def _events(self, watch: Watch, content: aiohttp.StreamReader) -> AsyncIterator[bytes]:
        """Yield the lines of a watch up to its first error (rule 1)."""
        began_s = time.monotonic()
        with contextlib.suppress(aiohttp.ClientPayloadError, aiohttp.ClientConnectionError):
            while line := await content.readline(max_line_length=EVENT_BYTES_MAX):
                if (error := _error_of(line)) is not None:
                    why = "" if error.get("code") == HTTPStatus.GONE else str(error.get("message"))
                    await asyncio.sleep(backoff_s(self._count(watch, why)))
                    yield _GONE
                    return
                yield line
        if time.monotonic() - began_s < SHORT_S:
            await asyncio.sleep(backoff_s(self._count(watch, "")))

    async def _refuse(self, watch: Watch, why: str) -> NoReturn:
        failures = self._count(watch, why)
        if failures >= REFUSALS_REPORTED and self._refusals.get(watch) != why:
            self._refusals[watch] = why
            self._on_problem()
        await asyncio.sleep(backoff_s(failures))
        raise aiohttp.ClientPayloadError(why)

    def _withdraw_report(self, watch: Watch) -> None:
        if self._refusals.pop(watch, None) is not None:
            self._on_problem()

    def _count(self, watch: Watch, why: str) -> int:
        """Count a failure, and return the number of consecutive ones (rule 2). Without a reason, log nothing."""
        failures = self._failures.get(watch)
        now_s = time.monotonic()
        if failures is None or now_s - failures.last_s >= STEADY_S:
            failures = self._failures[watch] = _Failures()
        failures.count = failures.count + 1
        failures.last_s = now_s
        if why and not failures.is_logged:
            failures.is_logged = True
            logger.warning("the watch of %s failed, and is retried: %s", _name(watch), why)
            self._on_error(watch[1])
        return failures.count


def _name(watch: Watch) -> str:
    kind, namespace = watch
    return f"{kind.plural} in namespace {namespace}" if namespace else kind.plural


def _error_of(line: bytes) -> Json | None:
    """Return the error that a line of a watch reports or is; None for an event."""
    try:
        event = msgspec.json.decode(line)
        found: Json = event if event.get("kind") == "Status" else event["object"]
        return found if event.get("type", "ERROR") == "ERROR" else None
    except (ValueError, KeyError, AttributeError, RecursionError) as error:
        return {"message": f"an event cannot be read: {error}"}


class _Body:
    """The body of a watch. A test fails if kopf begins to read it in another way."""

    def __init__(self, content: aiohttp.StreamReader, lines: AsyncIterator[bytes]) -> None:
        self._content = content
        self._lines = lines

    def __getattr__(self, name: str) -> Any:
        return getattr(self._content, name)

    def iter_chunked(self, size: int) -> AsyncIterator[bytes]:
        return self._lines
