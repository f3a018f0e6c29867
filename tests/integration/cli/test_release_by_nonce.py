"""Releasing by nonce, in the CLI and the SDK, reports whether the lease is free or must still expire."""

import json
import logging
import re

import pytest

from leaderlease import ConfigError, NotHolder, blocking
from support.commands import Cli
from support.refusals import raises, refused

HOUR_MS = 3_600_000


def abandoned(endpoints: str, name: str, duration: str = "1h") -> str:
    """Acquire a lease, disconnect without releasing it, and return the nonce."""
    with blocking.connect(endpoints) as client:
        return client.acquire(name, "alice", duration=duration).nonce


def test_releasing_a_lease_by_nonce_reports_how_long_it_will_take_to_expire(ask: Cli, endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/text")
    ran = ask("release", "nonce/text", "--nonce", nonce)
    assert ran.code == 0
    assert "released" not in ran.out
    assert re.search(r"expires in (1h0m|5\dm\d+s)", ran.out)
    assert f"leaderlease release nonce/text --nonce {nonce} --ended" in ran.out
    assert ask("release", "nonce/text", "--nonce", nonce, "--ended").out == "nonce/text released\n"


def test_json_output_includes_remaining_time_of_expiring_lease(ask: Cli, endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/json")
    found = json.loads(ask("release", "nonce/json", "--nonce", nonce, "-o", "json").out)
    assert 0 < found.pop("remaining_ms") < 1.01 * HOUR_MS
    assert found == {"name": "nonce/json", "term": 1, "result": "expiring"}


def test_s7_release_by_nonce_frees_a_permanent_lock_only_with_ended(ask: Cli, endpoints: str) -> None:
    with blocking.connect(endpoints) as client:
        lock = client.acquire("nonce/lock", "alice", duration="never")
        refused(ask("release", lock.name, "--nonce", lock.nonce), 2, (lock.name, "--ended"))
        assert lock.renew()
        assert ask("release", lock.name, "--nonce", lock.nonce, "--ended").out == "nonce/lock released\n"


def test_sdk_release_returns_false_if_the_lease_cannot_be_freed_immediately(
    endpoints: str, caplog: pytest.LogCaptureFixture
) -> None:
    nonce = abandoned(endpoints, "nonce/sdk")
    with blocking.connect(endpoints) as client, caplog.at_level(logging.WARNING, "leaderlease.lease"):
        assert client.release("nonce/sdk", nonce=nonce) is False
        assert not client.try_acquire("nonce/sdk", "bob")
    (warning,) = caplog.messages
    assert re.search(r"nonce/sdk.*expires in (1h0m|5\dm\d+s).*release_for", warning)
    assert nonce not in warning


def test_s7_sdk_frees_the_permanent_lock_of_another_client_only_if_its_work_has_ended(endpoints: str) -> None:
    name = "nonce/sdk-lock"
    nonce = abandoned(endpoints, name, "never")
    with blocking.connect(endpoints) as client:
        with raises(ConfigError, name, "release_for"):
            client.release(name, nonce=nonce)
        with raises(ConfigError, name, "has_ended"):
            client.release_for(name, nonce, has_ended=False)
        with raises(NotHolder, name):
            client.release(name, nonce="0" * 32)
        assert not client.try_acquire(name, "bob")
        assert client.release_for(name, nonce) == 1
        own = client.acquire(name, "bob", duration="never", timeout=30)
        assert client.release(name, nonce=own.nonce) is True


def test_blocking_client_releases_lease_of_exited_process(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/ended")
    with blocking.connect(endpoints) as client:
        assert client.release_for("nonce/ended", nonce) == 1
        assert client.acquire("nonce/ended", "bob", timeout=30).term == 2
