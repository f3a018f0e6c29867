"""An HTTP session for kopf's watches that prevents a failed watch from terminating the process.

By default, kopf exits when a watch fails. This would stop all operator replicas at once, including the webhook.

- A rejected request is presented to kopf as a broken response, which kopf retries. An error in a watch stream is
  presented as 410 Gone, which makes kopf relist and restart the watch.
- Each watch has its own backoff, and logs only the first failure in a series. Persistent rejections are reported as a
  status condition.
- Each list that kopf fetches replaces the corresponding part of the cache, because kopf does not report objects deleted
  between watches.
- Discovery responses that lack the LeaderLease CRDs are hidden from kopf, because kopf runs discovery only once.
- Once discovery has succeeded, the operator stays ready during an API server outage. Otherwise, the webhook would have
  no endpoints when the API server recovers.
- Watch requests for a namespace are suspended while the namespace cannot be listed.
"""

import asyncio
import base64
import contextlib
import logging
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final, NoReturn
from urllib.parse import unquote_to_bytes, urlsplit

import aiohttp
import kopf
import msgspec
from kubernetes.aio import client

from leaderlease.controller.kube.apiserver import connection_problem, items_of, message_of, tls_context
from leaderlease.controller.kube.cache import WATCHED
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.lists import REFUSAL_CHARS_MAX, Lists, backoff_s
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.kube.resource import API_VERSION, GROUP, LEADER_LEASE, LEADER_QUORUM, Json, Kind
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.metrics import Metrics

KINDS: Final = {kind.plural: kind for kind in WATCHED}
OUR_PLURALS: Final = frozenset((LEADER_LEASE.plural, LEADER_QUORUM.plural))
REQUEST_TIMEOUT_S: Final = 30
"""Timeout for kopf's list requests, including any backoff delay added by this module."""
HOLD_S: Final = 5.0
"""How long a request waits for an unreadable namespace to become readable."""
STEADY_S: Final = 60.0
"""A watch's backoff is reset after this long without a failure."""
SHORT_S: Final = 1.0
"""A watch that closes within this time counts as failed, even without an error."""
REFUSALS_REPORTED: Final = 5
"""The number of consecutive failures, spanning about 4 s, after which a rejected watch is reported."""
EVENT_BYTES_MAX: Final = 16 << 20
_GONE: Final = b'{"type": "ERROR", "object": {"code": 410}}\n'

logger = logging.getLogger("leaderlease.operator.watches")

Watch = tuple[Kind, str]
"""The kind and namespace that identify a watch. An empty namespace means all namespaces."""


async def session(configuration: client.Configuration, *outer: aiohttp.ClientMiddlewareType) -> kopf.AiohttpSession:
    """Create the HTTP session for kopf's watches, using the operator's connection settings and token.

    Credentials are removed from URLs and errors, because kopf logs both for each failed request.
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
    """Tracks a watch's consecutive failures."""

    count: int = 0
    last_s: float = 0.0
    is_logged: bool = False


