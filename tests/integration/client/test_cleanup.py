"""Invalid arguments and unexpected responses do not prevent releasing a lease. Watches do not delay renewals."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

import leaderlease
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.fakenode import FakeQuorum

NAME = "shop/billing"


@pytest.mark.parametrize(
    "invalid",
    [{"successor": object()}, {"successor": "x" * 200_000}, {"successor": "\udcff"}, {"timeout": "soon"}],
    ids=["object", "long", "surrogate", "timeout"],
)
@pytest.mark.parametrize("is_own", [True, False])
async def test_release_logs_and_ignores_an_invalid_option(
    quorum: FakeQuorum, caplog: pytest.LogCaptureFixture, invalid: dict[str, Any], is_own: bool
) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice")
        assert await (client.release(lease, **invalid) if is_own else client.release_for(NAME, lease.nonce, **invalid))
        assert quorum.lease(NAME).holder is None
    assert next(iter(invalid)) in caplog.text


@pytest.mark.parametrize(
    "answer", [wire.Failed(0, "invalid", "no"), wire.Failed(0, "new", "no"), wire.Verified(0, True, 1)]
)
async def test_rejected_release_returns_false_and_invalidates_lease_locally(quorum: FakeQuorum, answer: Any) -> None:
    node = await quorum.node()
    node.answers[wire.ReleaseRequest] = lambda connection, asked: connection.push(
        replace(answer, request=asked.request)
    )
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice")
        assert (await lease.release(), lease.remaining()) == (False, 0)


async def test_step_down_rejects_the_wrong_term(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice")
        with pytest.raises(leaderlease.NotHolder):
            await client.step_down(NAME, term=lease.term + 1)
        assert await client.step_down(NAME, term=lease.term) == lease.term
        assert (await quorum.received(wire.StepDownRequest)).term == lease.term


async def test_watch_yields_to_the_event_loop_between_buffered_events(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.client.queries.WATCH_TURN_S", 0)
    node = await quorum.node()

    def send_all(connection: Any, asked: wire.WatchRequest) -> None:
        for number in range(5):
            connection.push(wire.Transition(asked.request, f"shop/{number}", "state", 1, None, 0))

    node.answers[wire.WatchRequest] = send_all
    async with leaderlease.connect(node.endpoint) as client:
        watch, turns = client.watch("shop/"), list[int]()
        for number in range(5):
            await anext(watch)
            assert turns == list(range(number))
            asyncio.get_running_loop().call_soon(turns.append, number)
        await watch.aclose()


async def test_client_looks_up_the_holder_only_once_for_all_waiting_candidates(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.client.waiting.FIRST_LOOK_S", 0)
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        quorum.take(NAME, Holder("bob", "", "b" * 32))
        candidates = [asyncio.create_task(client.acquire(NAME, "alice")) for _ in range(20)]
        await quorum.received(wire.GetRequest)
        await client.status()
        assert sum(isinstance(message, wire.GetRequest) for _, message in quorum.log) == 1
        for candidate in candidates:
            candidate.cancel()
        await asyncio.gather(*candidates, return_exceptions=True)
