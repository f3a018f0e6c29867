"""The asyncio SDK still supports every method and argument of earlier versions."""

import asyncio
import math
import secrets
import time
from collections.abc import AsyncIterator
from typing import Any

import pytest

import leaderlease
from compat.promises import PROMISES, missing
from compat.sdk import KEYS, fields, lease_fields
from leaderlease import Client
from support.program import free_ports
from support.waiting import PATIENCE_S, until_async, until_candidate


@pytest.fixture
async def client(endpoints: str) -> AsyncIterator[Client]:
    async with leaderlease.connect(endpoints) as connected:
        yield connected


@pytest.fixture
async def other(endpoints: str) -> AsyncIterator[Client]:
    async with leaderlease.connect(endpoints) as connected:
        yield connected


async def test_connect_accepts_every_supported_argument(endpoints: str) -> None:
    async with leaderlease.connect(
        endpoints.split(","),
        tls=None,
        token=lambda: "",
        name="compat",
        spread=True,
        wait=5.0,
        timeout=30.0,
        pod_uid="uid-1",
        priority=3,
        since=time.time(),
    ) as client:
        assert client.endpoint in endpoints.split(",")
        async with client.lead("sdk/pod", "alice"):
            holder = (await client.get("sdk/pod")).holder
            assert (holder.name, holder.pod_uid) == ("alice", "uid-1")
    with pytest.raises(leaderlease.ConnectionFailed):
        await client.get("sdk/pod")


