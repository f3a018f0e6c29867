"""The blocking SDK still supports every method and argument of earlier versions."""

import contextlib
import secrets
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from compat.promises import PROMISES
from compat.sdk import KEYS, lease_fields
from leaderlease import LeaseLost, LeaseRefused, NotHolder, blocking
from support.waiting import PATIENCE_S


@pytest.fixture
def client(endpoints: str) -> Iterator[blocking.Client]:
    with blocking.connect(
        endpoints,
        tls=None,
        token="",
        name="compat",
        spread=False,
        wait=5.0,
        timeout=30.0,
        pod_uid="uid-2",
        priority=3,
        since=time.time(),
    ) as connected:
        yield connected


@pytest.fixture
def other(endpoints: str) -> Iterator[blocking.Client]:
    with blocking.Client(endpoints) as connected:
        yield connected


def test_other_clients_can_see_the_holder_and_ask_it_to_step_down(
    client: blocking.Client, other: blocking.Client
) -> None:
    with client.lead("blocking/lead", "alice", duration="30s", timeout=30, on_lost=lambda: None) as lease:
        PROMISES.check_shape("sdk.blocking.Lease", lease_fields(lease))
        lease.check(need=0.1)
        assert lease.remaining() > 0
        assert isinstance(other.try_acquire("blocking/lead", "bob", timeout=30), blocking.Denied)
        assert other.verify("blocking/lead", lease.term)
        assert other.get("blocking/lead").holder.name == "alice"
        assert [info.name for info in other.list("blocking/lead")] == ["blocking/lead"]
        assert other.step_down("blocking/lead", successor="bob") == lease.term
        assert lease.step_down_requested.wait(PATIENCE_S)
        assert lease.successor == "bob"


def test_revoked_lock_is_lost_and_next_holder_gets_higher_term(client: blocking.Client, other: blocking.Client) -> None:
    on_lost = threading.Event()
    lock = other.acquire("blocking/lock", "bob", duration="never", timeout=30, on_lost=on_lost.set)
    assert isinstance(lock, blocking.Lease)
    with contextlib.closing(client.watch("blocking/lock", since=0)) as changes:
        assert next(changes).kind == "state"
        assert client.revoke("blocking/lock", lock.term) >= lock.term
        assert next(changes).kind == "revoked"
    assert on_lost.wait(PATIENCE_S)
    assert lock.lost.is_set()
    with pytest.raises(LeaseLost):
        lock.check()
    with pytest.raises(NotHolder):
        client.release("blocking/lock", nonce=secrets.token_hex(16))
    with client.acquire("blocking/lock", "carol") as lease:
        assert lease.term > lock.term
    assert lease.is_released


def test_declared_lease_rejects_unlisted_identity_and_can_be_withdrawn(client: blocking.Client) -> None:
    assert client.declare("blocking/declared", duration="2s", identities=["alice"], lock_delay=0, mode="Active") == 1
    assert list(client.declared("blocking/declared")) == ["blocking/declared"]
    with pytest.raises(LeaseRefused):
        client.try_acquire("blocking/declared", "bob")
    assert client.withdraw("blocking/declared") == 2
    assert client.try_acquire("blocking/declared", "bob", duration="2s")


def test_declare_and_withdraw_accept_the_current_generation(client: blocking.Client) -> None:
    generation = client.declare("blocking/after", after=0)
    assert client.declaration("blocking/after").generation == generation
    assert client.withdraw("blocking/after", after=generation) > generation


def test_client_can_read_node_status_and_set_token_verification_keys(client: blocking.Client) -> None:
    assert client.endpoint
    assert client.status().members_total == 3
    assert len(client.status_all(timeout=30)) == 3
    assert client.set_keys("https://issuer", "leaderlease", KEYS) >= 1
    client.close()


def test_elect_campaigns_again_after_stepping_down(client: blocking.Client) -> None:
    calls: list[Any] = []
    has_leader = threading.Event()

    def work(lease: blocking.Lease) -> None:
        calls.append(lease.term)
        assert has_leader.wait(PATIENCE_S)
        if lease.term == 1:
            client.step_down(lease.name)
            assert lease.ending.wait(PATIENCE_S)

    blocking.elect(
        client,
        "blocking/elect",
        "alice",
        on_started=work,
        on_stopped=lambda: calls.append("stopped"),
        on_new_leader=lambda identity, term: has_leader.set(),
        duration="5s",
    )
    assert calls == [1, "stopped", 2, "stopped"]
