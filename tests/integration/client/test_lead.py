"""Edge cases of ``async with client.lead(...)``: losing the lease before the body starts, and exiting the block."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import pytest

import leaderlease
import leaderlease.errors
from leaderlease.client.core.events import Event, Won
from leaderlease.wire import session as wire
from support.fakenode import FakeConnection, FakeQuorum
from support.virtual_time import VirtualTime

NAME = "shop/billing"


@pytest.mark.parametrize(
    "message",
    [
        lambda nonce: wire.Lost(NAME, nonce, "another holder has it"),
        lambda nonce: wire.StepDownRequested(NAME, nonce, "bob"),
    ],
    ids=["lost", "asked to step down"],
)
async def test_lead_block_does_not_run_if_leadership_ends_right_after_the_grant(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch, message: Callable[[str], object]
) -> None:
    """The grant arrives together with a lease loss or a step-down request (R6, H23)."""
    grant = FakeConnection.grant

    def grant_and_end(self: FakeConnection, request: wire.AcquireRequest) -> None:
        grant(self, request)
        self.push(message(request.holder.nonce))

    monkeypatch.setattr(FakeConnection, "grant", grant_and_end)
    node = await quorum.node()
    async with leaderlease.connect([node.endpoint]) as client:
        with pytest.raises(leaderlease.LeaseLost, match=NAME):
            async with client.lead(NAME, identity="alice"):
                pytest.fail("the work began")


async def test_h35_lease_granted_to_cancelled_caller_is_released(quorum: FakeQuorum) -> None:
    """The grant and the cancellation occur in the same event loop iteration, so no work has started (H23)."""
    node = await quorum.node()
    async with leaderlease.connect([node.endpoint]) as client:
        asking: asyncio.Task[leaderlease.Lease]
        on_event = client._session._on_event

        def leave_when_won(event: Event) -> None:
            on_event(event)
            if isinstance(event, Won):
                asking.cancel()

        client._session._on_event = leave_when_won
        asking = asyncio.create_task(client.acquire(NAME, "alice"))
        with pytest.raises(asyncio.CancelledError):
            await asking
        await quorum.received(wire.ReleaseRequest)
        assert client._campaigner.leases == {}
        assert quorum.lease(NAME).holder is None


async def test_reply_of_wrong_type_raises_protocol_error(quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch) -> None:
    """A caller never receives the wrong reply type, and failed requests leave no state behind (R9)."""
    VirtualTime(monkeypatch)
    node = await quorum.node()
    node.answers[wire.VerifyRequest] = lambda connection, message: connection.push(wire.Done(message.request, 1))
    node.silent.add(wire.StatusRequest)
    async with leaderlease.connect([node.endpoint], timeout=0.2) as client:
        with pytest.raises(leaderlease.errors.RemoteProtocolError):
            await client.verify(NAME, 1)
        with pytest.raises(leaderlease.OutcomeUnknown):
            await client.status()
        assert client._core.exchange._requests == {}


async def forever() -> None:
    await asyncio.Event().wait()


async def swallows_the_cancellation() -> None:
    with contextlib.suppress(asyncio.CancelledError):
        await forever()


async def fails_in_a_task_group() -> None:
    async def fail_when_cancelled() -> None:
        try:
            await forever()
        finally:
            raise ZeroDivisionError

    async with asyncio.TaskGroup() as group:
        group.create_task(fail_when_cancelled())


@pytest.mark.parametrize("work", [forever, swallows_the_cancellation, fails_in_a_task_group])
@pytest.mark.parametrize("how", ["step-down", "cancel", "timeout outside", "timeout inside"])
async def test_h23_every_kind_of_cancellation_waits_for_the_work_that_was_checked(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch, work: Callable[[], Awaitable[None]], how: str
) -> None:
    time = VirtualTime(monkeypatch)
    node = await quorum.node()

    async def lead() -> None:
        async with (
            asyncio.timeout(1 if how == "timeout outside" else None),
            client.lead(NAME, "alice", duration="30s") as lease,
            asyncio.timeout(1 if how == "timeout inside" else None),
        ):
            lease.check(need=5)
            await work()

    async with leaderlease.connect(node.endpoint) as client:
        began_s = time.now_s
        task = asyncio.create_task(lead())
        await asyncio.sleep(0.5)
        if how == "step-down":
            await client.step_down(NAME, "bob")
        elif how == "cancel":
            task.cancel()
        release = await quorum.received(wire.ReleaseRequest)
        assert time.now_s - began_s == pytest.approx(5, abs=0.001)
        assert release.successor == ("bob" if how == "step-down" else "")
        await asyncio.gather(task, return_exceptions=True)


@pytest.mark.parametrize("need", [0, 5])
@pytest.mark.parametrize("form", ["lead", "acquire"])
async def test_cancellation_that_a_task_group_repeats_releases_the_lease_and_ends_the_task(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch, form: str, need: float
) -> None:
    time = VirtualTime(monkeypatch)
    node = await quorum.node()

    async def program() -> None:
        async with leaderlease.connect(node.endpoint) as client:
            block = getattr(client, form)(NAME, "alice", duration="30s")
            async with block if form == "lead" else await block as lease:
                lease.check(need)
                await fails_in_a_task_group()

    began_s = time.now_s
    task = asyncio.create_task(program())
    await asyncio.sleep(0.5)
    task.cancel()
    await quorum.received(wire.ReleaseRequest)
    assert time.now_s - began_s == pytest.approx(max(need, 0.5), abs=0.001)
    await asyncio.wait({task})
    assert task.cancelled()


@pytest.mark.parametrize("form", ["lead", "acquire"])
@pytest.mark.parametrize(("need", "waited_s"), [(8, 8), (9, 0)])
async def test_h23_async_block_waits_at_an_exit_only_if_at_most_8_s_are_left(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch, form: str, need: float, waited_s: float
) -> None:
    time = VirtualTime(monkeypatch)
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        began_s = time.now_s
        block = getattr(client, form)(NAME, "alice", duration="30s")
        with contextlib.suppress(SystemExit):
            async with block if form == "lead" else await block as lease:
                lease.check(need)
                raise SystemExit
        assert time.now_s - began_s == pytest.approx(waited_s, abs=0.001)
        assert (lease.is_released, lease.lost.is_set()) == (bool(waited_s), not waited_s)
