"""Tests the parsing of the sidecar's flags."""

import pytest

from leaderlease.errors import ConfigError
from leaderlease.pod.config import parse_listen
from leaderlease.sidecar.config import SidecarConfig, parse_health_check
from support.refusals import raises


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


def test_set_gets_no_ordinary_campaign() -> None:
    config = SidecarConfig(("shop/a", "shop/b", "shop/c"), locks=("shop/a",), shards=("shop/c",), identity="pod")
    assert config.leases == ("shop/b",)


@pytest.mark.parametrize(
    ("names", "said"),
    [
        ({"leases": ("shop/jobs/a",)}, ("--lease:", "'shop/jobs/a'", "--locks shop/jobs")),
        ({"locks": ("shop/jobs/a",)}, ("--locks:", "'shop/jobs/a'")),
        ({"locks": ("shop/jobs",), "shards": ("shop/jobs",)}, ("--shards:", "'shop/jobs'", "--locks")),
        ({"locks": ("shop/jobs", "shop/jobs")}, ("--locks:", "shop/jobs")),
        ({"leases": ("shop/jobs",), "shards": ("bank/jobs",)}, ("--shards:", "'bank/jobs'")),
    ],
)
def test_part_or_ambiguous_name_is_rejected(names: dict[str, tuple[str, ...]], said: tuple[str, ...]) -> None:
    with raises(ConfigError, *said):
        SidecarConfig(identity="pod", **{"leases": (), **names})
