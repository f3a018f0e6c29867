"""Elections, lease loss, failover and queries of the async SDK, over real sockets to ``support.fakenode``."""

import asyncio
import logging
from typing import Any

import pytest

import leaderlease
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support import messages as said
from support.fakenode import FakeQuorum, versions
from support.refusals import refused
from support.virtual_time import VirtualTime

NAME = "shop/billing"
BOB = Holder("bob", "", "b" * 32)


async def test_losing_the_lease_cancels_the_lead_block_with_a_lease_lost_error(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        was_cancelled = False
        leases = []

        async def work() -> None:
            nonlocal was_cancelled
            async with client.lead(NAME, "alice") as lease:
                leases.append(lease)
                node.push(wire.Lost(NAME, lease.nonce, "another holder has it"))
                try:
                    await asyncio.Event().wait()
                except asyncio.CancelledError:
                    was_cancelled = True
                    raise

        with pytest.raises(leaderlease.LeaseLost, match="another holder has it"):
            await work()
        assert was_cancelled
        assert leases[0].lost.is_set()
        task = asyncio.current_task()
        assert task is not None
        assert task.cancelling() == 0


async def test_lease_is_lost_when_renewals_are_not_acknowledged(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client gives up the lease before its validity ends."""
    VirtualTime(monkeypatch)
    node = await quorum.node()
    node.silent |= {wire.KeepAlive, wire.ResumeRequest}
    async with leaderlease.connect(node.endpoint) as client:
        leases = []

        async def work() -> None:
            async with client.lead(NAME, "alice", duration="200ms") as lease:
                leases.append(lease)
                node.silent.add(wire.AcquireRequest)
                await asyncio.Event().wait()

        with pytest.raises(leaderlease.LeaseLost, match="acknowledged"):
            await work()
        assert leases[0].remaining() == 0


async def test_external_cancellation_propagates_and_releases_the_lease(quorum: FakeQuorum) -> None:
    """Only a cancellation that ``lead`` itself triggers is converted to LeaseLost."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        started = asyncio.Event()

        async def work() -> None:
            async with client.lead(NAME, "alice"):
                started.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(work())
        await started.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert quorum.lease(NAME).holder is None


async def test_step_down_request_cancels_lead_block_and_hands_lease_to_successor(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client, leaderlease.connect(node.endpoint) as other:

        async def work() -> None:
            async with client.lead(NAME, "alice"):
                assert await other.step_down(NAME, "bob") == 1
                await asyncio.Event().wait()

        with pytest.raises(leaderlease.LeaseLost, match="bob"):
            await work()
        release = await quorum.received(wire.ReleaseRequest)
        assert release.successor == "bob"


async def test_try_acquire_returns_a_denial_if_the_lease_is_already_held(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    quorum.take(NAME, BOB)
    async with leaderlease.connect(node.endpoint) as client:
        denied = await client.try_acquire(NAME, "alice")
        assert isinstance(denied, leaderlease.Denied)
        assert not denied
        assert (denied.holder, denied.term, denied.retry_after) == (BOB, 1, 1.5)


async def test_acquire_timeout_removes_candidate_from_queue(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    VirtualTime(monkeypatch)
    node = await quorum.node()
    quorum.take(NAME, BOB)
    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(TimeoutError, match=r"0\.01 s"):
            await client.acquire(NAME, "alice", timeout=0.01)
        cancel = await quorum.received(wire.CancelRequest)
        assert cancel.request == (await quorum.received(wire.AcquireRequest)).request
        assert not quorum.lease(NAME).waiters


async def test_holder_keeps_its_term_after_failover_to_another_node(quorum: FakeQuorum) -> None:
    """The client repeats its request at the next node with the same nonce."""
    first, second = await quorum.node(), await quorum.node()
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        async with client.lead(NAME, "alice") as lease:
            await first.stop()
            again = await quorum.received(wire.AcquireRequest, node=second)
            assert again.holder.nonce == lease.nonce
            assert again.is_waiting
            assert again.duration_ms == 60_000
            await client.status()
            assert client.endpoint == second.endpoint
            assert (lease.term, lease.lost.is_set()) == (1, False)
        assert quorum.lease(NAME).holder is None


async def test_candidate_moves_to_another_node_when_its_node_sends_goaway(quorum: FakeQuorum) -> None:
    first, second = await quorum.node(), await quorum.node()
    quorum.take(NAME, BOB)
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        task = asyncio.create_task(client.acquire(NAME, "alice"))
        asked = await quorum.received(wire.AcquireRequest, node=first)
        first.push(wire.GoAway("it is being upgraded"))
        again = await quorum.received(wire.AcquireRequest, node=second)
        assert again.holder == asked.holder
        quorum.lease(NAME).holder = None
        quorum.grant_next(NAME)
        assert (await task).term == 2


async def test_unanswered_release_request_is_retried_at_another_node(quorum: FakeQuorum) -> None:
    first, second = await quorum.node(), await quorum.node()
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        lease = await client.acquire(NAME, "alice")
        first.answers[wire.ReleaseRequest] = lambda connection, _: connection.transport.abort()
        assert await lease.release()
        assert (await quorum.received(wire.ReleaseRequest, node=second)).nonce == lease.nonce
        assert quorum.lease(NAME).holder is None


@pytest.mark.parametrize("lost", [wire.GetRequest, wire.RevokeRequest])
async def test_revoke_is_repeated_after_losing_the_connection(quorum: FakeQuorum, lost: type) -> None:
    first, second = await quorum.node(), await quorum.node()
    quorum.take(NAME, BOB)
    first.answers[lost] = lambda connection, _: connection.transport.abort()
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        assert await client.revoke(NAME, 1) == 1
    assert quorum.lease(NAME).holder is None


async def test_unanswered_request_raises_outcome_unknown(quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch) -> None:
    VirtualTime(monkeypatch)
    node = await quorum.node()
    node.silent |= {wire.DeclareRequest, wire.AcquireRequest}
    async with leaderlease.connect(node.endpoint, timeout=0.01) as client:
        with pytest.raises(leaderlease.OutcomeUnknown):
            await client.declare(NAME)
        with pytest.raises(leaderlease.OutcomeUnknown):
            await client.try_acquire(NAME, "alice")


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("quorum", leaderlease.QuorumUnavailable),
        ("refused", leaderlease.LeaseRefused),
        ("invalid", leaderlease.ConfigError),
        ("newer than this client", leaderlease.LeaderLeaseError),
    ],
)
async def test_failure_reply_raises_exception_that_matches_its_code(quorum: FakeQuorum, code: str, error: type) -> None:
    """The exception carries the node's error message."""
    node = await quorum.node()

    def fail(connection: Any, message: Any) -> None:
        connection.push(wire.Failed(message.request, code, "what went wrong"))

    node.answers[wire.AcquireRequest] = node.answers[wire.GetRequest] = fail
    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(error, match="what went wrong"):
            await client.try_acquire(NAME, "alice")
        with pytest.raises(error, match="what went wrong"):
            await client.get(NAME)


async def test_client_can_query_declare_withdraw_revoke_and_release_leases(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    for number in range(5):
        quorum.take(f"shop/l{number}", BOB)
    async with leaderlease.connect(node.endpoint) as client:
        assert [info.name for info in await client.list("shop/")] == [f"shop/l{n}" for n in range(5)]
        assert await client.get("shop/none") is None
        assert await client.verify("shop/l1", 1)
        verdict = await client.verify("shop/l1", 7)
        assert (bool(verdict), verdict.term) == (False, 1)
        await client.declare(NAME, duration="750ms", identities=["alice"], mode="Paused")
        assert quorum.specs[NAME] == wire.Spec(750, 0, ("alice",), "Paused")
        await client.withdraw(NAME)
        assert quorum.specs[NAME] is None
        assert await client.revoke("shop/l1", 1) == 1
        await client.release("shop/l2", nonce=BOB.nonce)
        with pytest.raises(leaderlease.NotHolder):
            await client.release("shop/l2", nonce=BOB.nonce)
        with pytest.raises(leaderlease.ConfigError, match="mode"):
            await client.declare(NAME, mode="Nonsense")


async def test_status_all_returns_status_or_error_for_each_endpoint(
    quorum: FakeQuorum, caplog: pytest.LogCaptureFixture
) -> None:
    """``status_all`` must not log anything, because the operator calls it frequently."""
    caplog.set_level(logging.INFO)
    node, dead = await quorum.node(), await quorum.node()
    await dead.stop()
    async with leaderlease.connect([node.endpoint, dead.endpoint]) as client:
        await client.status()
        caplog.clear()
        found = await client.status_all()
    assert not caplog.records
    assert list(found) == [node.endpoint, dead.endpoint]
    assert isinstance(found[node.endpoint], wire.NodeStatus)
    assert isinstance(found[dead.endpoint], leaderlease.ConnectionFailed)


async def test_watch_resumes_after_failover_without_duplicate_events(quorum: FakeQuorum) -> None:
    """The client resubscribes at the next node from the last term that it received."""
    first, second = await quorum.node(), await quorum.node()
    quorum.take(NAME, BOB)
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        stream = client.watch(NAME)
        assert (await anext(stream)).kind == "state"
        quorum.lease(NAME).holder = None
        quorum.publish(NAME, "released")
        assert (await anext(stream)).kind == "released"
        await first.stop()
        again = await quorum.received(wire.WatchRequest, node=second)
        assert again.since == 1
        quorum.take(NAME, BOB)
        quorum.publish(NAME, "acquired")
        transition = await anext(stream)
        assert (transition.kind, transition.term) == ("acquired", 2)
        await stream.aclose()
        await quorum.received(wire.UnwatchRequest, node=second)


async def test_watch_emits_a_resync_event_if_it_missed_terms_during_failover(quorum: FakeQuorum) -> None:
    first, second = await quorum.node(), await quorum.node()
    quorum.take(NAME, BOB)
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        stream = client.watch("shop/")
        assert (await anext(stream)).term == 1
        quorum.take(NAME, BOB)
        quorum.take(NAME, BOB)
        await first.stop()
        transition = await anext(stream)
        assert (transition.kind, transition.term) == ("resync", 3)
        await stream.aclose()


async def test_connection_error_lists_each_endpoint_and_why_it_failed(quorum: FakeQuorum) -> None:
    dead = await quorum.node()
    await dead.stop()
    with pytest.raises(leaderlease.ConnectionFailed) as caught:
        async with leaderlease.connect(dead.endpoint):
            pass
    refused(caught.value, "connection", (dead.endpoint, said.REFUSED))
    assert caught.value.reasons == {dead.endpoint: said.REFUSED}


async def test_client_waits_for_a_quorum_that_starts_later(quorum: FakeQuorum) -> None:
    """With ``wait``, the client retries the connection."""
    node = await quorum.node()
    await node.stop()
    async with asyncio.TaskGroup() as group:
        client = leaderlease.connect(node.endpoint, wait=30)
        entering = group.create_task(client.__aenter__())
        group.create_task(node.start())
        await entering
    assert client.endpoint == node.endpoint
    await client.close()


async def test_connection_error_explains_version_mismatch_or_rejected_token(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    node.hello = versions(7, 9)
    with pytest.raises(leaderlease.ConnectionFailed, match="7 to 9"):
        async with leaderlease.connect(node.endpoint):
            pass
    node.hello = wire.Refused("refused", "the token is not known")
    with pytest.raises(leaderlease.ConnectionFailed, match="the token is not known"):
        async with leaderlease.connect(node.endpoint, token="wrong"):
            pass


async def test_timed_leases_are_lost_and_pending_calls_fail_when_the_client_closes(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    quorum.take("shop/other", BOB)
    client = leaderlease.connect(node.endpoint)
    with pytest.raises(leaderlease.ConnectionFailed, match="`async with`"):
        await client.get(NAME)
    async with client:
        lease = await client.acquire(NAME, "alice")
        forever = await client.acquire("shop/forever", "alice", duration="never")
        waiting = asyncio.create_task(client.acquire("shop/other", "alice"))
        await quorum.received(wire.AcquireRequest, 3)
    assert lease.lost.is_set()
    assert forever.remaining() == float("inf")
    with pytest.raises(leaderlease.ConnectionFailed, match="closed"):
        await waiting


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a", ["a:7400"]),
        ("a:1,b", ["a:1", "b:7400"]),
        ("[::1]", ["[::1]:7400"]),
        ("[fe80::1]:80, a", ["[fe80::1]:80", "a:7400"]),
        ("a:2 b:1\r\nc;d", ["a:2", "b:1", "c:7400", "d:7400"]),
    ],
)
def test_endpoints_are_parsed_with_default_port_7400(text: str, expected: list[str]) -> None:
    assert [str(endpoint) for endpoint in parse_endpoints(text)] == expected


@pytest.mark.parametrize(
    "text", ["", ":1", "a:", "a:b", "a:0", "a:65536", "::1", "[::1", "[a]:1", "http://a", "a|b", "a b", "a 7400"]
)
def test_malformed_endpoint_is_rejected(text: str) -> None:
    with pytest.raises(leaderlease.ConfigError, match="endpoint"):
        parse_endpoints(text)


def test_endpoints_default_to_environment_variable_then_localhost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", "x:1,y:2")
    assert [str(e) for e in parse_endpoints(None)] == ["x:1", "y:2"]
    monkeypatch.delenv("LEADERLEASE_ENDPOINTS")
    assert [str(e) for e in parse_endpoints(None)] == ["127.0.0.1:7400"]


async def test_release_by_name_refuses_the_nonce_of_another_lease_of_the_client(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice")
        with pytest.raises(leaderlease.ConfigError, match=f"nonce: .*{NAME}.*shop/other"):
            await client.release("shop/other", nonce=lease.nonce)
        assert await lease.renew()
        assert await client.release(NAME, nonce=lease.nonce)
        assert lease.is_released
