"""Matching requests against a table of routes (``base/http/router.py``)."""

import pytest

from leaderlease.base.http.messages import HttpError, Request
from leaderlease.base.http.router import GET, POST, Route, Router

ROUTER = Router(
    [
        Route(GET, "/", lambda request: "index"),
        Route(GET, "/v1/items?after=N", lambda request: "list"),
        Route(GET, "/v1/items/NAME", lambda request, *, name: f"read {name}"),
        Route(POST, "/v1/items/NAME", lambda request, *, name: f"write {name}"),
    ]
)


def handle(method, path, router=ROUTER):
    return router.handle(Request(method=method, path=path, query={}, headers={}, body=b""))


@pytest.mark.parametrize(
    ("method", "path", "result"),
    [
        ("GET", "/", "index"),
        ("HEAD", "/v1/items", "list"),
        ("GET", "/v1/items/a", "read a"),
        ("GET", "/v1/items/", "read "),
        ("POST", "/v1/items/a", "write a"),
    ],
)
def test_path_and_method_select_the_handler(method, path, result):
    assert handle(method, path) == result


@pytest.mark.parametrize("path", ["", "*", "//", "/v1", "/V1/items", "/v1/items/a/"])
def test_unknown_path_gets_404_with_the_known_paths(path):
    with pytest.raises(HttpError) as caught:
        handle("PUT", path)
    assert caught.value.status == 404
    assert str(caught.value).endswith("/, /v1/items?after=N, /v1/items/NAME")


def test_wrong_method_gets_405_with_the_methods_of_all_matching_routes():
    with pytest.raises(HttpError) as caught:
        handle("PUT", "/v1/items/a")
    assert (caught.value.status, caught.value.headers) == (405, [(b"allow", b"GET, HEAD, POST")])


def test_allow_header_has_no_duplicates_when_two_routes_match_the_path():
    router = Router([Route(GET, "/a", lambda request: "a"), Route(GET, "/NAME", lambda request, name: name)])
    with pytest.raises(HttpError) as caught:
        handle("PUT", "/a", router)
    assert caught.value.headers == [(b"allow", b"GET, HEAD")]


@pytest.mark.parametrize("prefix", ["/", "/v1/items/"])
def test_long_method_and_path_are_truncated_in_error_message(prefix):
    with pytest.raises(HttpError) as caught:
        handle("X" * 1_000, prefix + "x" * 1_000)
    assert len(str(caught.value)) < 300


def test_custom_path_splitter_allows_slash_in_path_parameter():
    router = Router([Route(GET, "/NAME", lambda request, name: name)], split=lambda path: path.split("/", 1))
    assert handle("GET", "/shop/billing", router) == "shop/billing"
