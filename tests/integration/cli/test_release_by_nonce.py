"""Releasing by nonce, in the CLI and the SDK, reports whether the lease is free or must still expire."""

import json
import logging
import re

import pytest

from leaderlease import blocking
from support.commands import Cli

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


def test_release_by_nonce_frees_permanent_lock_immediately(ask: Cli, endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/lock", "never")
    assert ask("release", "nonce/lock", "--nonce", nonce).out == "nonce/lock released\n"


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


def test_sdk_release_returns_true_for_permanent_lock(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/sdk-lock", "never")
    with blocking.connect(endpoints) as client:
        assert client.release("nonce/sdk-lock", nonce=nonce) is True
        assert client.try_acquire("nonce/sdk-lock", "bob")


def test_blocking_client_releases_lease_of_exited_process(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/ended")
    with blocking.connect(endpoints) as client:
        assert client.release_for("nonce/ended", nonce) == 1
        assert client.acquire("nonce/ended", "bob", timeout=30).term == 2


def test_blocking_client_can_take_over_the_lease_of_an_exited_process_in_the_same_term(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/resumed")
    with blocking.connect(endpoints) as client:
        with client.resume_for("nonce/resumed", "alice", nonce, lambda: 60.0, duration="1h") as lease:
            assert isinstance(lease, blocking.Lease)
            assert (lease.term, lease.nonce) == (1, nonce)
        assert client.acquire("nonce/resumed", "bob", timeout=30).term == 2
