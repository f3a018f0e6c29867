"""Tests the parsing of the sidecar's flags."""

import pytest

from leaderlease.errors import ConfigError
from leaderlease.sidecar.config import parse_gate, parse_listen


@pytest.mark.parametrize(
    "text",
    ["https://h:1/", "http://", "http://h:port/", "http://u@h/", "http://h/a b", "h:1", "", "exec:'", "tcp://[::1]"],
)
def test_check_that_cannot_work_is_refused(text: str) -> None:
    """The flag is named, and what may be written."""
    with pytest.raises(ConfigError, match="--health: "):
        parse_gate(text)


def test_addresses_to_listen_on() -> None:
    """An empty host is every address; IPv6 is in brackets."""
    assert parse_listen("--listen", ":4040") == ("", 4040)
    assert parse_listen("--listen", "[::1]:0") == ("::1", 0)