@dataclass(eq=False, repr=False)
class Watches:
    """Intercepts kopf's API requests, so that watch failures are retried and reported."""

    settings: Settings
    lists: Lists
    queue: Queue[QueueKey]
    metrics: Metrics

    def __post_init__(self) -> None:
        self._are_kinds_found = False
        self._unknown: set[Watch] = set()
        """Watches for resource kinds that the API server does not recognize."""
        self._listed: set[Watch] = set()
        self._refusals: dict[Watch, str] = {}
        """The error message for each watch that is reported as failing."""
        self._failures: dict[Watch, _Failures] = {}

    def check(self) -> str:
        """Run the CRD readiness check. Return ``ok``, or a message that lists the unavailable CRDs."""
        unknown = OUR_PLURALS & {kind.plural for kind, _ in self._unknown} if self._are_kinds_found else OUR_PLURALS
        return f"waiting for {', '.join(sorted(unknown))}" if unknown else "ok"

    def problem(self) -> Condition | None:
        """Return the LeaderQuorum's ``WatchesRefused`` condition, or None if no watch is being rejected."""
        if not self._refusals:
            return None
        watch = min(self._refusals, key=_name)
        more = f" and {len(self._refusals) - 1} more" if len(self._refusals) > 1 else ""
        why = self._refusals[watch][:REFUSAL_CHARS_MAX]
        message = f"changes are noticed late, because the operator cannot watch {_name(watch)}{more}: {why}"
        return Condition(ConditionType.WATCHES_REFUSED, TRUE, Reason.WATCH_FAILED, message)

    async def supervise(
        self, request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Forward a request from kopf, converting errors that would stop kopf into errors that it retries.

        This method is installed as aiohttp middleware.
        """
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
        """Send an API discovery request, and raise a retryable error if the LeaderLease CRDs are missing."""
        answer = await send(request)
        is_groups, is_kinds = (request.url.path.endswith(path) for path in ("/apis", f"/apis/{API_VERSION}"))
        if answer.status == HTTPStatus.TOO_MANY_REQUESTS or not (is_groups or is_kinds):
            return answer
        raw = await answer.read()
        try:
            names = {one["name"] for one in msgspec.json.decode(raw)["groups" if is_groups else "resources"]}
        except msgspec.DecodeError, KeyError, TypeError:
            raise aiohttp.ClientConnectionError(f"{answer.status}: {message_of(raw)}") from None
        if missing := ({GROUP} if is_groups else OUR_PLURALS) - names:
            raise aiohttp.ClientConnectionError(f"the API server does not serve {', '.join(sorted(missing))} yet")
        self._are_kinds_found |= is_kinds
        return answer

    async def _wait_until_readable(self, watch: Watch) -> None:
        try:
            async with asyncio.timeout(HOLD_S):
                await self.lists.until_readable(watch[1])
        except TimeoutError:
            self._unknown.discard(watch)
            self._failures.pop(watch, None)
            self._withdraw_report(watch)
            raise aiohttp.ClientPayloadError(f"could not list resources in namespace {watch[1]}") from None

    async def _take_list(self, watch: Watch, raw: bytes) -> None:
        kind, namespace = watch
        try:
            page = msgspec.json.decode(raw)
            bodies = items_of(kind, page)
            version = int(page["metadata"]["resourceVersion"])
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            await self._refuse(watch, f"could not parse the list response: {error}")
        self.lists.store(kind, bodies, version, namespace)
        if watch in self._listed:
            self.metrics.gaps.inc()
        self._listed.add(watch)

    async def _events(self, watch: Watch, content: aiohttp.StreamReader) -> AsyncIterator[bytes]:
        """Yield the lines of a watch stream. On the first error, yield a 410 Gone event and stop."""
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
            self.queue.add(QueueKey.quorum(self.settings.lease_quorum))
        await asyncio.sleep(backoff_s(failures))
        raise aiohttp.ClientPayloadError(why)

    def _withdraw_report(self, watch: Watch) -> None:
        if self._refusals.pop(watch, None) is not None:
            self.queue.add(QueueKey.quorum(self.settings.lease_quorum))

    def _count(self, watch: Watch, why: str) -> int:
        """Record a watch failure, and return the number of consecutive failures.

        If ``why`` is empty, the failure is not logged.
        """
        failures = self._failures.get(watch)
        now_s = time.monotonic()
        if failures is None or now_s - failures.last_s >= STEADY_S:
            failures = self._failures[watch] = _Failures()
        failures.count = failures.count + 1
        failures.last_s = now_s
        if why and not failures.is_logged:
            failures.is_logged = True
            logger.warning("the watch of %s failed, and is retried: %s", _name(watch), why)
            self.lists.list_namespace(watch[1])
        return failures.count


def _name(watch: Watch) -> str:
    kind, namespace = watch
    return f"{kind.plural} in namespace {namespace}" if namespace else kind.plural


def _error_of(line: bytes) -> Json | None:
    """Parse one line of a watch stream, and return the error that it reports, or None for a normal event.

    A malformed line is also treated as an error.
    """
    try:
        event = msgspec.json.decode(line)
        found: Json = event if event.get("kind") == "Status" else event["object"]
        return found if event.get("type", "ERROR") == "ERROR" else None
    except (ValueError, KeyError, AttributeError, RecursionError) as error:
        return {"message": f"could not parse a watch event: {error}"}


class _Body:
    """Wraps a watch response body so that kopf reads the filtered event stream.

    This relies on kopf calling ``iter_chunked``. A test fails if kopf changes how it reads the body.
    """

    def __init__(self, content: aiohttp.StreamReader, lines: AsyncIterator[bytes]) -> None:
        self._content = content
        self._lines = lines

    def __getattr__(self, name: str) -> Any:
        return getattr(self._content, name)

    def iter_chunked(self, size: int) -> AsyncIterator[bytes]:
        return self._lines
