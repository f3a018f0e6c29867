"""The routes and the guard of the page's server, while no node answers."""

import re

import pytest

from support.refusals import refused
from support.ui import PATHS, Tab, Ui


def test_every_file_that_the_page_names_is_served_with_its_type(lone_ui: Ui) -> None:
    types = {"js": "text/javascript; charset=utf-8", "css": "text/css; charset=utf-8", "svg": "image/svg+xml"}
    waiting = {f"/{path}" for path in re.findall(r'(?:src|href)="([^#"]+)"', lone_ui.request("/").text)}
    served = set()
    while waiting:
        served.add(path := waiting.pop())
        reply = lone_ui.request(path)
        assert (reply.status, reply.headers["content-type"]) == (200, types[path.rpartition(".")[2]]), path
        waiting |= {f"/static/{name}" for name in re.findall(r'"\./([\w.-]+\.js)"', reply.text)} - served
    assert {"/static/list.js", "/static/scenes.js", "/static/page.css"} <= served


@pytest.mark.parametrize("path", [*PATHS, "/missing", "/api/why?name=x"])
def test_every_response_has_the_security_headers(lone_ui: Ui, path: str) -> None:
    headers = lone_ui.request(path).headers
    policy = headers["content-security-policy"].split("; ")
    assert {"default-src 'none'", "frame-ancestors 'none'", "script-src 'self'", "style-src 'self'"} <= set(policy)
    assert (headers["x-content-type-options"], headers["referrer-policy"]) == ("nosniff", "no-referrer")
    assert headers["cache-control"] == "no-store"
    assert "access-control-allow-origin" not in headers


@pytest.mark.parametrize("path", PATHS)
def test_only_get_and_head_are_allowed(lone_ui: Ui, path: str) -> None:
    for method in ("POST", "PUT", "DELETE", "OPTIONS"):
        refused(lone_ui.request(path, method), 405, (method, "GET, HEAD"))


def test_head_has_the_length_but_no_body(lone_ui: Ui) -> None:
    reply = lone_ui.request("/", "HEAD")
    assert (reply.status, reply.text) == (200, "")
    assert int(reply.headers["content-length"]) == len(lone_ui.request("/").text.encode())


@pytest.mark.parametrize("host", ["example.com:7408", "example.com", "127.0.0.1.example.com:7408", "laptop:7408", ""])
def test_other_host_name_is_refused(lone_ui: Ui, host: str) -> None:
    for path in PATHS:
        refused(lone_ui.request(path, headers={"Host": host}), 403, ("Host", repr(host)))


@pytest.mark.parametrize(
    "host", ["localhost:9000", "LocalHost:9000", "127.0.0.1:9000", "[::1]:9000", "localhost", "[::1]"]
)
def test_tunnel_may_change_the_port(lone_ui: Ui, host: str) -> None:
    assert lone_ui.request("/", headers={"Host": host}).status == 200


@pytest.mark.parametrize(
    "headers",
    [
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
        {"Origin": "https://example.com"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
    ],
    ids=str,
)
def test_request_from_another_site_is_refused(lone_ui: Ui, headers: dict[str, str]) -> None:
    for path in PATHS:
        refused(lone_ui.request(path, headers=headers), 403, "other sites")


@pytest.mark.parametrize(
    "path", ["/static/missing.js", "/static/../server.py", "/static/%2e%2e%2fserver.py", "/static/"]
)
def test_only_the_files_of_the_page_are_served(lone_ui: Ui, path: str) -> None:
    assert lone_ui.request(path).status == 404


def test_invalid_input_is_named(lone_ui: Ui) -> None:
    refused(lone_ui.request("/api/why?name=Billing"), 400, ("lease name", "'Billing'", "namespace/name"))
    refused(lone_ui.request("/api/why"), 400, "lease name")
    refused(lone_ui.request("/api/scenes/play?scene=missing"), 400, ("scene", "missing"))


def test_server_says_that_no_node_answers_and_still_has_the_scenes(lone_ui: Ui) -> None:
    tab = Tab(lone_ui)
    tab.until("unreachable", lambda: "refused" in tab.state["message"])
    (node,) = tab.state["nodes"]
    assert node["state"] == "unreachable"
    assert node["endpoint"] in tab.state["message"]
    assert lone_ui.why("shop/billing", "Unreachable")["holder"] is None
    assert lone_ui.request("/api/scenes").json
