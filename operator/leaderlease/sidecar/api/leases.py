"""The local API for applications, load balancers, probes and Prometheus.

Rule 1: it answers from memory at once; only ``verify``, ``step-down``, ``transfer`` and ``release`` ask the quorum.
Rule 2: ready means that this API answers, never that this process leads: a standby is a healthy pod.
Rule 3: an address that others can reach is read-only.
Rule 4: foreign web pages cannot make a browser change anything here.
"""

import asyncio
import ipaddress
import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final, Protocol
from urllib.parse import urlsplit

import msgspec

from leaderlease.client.sdk import Client
from leaderlease.errors import ConfigError, LeaderLeaseError, NotHolder
from leaderlease.http.server import Answer, HttpError, Request, Response, Server, Stream, json_response
from leaderlease.parsing.names import parse_identity, parse_term
from leaderlease.sidecar.api import metrics
from leaderlease.sidecar.api.feed import Entry, Feed, event_id, frame, parse_event_id
from leaderlease.sidecar.candidate import Candidate
from leaderlease.sidecar.health import Gate
from leaderlease.sidecar.view import View

QUORUM_TIMEOUT_S: Final = 3.0
"""Timeout of a request to the quorum. After it, the API answers 503."""
PATHS: Final = (
    "/, /leader, /v1/leases, /v1/leases/{name}, /v1/leases/{name}/verify?term=N, /v1/events, "
    "POST /v1/leases/{name}/release | step-down | transfer, /livez, /readyz, /metrics"
)
ACTIONS: Final = ("verify", "release", "step-down", "transfer")
BROWSER_HEADERS: Final = ("origin", "referer", "sec-fetch-site")
"""A browser sends Origin with every POST, and a page cannot remove it. Other programs send none of these."""
_READS: Final = ("GET", "HEAD", "OPTIONS")


class Parts(Protocol):
    """The parts of the sidecar that the API uses."""

    client: Client
    gate: Gate
    feed: Feed
    candidates: dict[str, Candidate]
    servers: list[Server]


log = logging.getLogger("leaderlease.sidecar.api")