async def test_connect_without_arguments_reads_endpoints_from_environment(
    endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", endpoints)
    async with leaderlease.connect() as client:
        assert client.endpoint in endpoints.split(",")
        await client.close()


async def test_connect_accepts_endpoint_list_and_durations_as_strings(endpoints: str) -> None:
    async with leaderlease.connect(endpoints.replace(",", "; "), wait="5s", timeout="PT30S") as client:
        assert await client.get("sdk/nobody") is None


async def test_connect_to_a_closed_port_fails_with_a_reason_for_that_endpoint() -> None:
    closed = f"127.0.0.1:{free_ports(1)[0]}"
    with pytest.raises(leaderlease.ConnectionFailed) as raised:
        await leaderlease.connect(closed).__aenter__()
    assert list(raised.value.reasons) == [closed]


@pytest.mark.parametrize("wrong", [{"priority": 10**9}, {"endpoints": "no port"}, {"tls": (None, None, None)}], ids=str)
def test_connect_with_an_invalid_argument_raises_config_error(endpoints: str, wrong: dict[str, Any]) -> None:
    with pytest.raises(leaderlease.ConfigError):
        leaderlease.connect(**{"endpoints": endpoints, **wrong})


async def test_lead_yields_lease_with_all_attributes_of_earlier_releases(client: Client, other: Client) -> None:
    async with client.lead("sdk/lead", identity="alice", duration="30s", timeout=30) as lease:
        PROMISES.check_shape("sdk.Lease", lease_fields(lease))
        assert (lease.name, lease.identity, lease.duration) == ("sdk/lead", "alice", 30.0)
        assert 0 < lease.remaining() <= lease.duration
        lease.check()
        lease.check(need=0.2)
        with pytest.raises(leaderlease.LeaseLost):
            lease.check(need=60)
        with pytest.raises(TimeoutError):
            await other.acquire("sdk/lead", "bob", timeout=0.2)


async def test_step_down_request_cancels_lead_block_and_releases_the_lease(client: Client, other: Client) -> None:
    with pytest.raises(leaderlease.LeaseLost):  # noqa: PT012  (the block itself raises)
        async with asyncio.timeout(PATIENCE_S), client.lead("sdk/step-down", "alice") as lease:
            await other.step_down("sdk/step-down", successor="bob")
            await asyncio.Event().wait()
    assert lease.step_down_requested.is_set()
    assert (lease.successor, lease.is_released, lease.remaining()) == ("bob", True, 0)


async def test_try_acquire_returns_a_lease_or_a_denial(client: Client, other: Client) -> None:
    lease = await client.try_acquire("sdk/try", "alice", duration=30, timeout=30)
    assert isinstance(lease, leaderlease.Lease)
    assert lease
    denied = await other.try_acquire("sdk/try", "bob")
    assert isinstance(denied, leaderlease.Denied)
    assert not denied
    assert (denied.holder.name, denied.term, denied.name) == ("alice", lease.term, "sdk/try")
    PROMISES.check_shape("sdk.Denied", fields(denied))


async def test_named_successor_gets_next_term_when_lease_is_released(client: Client, other: Client) -> None:
    lease = await client.acquire("sdk/next", "alice")
    waiting = asyncio.create_task(other.acquire("sdk/next", "bob", timeout=PATIENCE_S))
    await until_candidate(client, "sdk/next", "bob")
    assert await lease.release(successor="bob") is True
    successor = await waiting
    assert successor.term == lease.term + 1
    assert await other.release(successor, timeout=30) is True
    with pytest.raises(leaderlease.NotHolder):
        await client.release("sdk/next", nonce=secrets.token_hex(16))


async def test_permanent_lock_can_be_released_by_nonce(client: Client, other: Client) -> None:
    async with await other.acquire("sdk/never", "bob", duration="never") as lock:
        assert (lock.duration, lock.remaining()) == (None, math.inf)
        denied = await client.try_acquire("sdk/never", "alice")
        assert isinstance(denied, leaderlease.Denied)
        PROMISES.check_shape("sdk.Denied", fields(denied))
        assert await client.release_for("sdk/never", lock.nonce, successor="", timeout=30) == lock.term


async def test_invalid_lease_name_raises_config_error(client: Client) -> None:
    with pytest.raises(leaderlease.ConfigError):
        await client.try_acquire("no name", "alice")


async def test_queries_report_the_lease_as_held_until_it_is_released(client: Client) -> None:
    assert await client.get("sdk/read") is None
    async with client.lead("sdk/read", "alice") as lease:
        held = await client.get("sdk/read")
        PROMISES.check_shape("sdk.LeaseInfo", fields(held))
        assert (held.state, held.term, held.holder.name) == ("held", lease.term, "alice")
        verified = await client.verify("sdk/read", lease.term)
        assert verified
        assert (verified.is_current, verified.term) == (True, lease.term)
    assert not await client.verify("sdk/read", lease.term)
    vacant = await client.get("sdk/read")
    PROMISES.check_shape("sdk.LeaseInfo", fields(vacant))
    assert (vacant.state, vacant.holder) == ("vacant", None)
    assert "sdk/read" in [info.name for info in await client.list(prefix="sdk/")]
    assert await client.list("elsewhere/") == []


async def test_status_reports_one_node_and_status_all_reports_every_node(client: Client, endpoints: str) -> None:
    PROMISES.check_shape("sdk.NodeStatus", fields(await client.status()))
    assert (await client.status(unready=[])).unready == 0
    statuses = await client.status_all(timeout=30)
    assert list(statuses) == endpoints.split(",")
    assert {status.name for status in statuses.values()} == {"node-0", "node-1", "node-2"}


async def test_watch_reports_every_kind_of_transition(client: Client, other: Client, endpoints: str) -> None:
    seen = []

    async def follow() -> None:
        async for change in other.watch("sdk/watch", since=0):
            seen.append(change)

    async def until_seen(kind: str) -> Any:
        return (await until_async(lambda: [change for change in seen if change.kind == kind]))[0]

    async with client.lead("sdk/watch", "alice"):
        pass
    async with asyncio.TaskGroup() as tasks:
        watcher = tasks.create_task(follow())
        await until_seen("state")

        lease = await client.acquire("sdk/watch", "alice")
        acquired = await until_seen("acquired")
        assert (acquired.name, acquired.term, acquired.holder.name) == ("sdk/watch", lease.term, "alice")

        waiting = tasks.create_task(other.acquire("sdk/watch", "bob"))
        await until_candidate(client, "sdk/watch", "bob")
        await lease.release(successor="bob")
        await until_seen("transferred")
        await (await waiting).release()
        await until_seen("released")

        lock = await client.acquire("sdk/watch", "carol", duration="never")
        assert await other.revoke("sdk/watch", lock.term)
        await until_seen("revoked")
        await until_async(lock.lost.is_set)

        async with leaderlease.connect(endpoints) as leaving:
            await leaving.acquire("sdk/watch", "dora", duration="1s")
        await until_seen("expired")
        watcher.cancel()
    for change in seen:
        PROMISES.check_shape("sdk.Transition", fields(change))


async def test_lease_uses_the_settings_passed_to_declare(client: Client) -> None:
    await client.declare(
        "sdk/declared",
        duration="30s",
        lock_delay="1s",
        identities=["alice"],
        mode="Active",
        service_accounts=["billing"],
        pods=None,
        source="compat",
        renew_deadline="20s",
        retry_period="500ms",
        preference="Priority",
        no_failback="10m",
    )
    spec = (await client.declared("sdk/"))["sdk/declared"]
    PROMISES.check_shape("sdk.Spec", fields(spec))
    assert (spec.duration_ms, spec.lock_delay_ms, spec.identities) == (30_000, 1000, ("alice",))
    assert (spec.renew_deadline_ms, spec.retry_period_ms, spec.no_failback_ms) == (20_000, 500, 600_000)
    assert (spec.preference, spec.source, spec.mode) == ("Priority", "compat", "Active")
    with pytest.raises(leaderlease.LeaseRefused):
        await client.try_acquire("sdk/declared", "bob")
    async with client.lead("sdk/declared", "alice") as lease:
        assert lease.duration == 30
        assert lease.give_up > 0


async def test_lease_can_be_declared_with_any_mode_or_preference(client: Client) -> None:
    first = await client.declare("sdk/modes")
    for mode in ("Paused", "ObserveOnly"):
        assert await client.declare("sdk/modes", mode=mode) > first
    for preference in ("None", "Ordinal", "NewestReplicaSet"):
        await client.declare("sdk/modes", mode="Active", preference=preference, duration="never", pods=["a"])
    PROMISES.check_shape("sdk.Spec", fields((await client.declared())["sdk/modes"]))
    assert await client.withdraw("sdk/modes") > first
    assert "sdk/modes" not in await client.declared()
    with pytest.raises(leaderlease.ConfigError):
        await client.declare("sdk/modes", mode="Idle")


async def test_generation_conflict_raises_same_errors_as_in_earlier_releases(client: Client) -> None:
    assert await client.declaration("sdk/after") == (None, 0)
    first = await client.declare("sdk/after", duration="1m30s", after=0)
    declaration = await client.declaration("sdk/after")
    PROMISES.check_shape("sdk.Spec", fields(declaration.spec))
    assert (declaration.spec.duration_ms, declaration.generation) == (90_000, first)
    for name, call in (("declare", client.declare), ("withdraw", client.withdraw)):
        with pytest.raises(leaderlease.LeaderLeaseError) as raised:
            await call("sdk/after", after=first + 5)
        PROMISES.check("errors", f"{name}(after=)", [kind.__name__ for kind in raised.type.__mro__], missing)
    assert await client.withdraw("sdk/after", after=first) > first


async def test_step_down_request_sets_the_ending_event_on_the_lease(
    client: Client,
) -> None:
    lease = await client.acquire("sdk/ending", "alice")
    assert not lease.ending.is_set()
    await client.step_down("sdk/ending")
    await until_async(lease.ending.is_set)
    assert await client.release_for("sdk/ending", lease.nonce, "", has_ended=True, timeout=30) == lease.term


async def test_setting_token_keys_returns_a_generation_number(client: Client) -> None:
    assert await client.set_keys("https://issuer", "leaderlease", KEYS) >= 1


async def test_elect_calls_all_three_callbacks(client: Client) -> None:
    calls: list[Any] = []

    async def work(lease: leaderlease.Lease) -> None:
        calls.append(("started", lease.term))
        await until_async(lambda: len(calls) >= 2)

    async def stopped() -> None:
        calls.append("stopped")

    await leaderlease.elect(
        client,
        "sdk/elect",
        "alice",
        on_started=work,
        on_stopped=stopped,
        on_new_leader=lambda identity, term: calls.append((identity, term)),
        duration="30s",
    )
    assert calls[-1] == "stopped"
    assert set(calls[:-1]) == {("started", 1), ("alice", 1)}
