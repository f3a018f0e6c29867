"""Tests of the local API's origin checks, lease names, request targets and successor parameter."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from leaderlease.base.http.messages import HttpError, Request, Response
from leaderlease.base.http.server import Server
from leaderlease.sidecar.api.leases import Api, Components

LOCAL = "127.0.0.1:4040"
ELSEWHERE = "evil.example:4040"


def _api(host: str) -> Api:
    def candidate(name: str) -> Any:
        document = SimpleNamespace(is_stale=False, is_leader=False)
        return SimpleNamespace(view=SimpleNamespace(name=name, document=lambda: {"lease": name, **vars(document)}))

    parts = {"billing": candidate("shop/billing"), "shop": candidate("shop/shop")}
    return Api(cast(Components, SimpleNamespace(owners={}, locks=None, candidates=parts)), is_local=True, host=host)


def _asked(api: Api, method: str, path: str, **headers: str) -> int:
    """Send a request and return its HTTP error status, or 0 if the request is accepted."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        answer = api.handle(Request(method, path, {"term": "1"}, named, b""))
    except HttpError as error:
        return error.status
    if asyncio.iscoroutine(answer):
        answer.close()
    return 0


@pytest.mark.parametrize(
    ("listens_at", "headers", "status"),
    [
        ("127.0.0.1", {"host": LOCAL}, 0),
        ("127.0.0.1", {}, 0),
        ("127.0.0.1", {"host": "localhost:4040", "origin": "http://localhost:3000", "sec_fetch_site": "same-site"}, 0),
        ("127.0.0.1", {"host": "leaderlease:4040"}, 0),
        ("0.0.0.0", {"host": "billing.shop.svc:4040"}, 0),
        ("127.0.0.1", {"host": LOCAL, "origin": "https://evil.example", "sec_fetch_site": "cross-site"}, 403),
        ("127.0.0.1", {"host": LOCAL, "origin": "https://evil.example"}, 403),
        ("127.0.0.1", {"host": LOCAL, "origin": "null"}, 403),
        ("127.0.0.1", {"host": LOCAL, "sec_fetch_site": "cross-site"}, 403),
        ("127.0.0.1", {"host": ELSEWHERE, "origin": f"http://{ELSEWHERE}", "sec_fetch_site": "same-origin"}, 403),
        ("127.0.0.1", {"host": ELSEWHERE, "origin": f"http://{ELSEWHERE}"}, 403),
        ("127.0.0.1", {"host": ELSEWHERE, "sec_fetch_site": "same-origin"}, 403),
        ("127.0.0.1", {"host": ELSEWHERE, "referer": f"http://{ELSEWHERE}/"}, 403),
        ("127.0.0.1", {"host": "billing.example.com"}, 0),
        ("127.0.0.1", {"host": "localhost.localdomain:4040", "sec_fetch_mode": "cors"}, 0),
        ("127.0.0.1", {"host": "0.0.0.0:4040"}, 0),
        ("127.0.0.1", {"host": LOCAL, "origin": "http://localhost:3000", "sec_fetch_site": "cross-site"}, 0),
        ("", {"host": "10.0.0.7:4040", "origin": "https://evil.example"}, 403),
    ],
)
def test_cross_site_requests_cannot_make_the_leader_give_up_its_lease(
    listens_at: str, headers: dict[str, str], status: int
) -> None:
    """Non-browser clients and pages served from localhost are allowed."""
    api = _api(listens_at)
    for action in ("release", "step-down"):
        assert _asked(api, "POST", f"/v1/leases/billing/{action}", **headers) == status


@pytest.mark.parametrize("path", ["/v1/leases/shop/billing", "/v1/leases/billing", "/v1/leases/shop/shop"])
def test_lease_path_accepts_name_with_or_without_namespace(path: str) -> None:
    """The API's own responses use the namespaced name, so clients may pass it back."""
    assert _asked(_api("127.0.0.1"), "POST", f"{path}/release", host=LOCAL) == 0
    assert _asked(_api("127.0.0.1"), "POST", path, host=LOCAL) == 405