class Successor(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a POST. It is optional unless the action needs a successor."""

    successor: str = ""


class Api:
    """Handles requests of one server.

    Args:
        is_local: The server also accepts requests that change state (rule 3).
        host: Where the server listens.
    """

    def __init__(self, parts: Parts, *, is_local: bool, host: str = "") -> None:
        self._parts = parts
        self._host = host
        self._is_local = is_local
        self._first = next(iter(parts.candidates))
        self._fixed: dict[str, Callable[[Request], Answer]] = {
            "/": lambda request: self._document(self._asked(request).view),
            "/leader": self._leader,
            "/v1/leases": self._leases,
            "/v1/events": self._events,
            "/livez": lambda request: json_response(200, {"status": "ok"}),
            "/readyz": lambda request: json_response(200, {"status": "ok"}),
            "/metrics": self._metrics,
        }

    def handle(self, request: Request) -> Answer | Awaitable[Answer]:
        """Answer one request.

        Raises:
            HttpError: The request cannot be answered; the text says why.
        """
        fixed = self._fixed.get(request.path)
        if fixed is not None:
            _allow(request, *_READS)
            return fixed(request)
        parts = self._split(request.path)
        if parts[:3] != ["", "v1", "leases"] or len(parts) not in (4, 5):
            raise HttpError(404, f"{request.path[:80]!r} does not exist; the paths are {PATHS}")
        candidate = self._named(parts[3])
        if len(parts) == 4:
            _allow(request, *_READS)
            return self._document(candidate.view, is_hint=True)
        match parts[4]:
            case "verify":
                _allow(request, *_READS)
                return self._verify(candidate.view, _term(request))
            case "release" | "step-down" | "transfer" as action:
                _allow(request, "POST")
                if not self._is_local:
                    raise HttpError(403, f"{action} is available only on the local address")
                _check_origin(request, self._host)
                if action == "release":
                    return self._release(candidate, _successor_if_valid(request))
                return self._step_down(candidate, _successor(request, is_needed=action == "transfer"))
        raise HttpError(404, f"{request.path[:80]!r} does not exist; the paths are {PATHS}")

    # --- reading ---------------------------------------------------------------------------------------------

    def _split(self, path: str) -> list[str]:
        """Split a path, keeping ``namespace/name`` as one part, unless it also reads as ``short name/action``."""
        parts = path.split("/")
        name = "/".join(parts[3:5])
        is_full = any(one.view.name == name for one in self._parts.candidates.values())
        if is_full and not (parts[3] in self._parts.candidates and parts[4] in ACTIONS):
            parts[3:5] = [name]
        return parts

    def _named(self, name: str) -> Candidate:
        """Return the candidate for a lease, by the short name or the full one."""
        candidates = self._parts.candidates
        candidate = candidates.get(name) or next((one for one in candidates.values() if one.view.name == name), None)
        if candidate is None:
            known = ", ".join(self._parts.candidates)
            raise HttpError(404, f"lease {name[:80]!r} does not belong to this sidecar; its leases are {known}")
        return candidate

    def _asked(self, request: Request) -> Candidate:
        return self._named(request.query.get("lease", self._first))

    def _document(self, view: View, is_hint: bool = False) -> Response:
        """Answer with the document: 503 if it is stale, except for requests that always return 200."""
        document = view.document()
        return json_response(503 if document.is_stale and not is_hint else 200, document)

    def _leader(self, request: Request) -> Answer:
        document = self._asked(request).view.document()
        return json_response(200 if document.is_leader else 503, document)

    def _leases(self, request: Request) -> Answer:
        return json_response(200, {"leases": [one.view.document() for one in self._parts.candidates.values()]})

    def _metrics(self, request: Request) -> Answer:
        parts = self._parts
        responses: dict[int, int] = {}
        for server in parts.servers:
            for status, count in server.counts.items():
                responses[status] = responses.get(status, 0) + count
        body = metrics.render(
            [one.view for one in parts.candidates.values()],
            parts.gate,
            is_connected=bool(parts.client.endpoint),
            responses=responses,
            streams=sum(server.streams for server in parts.servers),
        )
        return Response(200, body, metrics.CONTENT_TYPE)

    async def _verify(self, view: View, term: int) -> Answer:
        verification = await _ask(self._parts.client.verify(view.name, term))
        content = {"lease": view.name, "is_current": verification.is_current, "term": verification.term}
        return json_response(200 if verification.is_current else 409, content)

    # --- events ----------------------------------------------------------------------------------------------

    def _events(self, request: Request) -> Answer:
        if request.method != "GET":
            return Response(200, b"", b"text/event-stream", has_length=request.method != "HEAD")
        chosen = [self._named(request.query["lease"])] if "lease" in request.query else self._parts.candidates.values()
        views = {one.view.name: one.view for one in chosen}
        since: dict[str, int] = {}
        if last := request.headers.get("last-event-id", ""):
            try:
                since = parse_event_id(last, views)
            except ConfigError as error:
                raise HttpError(400, str(error)) from None
        return self._stream(views, since)

    def _stream(self, views: dict[str, View], since: dict[str, int]) -> Stream:
        feed = self._parts.feed
        seen = {name: since.get(name, feed.terms[name]) for name in views}
        writing: list[Callable[[bytes], None]] = []

        def on_entry(entry: Entry) -> None:
            if entry.lease in seen:
                seen[entry.lease] = max(seen[entry.lease], entry.term)
                writing[0](frame(entry.kind, event_id(seen), entry.data))

        def start(write: Callable[[bytes], None]) -> None:
            writing.append(write)
            missed, gaps = feed.missed(since)
            for name in gaps:
                write(frame("resync", event_id(seen), msgspec.json.encode(views[name].document())))
            for entry in missed:
                on_entry(entry)
            for name, view in views.items():
                seen[name] = feed.terms[name]
                write(frame("state", event_id(seen), msgspec.json.encode(view.document())))
            feed.listen(on_entry)

        return Stream(start, lambda: feed.leave(on_entry))

    # --- acting ----------------------------------------------------------------------------------------------

    async def _step_down(self, candidate: Candidate, successor: str) -> Answer:
        view = candidate.view
        favour = f" in favour of {successor}" if successor else ""
        lease = view.lease
        if lease is not None and candidate.step_down(successor, f"the application asked to step down{favour}"):
            return json_response(202, {"lease": view.name, "stepping_down": True, "term": lease.term})
        known = view.term if view.leader and not view.is_stale() else None
        term = await _ask(self._parts.client.step_down(view.name, successor, term=known))
        return json_response(202, {"lease": view.name, "stepping_down": True, "term": term or view.term})

    async def _release(self, candidate: Candidate, successor: str) -> Answer:
        """Release: 200 if a majority has confirmed it, 202 if the lease will expire, 504 if unknown."""
        name = candidate.view.name
        released = await candidate.release(successor)
        if released is None:
            raise HttpError(409, f"this sidecar does not hold {name}, so it cannot release it")
        problem = await candidate.releases.confirm(released)
        content = {"lease": name, "released": not problem, "term": released.term}
        if not problem:
            return json_response(200, content)
        lost = (
            f"this sidecar is no longer the leader, but no majority has confirmed the release of term "
            f"{released.term}: {problem}"
        )
        if released.is_permanent:
            end = (
                f"the lease does not expire; to end it, run: leaderlease release {name} --revoke --term {released.term}"
            )
            return json_response(504, {**content, "error": f"{lost}; {end}", "status": 504})
        after = "one lease duration" if released.duration is None else f"{released.duration:g} s"
        text = f"{lost}; it expires {after} after its last renewal"
        return json_response(202, {**content, "reason": text})


async def _ask(question: Awaitable[Any]) -> Any:
    """Await a quorum request with a timeout, and convert failures to HTTP errors."""
    try:
        async with asyncio.timeout(QUORUM_TIMEOUT_S):
            return await question
    except TimeoutError:
        raise HttpError(503, f"the quorum did not answer within {QUORUM_TIMEOUT_S:g} s") from None
    except NotHolder as error:
        raise HttpError(409, str(error)) from None
    except LeaderLeaseError as error:
        raise HttpError(503, str(error)) from None


def _allow(request: Request, *methods: str) -> None:
    if request.method not in methods:
        allowed = ", ".join(methods)
        text = f"{request.method} is not allowed for {request.path[:80]!r}; use {allowed}"
        raise HttpError(405, text, [(b"allow", allowed.encode())])


def _check_origin(request: Request, listens_at: str) -> None:
    """Refuse requests of a browser for a foreign page, and foreign host names that point here (rule 4).

    Other programs can use any host name, such as an alias or that of a proxy. So can a browser, if the server listens
    on more than loopback.
    """
    if not any(name in request.headers for name in BROWSER_HEADERS):
        return
    origin = _host(request.headers["origin"]) if "origin" in request.headers else None
    if origin is not None and _is_loopback(origin):
        # A page of this machine. For a browser, localhost and 127.0.0.1 are different sites.
        return
    host = _host("//" + request.headers.get("host", ""))
    if request.headers.get("sec-fetch-site", "") == "cross-site":
        raise HttpError(403, "Sec-Fetch-Site: a web page of another site cannot make this request")
    if origin is not None and origin != host:
        raise HttpError(403, f"Origin: {origin[:80] or 'null'!r} is not allowed to make this request")
    # A name without a dot resolves on this machine or its network, never through an attacker's DNS.
    if _is_loopback(listens_at) and "." in host and host != listens_at and not _is_loopback(host):
        raise HttpError(403, f"Host: {host[:80]!r} is not a name of {listens_at}")


def _host(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")


def _term(request: Request) -> int:
    try:
        return parse_term(request.query.get("term", ""))
    except ConfigError as error:
        raise HttpError(400, f"{error}, as in ?term=7") from None


def _successor_if_valid(request: Request) -> str:
    """Return the successor of a release. The work has ended, so an invalid one must not keep the lease held."""
    try:
        return _successor(request, is_needed=False)
    except HttpError as error:
        log.warning("%s; the release names no successor", error)
        return ""


def _successor(request: Request, *, is_needed: bool) -> str:
    successor = request.query.get("successor", "")
    if request.body.strip():
        try:
            named = msgspec.json.decode(request.body, type=Successor).successor
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise HttpError(400, f'the body must be JSON such as {{"successor": "pod-b"}}: {error}') from None
        successor = named if named.strip() else successor
    # A name that a script read from a file or a command may still have its line end.
    successor = successor.rstrip("\r\n")
    if is_needed and not successor.strip():
        raise HttpError(400, 'successor: is missing; name an identity, as in {"successor": "pod-b"}')
    try:
        return parse_identity(successor, "successor") if successor else ""
    except ConfigError as error:
        raise HttpError(400, str(error)) from None
