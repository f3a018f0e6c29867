"""Tests for parsing hosts and ports from user input (``base/parsing/hosts.py``)."""

import ipaddress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.parsing.hosts import is_host, parse_address, parse_endpoint, parse_listen
from leaderlease.errors import ConfigError
from support.refusals import names, raises

PORTS = st.integers(1, 65_535)
HOSTS = st.one_of(
    st.from_regex(r"[a-z0-9]([-a-z0-9]{0,10}[a-z0-9])?(\.[a-z0-9]{1,10}){0,3}", fullmatch=True),
    st.ip_addresses(v=4).map(str),
)
BLANKS = st.sampled_from(["", " ", "\t", "\r\n"])


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("127.0.0.1:7400", ("127.0.0.1", 7400)),
        ("node-0.leaderlease_node.svc.:0", ("node-0.leaderlease_node.svc.", 0)),
        ("[::1]:7400", ("::1", 7400)),
        ("::1:7400", ("::1", 7400)),
        ("[fe80::1%eth0]:1", ("fe80::1%eth0", 1)),
        ("bücher.example:7400", ("bücher.example", 7400)),
        ("हिन्दी.example:7400", ("हिन्दी.example", 7400)),
        ("$(NODE_IP):7400", ("$(NODE_IP)", 7400)),
        ("${HOST}:7400", ("${HOST}", 7400)),
    ],
)
def test_parse_address_accepts_hostnames_ipv4_and_ipv6(text: str, found: tuple[str, int]) -> None:
    assert parse_address(text, "--listen-peer") == found


@pytest.mark.parametrize(
    "text",
    [
        "127.0.0.1:33901 b=127.0.0.1:33904",
        "127.0.0.1:33901|b=127.0.0.1:33904",
        "127.0.0.1:33901/b:33904",
        "a b:1", "a=b:1", "http://h:1", "h:1:2", "[h]x:1", "[]:1", ":1", "h", "h:", "h:x", "h:65536", "a\nb:1",
    ],
)  # fmt: skip
def test_malformed_address_is_rejected(text: str) -> None:
    """An address list with an invalid separator must not be parsed as a single host.

    The error message includes the option and the value.
    """
    with raises(ConfigError, "--listen-peer: ", repr(text), "127.0.0.1:7400"):
        parse_address(text, "--listen-peer")


def test_hostname_length_is_limited_to_253_characters() -> None:
    assert is_host("h" * 253)
    assert is_host("h" * 253 + ".")
    assert not is_host("h" * 254)
    assert not is_host("")


@given(HOSTS, PORTS, BLANKS)
def test_endpoint_without_port_uses_default_port(host: str, port: int, blank: str) -> None:
    """Whitespace around the endpoint is ignored."""
    assert parse_endpoint(f"{blank}{host}:{port}{blank}", "endpoint", 7400) == (host, port)
    assert parse_endpoint(f"{blank}{host}{blank}", "endpoint", 7400) == (host, 7400)
    assert parse_address(f"{host}:{port}", "--peers") == parse_listen(f"{host}:{port}", "--listen") == (host, port)


@given(st.ip_addresses(v=6), PORTS)
def test_ipv6_endpoint_requires_brackets(address: ipaddress.IPv6Address, port: int) -> None:
    """Without brackets, the last group of the address could be mistaken for a port."""
    assert parse_endpoint(f"[{address}]:{port}", "endpoint", 7400) == (str(address), port)
    assert parse_endpoint(f"[{address}]", "endpoint", 7400) == (str(address), 7400)
    with raises(ConfigError, "endpoint: ", repr(str(address)), "[v6-address]:port"):
        parse_endpoint(str(address), "endpoint", 7400)


@pytest.mark.parametrize("text", [":7400", "*:7400", " :7400\n"])
def test_empty_or_wildcard_host_is_valid_only_for_listening(text: str) -> None:
    assert parse_listen(text, "--listen") == ("", 7400)
    with raises(ConfigError, "--peers a: ", repr(text)):
        parse_address(text, "--peers a")


@given(st.text(max_size=30))
def test_arbitrary_text_parses_to_valid_address_or_raises_config_error(text: str) -> None:
    for parse in (parse_address, parse_listen, lambda text, field: parse_endpoint(text, field, 7400)):
        try:
            host, port = parse(text, "--field")
        except ConfigError as error:
            names(str(error), "--field: ")
            continue
        assert is_host(host or "every")
        assert 0 <= port <= 65_535
