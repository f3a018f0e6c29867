"""A release by nonce says whether the lease is free or has to expire, on the command line and in the SDK."""

import json
import logging
import re

import pytest

from leaderlease import blocking
from support.commands import Cli

HOUR_MS = 3_600_000


def abandoned(endpoints: str, name: str, duration: str = "1h") -> str:
    """Return the nonce of a holder that has left without a release."""
    with blocking.connect(endpoints) as client:
        return client.acquire(name, "alice", duration=duration).nonce


def test_command_says_when_the_lease_expires_and_names_the_option_that_frees_it(ask: Cli, endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/text")
    ran = ask("release", "nonce/text", "--nonce", nonce)
    assert ran.code == 0
    assert "released" not in ran.out
    assert re.search(r"expires in (1h0m|5\dm\d+s)", ran.out)
    assert f"leaderlease release nonce/text --nonce {nonce} --ended" in ran.out
    assert ask("release", "nonce/text", "--nonce", nonce, "--ended").out == "nonce/text released\n"


def test_json_of_a_lease_that_is_still_held_has_the_remaining_time(ask: Cli, endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/json")
    found = json.loads(ask("release", "nonce/json", "--nonce", nonce, "-o", "json").out)
    assert 0 < found.pop("remaining_ms") < 1.01 * HOUR_MS
    assert found == {"name": "nonce/json", "term": 1, "result": "expiring"}


def test_command_frees_a_permanent_lock_at_once(ask: Cli, endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/lock", "never")
    assert ask("release", "nonce/lock", "--nonce", nonce).out == "nonce/lock released\n"


def test_sdk_returns_false_and_warns_while_the_lease_has_to_expire(
    endpoints: str, caplog: pytest.LogCaptureFixture
) -> None:
    nonce = abandoned(endpoints, "nonce/sdk")
    with blocking.connect(endpoints) as client, caplog.at_level(logging.WARNING, "leaderlease.lease"):
        assert client.release("nonce/sdk", nonce=nonce) is False
        assert not client.try_acquire("nonce/sdk", "bob")
    (warning,) = caplog.messages
    assert re.search(r"nonce/sdk.*expires in (1h0m|5\dm\d+s).*release_for", warning)
    assert nonce not in warning


def test_sdk_returns_true_for_a_permanent_lock(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/sdk-lock", "never")
    with blocking.connect(endpoints) as client:
        assert client.release("nonce/sdk-lock", nonce=nonce) is True
        assert client.try_acquire("nonce/sdk-lock", "bob")


def test_blocking_client_frees_the_lease_of_a_process_that_has_ended(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/ended")
    with blocking.connect(endpoints) as client:
        assert client.release_for("nonce/ended", nonce) == 1
        assert client.acquire("nonce/ended", "bob", timeout=30).term == 2


def test_blocking_client_continues_the_term_of_a_process_that_has_ended(endpoints: str) -> None:
    nonce = abandoned(endpoints, "nonce/resumed")
    with blocking.connect(endpoints) as client:
        with client.resume_for("nonce/resumed", "alice", nonce, lambda: 60.0, duration="1h") as lease:
            assert isinstance(lease, blocking.Lease)
            assert (lease.term, lease.nonce) == (1, nonce)
        assert client.acquire("nonce/resumed", "bob", timeout=30).term == 2
