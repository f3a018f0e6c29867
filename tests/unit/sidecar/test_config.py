"""Tests the parsing of the sidecar's flags."""

import pytest

from leaderlease.errors import ConfigError
from leaderlease.sidecar.config import parse_health_check, parse_listen


@pytest.mark.parametrize(
    "text",
    ["https://h:1/", "http://", "http://h:port/", "http://u@h/", "http://h/a b", "h:1", "", "exec:'", "tcp://[::1]"],
)
def test_invalid_health_check_is_rejected(text: str) -> None:
    with pytest.raises(ConfigError, match="--health: "):
        parse_health_check(text)


def test_listen_address_accepts_empty_host_and_bracketed_ipv6() -> None:
    assert parse_listen("--listen", ":4040") == ("", 4040)
    assert parse_listen("--listen", "[::1]:0") == ("::1", 0)
