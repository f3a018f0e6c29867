"""The policies of ``base/http/origin.py`` agree on what a Host header names."""

from collections.abc import Callable

import pytest

from leaderlease.base.http import origin
from leaderlease.base.http.messages import HttpError, Request


def request(**headers: str) -> Request:
    return Request("POST", "/", {}, headers, b"")


def passes(check: Callable[..., None], *arguments: object) -> bool:
    try:
        check(*arguments)
    except HttpError:
        return False
    return True


def accepted_by(host: str) -> set[str]:
    verdicts = {
        "sidecar": passes(origin.check_origin, request(host=host, referer="http://page/"), "127.0.0.1"),
        "endpoint": not origin.why_foreign({"host": host}),
        "page": passes(origin.check_same_origin, request(host=host)),
        "node": origin.is_addressed_to_loopback(request(host=host)),
    }
    return {server for server, is_accepted in verdicts.items() if is_accepted}


@pytest.mark.parametrize("host", ["localhost:80", "127.0.0.1:4040", "127.0.0.2:65535", "[::1]:4040"])
def test_every_server_accepts_loopback_with_a_port(host: str) -> None:
    assert accepted_by(host) == {"sidecar", "endpoint", "page", "node"}


@pytest.mark.parametrize("host", ["localhost", "[::1]", "LocalHost:80"])
def test_only_a_node_needs_a_port_and_lowercase(host: str) -> None:
    assert accepted_by(host) == {"sidecar", "endpoint", "page"}


@pytest.mark.parametrize("host", ["leaderlease:4040", "app.localhost:4040"])
def test_only_the_sidecar_accepts_other_local_names(host: str) -> None:
    assert accepted_by(host) == {"sidecar"}


@pytest.mark.parametrize(
    "host", ["", "example.com:80", "example.com:99999", "127.0.0.1.example.com", "localhost:1@example.com", "a" * 600]
)
def test_no_server_accepts_a_foreign_or_invalid_host(host: str) -> None:
    assert accepted_by(host) == set()


@pytest.mark.parametrize("host", ["a@localhost:80", "localhost:80/a", "localhost:80#a", "local\thost:80", "[::1%a]:80"])
def test_rest_of_a_url_is_not_accepted_where_host_must_name_loopback(host: str) -> None:
    assert accepted_by(host) <= {"sidecar"}


def test_invalid_origin_does_not_equal_an_invalid_host() -> None:
    assert not passes(origin.check_origin, request(host="a:99999", origin="http://b:99999"), "0.0.0.0")
