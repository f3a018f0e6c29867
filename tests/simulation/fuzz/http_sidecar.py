"""Fuzzes the sidecar's HTTP parser (with an echo handler) and the API of a real sidecar.

Any input must get an HTTP response or none, and never a status that indicates a bug. The result must not depend on how
the input is fragmented. A valid request must reach its handler unchanged.
"""

import asyncio
from functools import cache
from urllib.parse import quote_plus

import msgspec

from leaderlease import connect
from leaderlease.base.http.messages import Request, Response
from leaderlease.base.http.server import BODY_BYTES_MAX, HEADER_BYTES_MAX, QUERY_FIELDS_MAX, Server, _Connection
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.sidecar.agent import Sidecar
from leaderlease.sidecar.config import SidecarConfig
from simulation.fuzz.codec import changed
from simulation.fuzz.exchange import (
    METHODS,
    TEMPLATES,
    World,
    answer_to,
    answer_to_request,
    check_answers,
    quoted,
    sound_request,
    statuses,
)
from simulation.fuzz.source import Source

ALLOWED = frozenset({100, 200, 202, 400, 403, 404, 405, 408, 409, 410, 413, 414, 417, 423, 429, 431, 501, 503, 505})
PATHS = (
    "/",
    "/leader",
    "/v1/leases",
    "/v1/leases/first",
    "/v1/leases/first/verify",
    "/v1/leases/first/release",
    "/v1/leases/first/step-down",
    "/v1/leases/first/transfer",
    "/v1/leases/none",
    "/v1/events",
    "/livez",
    "/readyz",
    "/metrics",
    "/v1",
    "/v1/leases/first/",
    "/v1/leases/first/verify/x",
    "/v1/locks",
    f"/v1/locks/{'0' * 32}/refresh",
    "/v1/locks/x/release",
    "/v1/shards/queues",
    "/v1/shards/first",
    "/v1/leases/jobs",
    "/v1/leases/jobs/a%ff/verify",
    "/v1/leases/shop/queues/0/verify",
    "/v1/leases/queues/release",
    "/v1/jobs/next",
    "/v1/jobs/finish",
)
BODIES = (b"", b"{}", b'{"successor": "pod-b"}', b'{"successor": 3}', b"[]", b"\xff", b'{"other": 1}', b"   ")
SET_REQUESTS = (
    ("/v1/locks", {"name": "jobs/a", "wait": "0s"}),
    ("/v1/leases/queues/release", {"shard": 0, "term": 1}),
    ("/v1/jobs/next", {"name": "jobs/b", "schedule": "0 2 * * *", "age_ms": 0, "timezone": "UTC", "max_delay": "1d"}),
    ("/v1/jobs/finish", {"name": "jobs/b", "tick": 1, "id": "x", "result": "failed"}),
)
QUERIES = ("", "term=1", "term=0", "term=9999999999999999", "lease=first", "lease=x", "successor=pod-b", "term=\u0661")


def _give_back(request: Request) -> Response:
    path = request.path.encode(errors="replace").decode()  # JSON has no form for invalid UTF-8
    content = [request.method, path, request.query, dict(request.headers), request.body]
    return Response(200, msgspec.json.encode(content))


class Served(World):
    """A node, a sidecar that campaigns for ``shop/first`` and serves two sets, and an echo server."""

    def __init__(self) -> None:
        super().__init__()
        self.echo = self.run(self._echo())
        self.api = self.run(self._sidecar())

    async def _echo(self) -> int:
        self.echo_server = Server(_give_back)
        return await self.echo_server.listen("127.0.0.1", 0)

    async def _sidecar(self) -> int:
        async with connect(f"127.0.0.1:{self.client_port}") as client:
            await client.declare("shop/jobs", keys=True)
            await client.declare("shop/queues", shards=2)
        config = SidecarConfig(
            leases=("shop/first",),
            locks=("shop/jobs",),
            shards=("shop/queues",),
            identity="pod-a",
            endpoints=f"127.0.0.1:{self.client_port}",
            listen=Endpoint("127.0.0.1", 0),
        )
        self.sidecar = Sidecar(config)
        self._running = asyncio.get_running_loop().create_task(self.sidecar.run())
        # Poll, because no single event signals both conditions.
        while not self.sidecar.servers or not self.sidecar.views[0].is_leader():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        port: int = self.sidecar.servers[0]._servers[0].sockets[0].getsockname()[1]
        return port