@pytest.mark.parametrize(
    ("target", "path"),
    [
        ("http://a/livez?x=1", "/livez"),
        ("HTTP://a:80/", "/"),
        ("http://a", "/"),
        ("http://a?x=1", "/"),
    ],
)
async def test_request_with_an_absolute_url_is_accepted(target: str, path: str) -> None:
    """RFC 9112, section 3.2.2, requires servers to accept an absolute URL as the request target."""
    seen: list[Request] = []

    def answer(request: Request) -> Response:
        seen.append(request)
        return Response(200, b"", has_length=False)

    server = Server(answer)
    reader, writer = await asyncio.open_connection("127.0.0.1", await server.listen("127.0.0.1", 0))
    writer.write(f"HEAD {target} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 30)
    assert (seen[0].path, seen[0].query) == (path, {"x": "1"} if "?" in target else {})
    assert b"content-length" not in head.lower()
    writer.close()
    server.close()


def test_error_for_rejected_origin_omits_credentials() -> None:
    headers = {"host": LOCAL, "origin": "https://me:hunter2@evil.example"}
    with pytest.raises(HttpError, match=r"evil\.example") as error:
        _api("127.0.0.1").handle(Request("POST", "/v1/leases/billing/release", {}, headers, b""))
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    ("query", "body", "successor"),
    [
        ({}, b'{"successor": "pod-b\\n"}', "pod-b"),
        ({"successor": "pod-b\r\n"}, b"", "pod-b"),
        ({"successor": "pod-b"}, b'{"successor": " "}', "pod-b"),
        ({}, b'{"successor": "CN=billing,O=shop"}', "CN=billing,O=shop"),
        ({}, b'{"successor": "pod a, pod b"}', "pod a, pod b"),
    ],
)
async def test_trailing_newline_is_stripped_from_the_successor_name(
    query: dict[str, str], body: bytes, successor: str
) -> None:
    asked: list[str] = []

    def step_down(named: str, reason: str) -> bool:
        asked.append(named)
        return True

    view = SimpleNamespace(name="shop/billing", lease=SimpleNamespace(term=1), is_stepping_down=True)
    parts = SimpleNamespace(
        owners={}, locks=None, candidates={"billing": SimpleNamespace(view=view, step_down=step_down)}
    )
    request = Request("POST", "/v1/leases/billing/transfer", query, {}, body)
    await cast(Any, Api(cast(Components, parts), is_local=True).handle(request))
    assert asked == [successor]


@pytest.mark.parametrize("body", [b'{"successor": "a\\nb"}', b'{"successor": 7}', b"pod-b"])
async def test_invalid_successor_in_release_request_is_ignored(body: bytes) -> None:
    named: list[str] = []

    async def release(successor: str, number: int) -> None:
        named.append(successor)

    candidate = SimpleNamespace(view=SimpleNamespace(name="shop/billing", identity="pod-a", leader=""), release=release)
    api = Api(
        cast(Components, SimpleNamespace(owners={}, locks=None, candidates={"billing": candidate})), is_local=True
    )
    with pytest.raises(HttpError) as caught:
        await cast(Any, api.handle(Request("POST", "/v1/leases/billing/release", {"term": "1"}, {}, body)))
    assert (named, caught.value.status) == ([""], 409)


@pytest.mark.parametrize(
    ("leader", "is_stale", "term"), [("pod-b", False, 7), ("pod-b", True, None), ("", False, None)]
)
async def test_standby_adds_the_term_to_a_step_down_request_only_if_it_knows_the_leader(
    leader: str, is_stale: bool, term: Any
) -> None:
    terms: list[int | None] = []

    async def step_down(name: str, successor: str, *, term: int | None) -> int:
        terms.append(term)
        return 7

    view = SimpleNamespace(name="shop/billing", lease=None, leader=leader, term=7, is_stale=lambda: is_stale)
    parts = SimpleNamespace(
        owners={},
        locks=None,
        candidates={"billing": SimpleNamespace(view=view)},
        client=SimpleNamespace(step_down=step_down),
    )
    request = Request("POST", "/v1/leases/billing/step-down", {}, {}, b"")
    await cast(Any, Api(cast(Components, parts), is_local=True).handle(request))
    assert terms == [term]