@cache
def _world() -> Served:
    return Served()


def one_input(data: bytes) -> None:
    """Send raw bytes or a valid request to the parser or to the sidecar's API."""
    world, source = _world(), Source(data)
    kind = source.whole(0, 4)
    match kind:
        case 0:
            _raw_to_parser(world, source)
        case 1:
            cut = Source(source.take(6))
            check_answers(world.run(answer_to(world.api, cut.cuts(source.rest()))), ALLOWED)
        case 2:
            _sound_to_parser(world, source)
        case 3:
            _sound_to_api(world, source)
        case _:
            _field_to_set(world, source)
    assert not world._running.done(), "the sidecar exited"
    assert kind in (0, 2) or world.run(_is_alive(world)), "the server no longer answers other clients"
    world.check()


async def _is_alive(world: Served) -> bool:
    answers = [
        await answer_to_request(port, b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n") for port in (world.api, world.echo)
    ]
    return [status for status, _ in answers] == [200, 200]


class Wire(asyncio.Transport):
    """A fake transport that records responses. A real socket may lose a response when the connection is reset."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""
        self.is_closed = False
        self.is_paused = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Record the data. After a close, discard it as asyncio does."""
        if not self.is_closed:
            self.written += data

    def close(self) -> None:
        """Mark the transport as closed."""
        self.is_closed = True

    def write_eof(self) -> None:
        """Ignore the half-close."""

    def is_closing(self) -> bool:
        """Return whether the transport is closed."""
        return self.is_closed

    def is_reading(self) -> bool:
        """Return whether bytes may be delivered."""
        return not self.is_paused

    def pause_reading(self) -> None:
        """Stop delivering bytes."""
        self.is_paused = True

    def resume_reading(self) -> None:
        """Resume delivering bytes."""
        self.is_paused = False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Ignore the limits, because nothing is buffered."""

    def get_write_buffer_size(self) -> int:
        """Return 0, because nothing is buffered."""
        return 0


async def _parsed(world: Served, pieces: list[bytes]) -> bytes:
    wire = Wire()
    connection = _Connection(world.echo_server, world.loop)
    connection.connection_made(wire)
    for piece in pieces:
        # Run the loop until reading resumes. Skip empty pieces, because an empty read means EOF in asyncio.
        while wire.is_paused and not wire.is_closed:  # noqa: ASYNC110
            await asyncio.sleep(0)
        if piece and not wire.is_closed:
            connection.get_buffer(-1)[: len(piece)] = piece
            connection.buffer_updated(len(piece))
    while connection._is_in_turn:  # noqa: ASYNC110
        await asyncio.sleep(0)
    connection.connection_lost(None)
    return wire.written


def _raw_to_parser(world: Served, source: Source) -> None:
    cut = Source(source.take(6))
    raw = source.rest()
    at_once = world.run(_parsed(world, [raw]))
    check_answers(at_once, ALLOWED)
    if len(raw) < min(BODY_BYTES_MAX, HEADER_BYTES_MAX):
        in_pieces = world.run(_parsed(world, cut.cuts(raw)))
        # Compare only the statuses: h11's error message depends on how much input it has received.
        assert statuses(in_pieces) == statuses(at_once), "the response depends on how the request is split"


def _token(source: Source) -> str:
    return "".join(source.choice("abcdefgh-_~.!09") for _ in range(source.whole(1, 8)))


def _sound(source: Source) -> tuple[bytes, object]:
    """Return a valid serialized request, and the values that its handler must receive."""
    method, path = source.choice(METHODS[2:]), "/" + source.text(20)
    query = {source.text(5): source.text(5) for _ in range(source.whole(0, QUERY_FIELDS_MAX))}
    headers = {f"x-{_token(source)}": _token(source) for _ in range(source.whole(0, 4))}
    body = source.take(source.whole(0, BODY_BYTES_MAX) if source.chance(8) else source.whole(0, 40))
    target = quoted(path).replace("%2F", "/")
    if query:
        target += "?" + "&".join(f"{quote_plus(name)}={quote_plus(value)}" for name, value in query.items())
    length = {"content-length": str(len(body))} if body else {}
    expected = [method, path, query, {"host": "a", **headers, **length}, body]
    request = sound_request(method, target, headers, body)
    return request, msgspec.json.decode(msgspec.json.encode(expected))


def _sound_to_parser(world: Served, source: Source) -> None:
    """Pipeline valid requests on one connection, and check that they reach the handler unchanged and in order."""
    cut = Source(source.take(6))
    requests = [_sound(source) for _ in range(source.whole(1, 3))]
    answer = world.run(_parsed(world, cut.cuts(b"".join(request for request, _ in requests))))
    for request, expected in requests:
        head, _, rest = answer.partition(b"\r\n\r\n")
        length = int(head.partition(b"content-length: ")[2].partition(b"\r\n")[0])
        assert head.startswith(b"HTTP/1.1 200 "), (request, answer)
        assert msgspec.json.decode(rest[:length]) == expected, request
        answer = rest[length:]
    assert answer == b"", "more answers than requests"


def _sound_to_api(world: Served, source: Source) -> None:
    method, path, body = source.choice(METHODS[:5]), source.choice(PATHS), source.choice(BODIES)
    if source.chance(4):
        path += source.choice(("/", "x", "/..", "%2e")) + quoted(source.text(8))
    query = quoted(source.text(8)) if source.chance(4) else quoted(source.choice(QUERIES)).replace("%3D", "=")
    headers = {"Last-Event-ID": source.choice(("shop/first=1", "x", "shop/first=-1", "shop/first=1,shop/first=2"))}
    request = sound_request(method, f"{path}?{query}" if query else path, headers if source.chance(2) else {}, body)
    status, answer = world.run(answer_to_request(world.api, request))
    assert status in ALLOWED, (request, status)
    if status >= 400 and answer and path not in ("/", "/leader"):
        content = msgspec.json.decode(answer)
        assert content.get("error") or "is_current" in content or content.get("is_stale"), (request, answer)


def _field_to_set(world: Served, source: Source) -> None:
    """Change one field of a request. Each lock is released, so that no later request waits for it."""
    path, fields = source.choice(SET_REQUESTS)
    field = source.choice(tuple(fields))
    value = f"jobs/{source.text(8)}" if source.chance(4) else changed(source, fields[field])
    request = sound_request("POST", path, {}, msgspec.json.encode({**fields, field: value}))
    status, answer = world.run(answer_to_request(world.api, request))
    assert status in ALLOWED, (request, status)
    content = msgspec.json.decode(answer)
    assert status < 400 or content.get("error"), (request, answer)
    if "id" in content:
        release = sound_request("POST", f"/v1/locks/{content['id']}/release", {}, b"")
        assert world.run(answer_to_request(world.api, release))[0] in (200, 202, 410), request


_REQUEST = b"\x13a b/%c?d&e=f+g\xc3\xa4#;" + b"\x02\x02a&\x03=b+\x01c\x00" + b"\x01\x02ab\x02cd" + b"\x00\x05body!"
SAMPLES = (
    *(b"\x00" + bytes(6) + template for template in TEMPLATES),
    *(b"\x01" + bytes(6) + template for template in TEMPLATES),
    bytes([2, 0, 9, 0, 40, 0, 90, 1]) + _REQUEST * 2,
    *(bytes([2, 0, 0, 0, 0, 0, 0, number, number]) + _REQUEST * 2 for number in range(len(METHODS) - 2)),
    *(bytes([3, number % 5, number, number % len(BODIES)]) + bytes(20) for number in range(len(PATHS))),
    *(bytes([3, 2, 5 + number % 3, number, 0, 0, number]) + bytes(20) for number in range(len(BODIES))),
    *(bytes([4, kind, field, 0, 6]) + bytes(20) for kind in range(len(SET_REQUESTS)) for field in range(2)),
)
