"""The blocking client, called from a thread without an event loop. The fake nodes run in the test's loop."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import Any

import pytest

import leaderlease
from leaderlease.base.background import log_relay
from leaderlease.client.blocking import bridge
from leaderlease.client.blocking import client as blocking
from leaderlease.client.blocking.call import Call
from leaderlease.client.quorum import Quorum
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.fakenode import FakeNode, FakeQuorum
from support.threads import no_new_threads
from support.waiting import PATIENCE_S, until

NAME = "shop/billing"
BOB = Holder("bob", "", "b" * 32)


async def test_results_and_exceptions_have_same_types_as_in_async_client(quorum: FakeQuorum, node: FakeNode) -> None:
    quorum.take(NAME, BOB)

    def program() -> None:
        with blocking.connect(node.endpoint) as client:
            denied = client.try_acquire(NAME, "alice")
            assert isinstance(denied, leaderlease.Denied)
            with pytest.raises(TimeoutError):
                client.acquire(NAME, "alice", timeout=0.01)
            with pytest.raises(leaderlease.NotHolder):
                client.release(NAME, nonce="c" * 32)
            assert [i.name for i in client.list()] == [NAME]
            assert client.declare(NAME, duration="never") == client.withdraw(NAME) == 1
            assert client.step_down(NAME) == 1
            assert client.revoke(NAME, 1) == 1
            assert (client.status().name, client.endpoint) == ("n", node.endpoint)
            assert list(client.status_all()) == [node.endpoint]
        with pytest.raises(leaderlease.ConnectionFailed, match="`with`"):
            client.get(NAME)

    await asyncio.to_thread(program)


async def test_lost_lease_is_reported_by_a_callback_and_by_an_exception_when_the_block_exits(
    quorum: FakeQuorum, node: FakeNode
) -> None:
    """The body of the block is not interrupted, and ``on_lost`` runs in a separate thread."""
    lost = threading.Event()

    def program() -> None:
        with blocking.connect(node.endpoint) as client, client.lead(NAME, "alice", on_lost=lost.set) as lease:
            loop.call_soon_threadsafe(node.push, wire.Lost(NAME, lease.nonce, "another holder has it"))
            assert lease.lost.wait(30)
            assert lost.wait(30)
            assert lease.remaining() == 0

    loop = asyncio.get_running_loop()
    with pytest.raises(leaderlease.LeaseLost, match="another holder has it"):
        await asyncio.to_thread(program)


async def test_on_lost_callback_still_runs_if_its_thread_fails_to_start_at_first(node: FakeNode) -> None:
    lost = threading.Event()

    def program() -> None:
        with blocking.connect(node.endpoint) as client, client.lead(NAME, "alice", on_lost=lost.set) as lease:
            with no_new_threads() as refused:
                loop.call_soon_threadsafe(node.push, wire.Lost(NAME, lease.nonce, "another holder has it"))
                until("the thread is refused", lambda: "leaderlease on_lost" in refused)
            assert lost.wait(PATIENCE_S)
            assert log_relay._backlog.worker.join(PATIENCE_S)  # Its warning must not reach a later test.

    loop = asyncio.get_running_loop()
    with pytest.raises(leaderlease.LeaseLost, match="another holder has it"):
        await asyncio.to_thread(program)


async def test_watch_yields_transitions_and_unsubscribes_when_closed(quorum: FakeQuorum, node: FakeNode) -> None:
    quorum.take(NAME, BOB)

    def program() -> list[str]:
        with blocking.connect(node.endpoint) as client:
            kinds: list[str] = []
            for transition in (stream := client.watch(NAME)):
                kinds.append(transition.kind)
                if len(kinds) == 2:
                    break
                client.release(NAME, nonce=BOB.nonce)
            stream.close()  # type: ignore[attr-defined]
            return kinds

    assert await asyncio.to_thread(program) == ["state", "released"]
    await quorum.received(wire.UnwatchRequest)


@pytest.mark.parametrize("call", [lambda c: c.acquire(NAME, "alice"), lambda c: c.try_acquire(NAME, "alice")])
async def test_keyboard_interrupt_cancels_pending_acquire(
    quorum: FakeQuorum, node: FakeNode, monkeypatch: pytest.MonkeyPatch, call: Callable[[Any], Any]
) -> None:
    quorum.take(NAME, BOB)
    node.silent.add(wire.AcquireRequest)
    test_loop = asyncio.get_running_loop()

    class Interrupted(Call[Any]):
        def result(self) -> Any:
            asyncio.run_coroutine_threadsafe(quorum.received(wire.AcquireRequest), test_loop).result(30)
            raise KeyboardInterrupt

    def program() -> str:
        with blocking.connect(node.endpoint) as client:
            with monkeypatch.context() as patch:
                patch.setattr(bridge, "Call", Interrupted)
                try:
                    call(client)
                except KeyboardInterrupt:
                    return "interrupted"
            return "went on"

    assert await asyncio.to_thread(program) == "interrupted"
    await quorum.received(wire.CancelRequest)


def test_failed_connect_does_not_leak_a_thread() -> None:
    before = threading.active_count()
    with pytest.raises(leaderlease.ConnectionFailed, match=r"127\.0\.0\.1:1"):
        blocking.connect("127.0.0.1:1").__enter__()
    assert threading.active_count() == before


@pytest.mark.parametrize(
    ("asynchronous", "twin"),
    [(leaderlease.Client, blocking.Client), (leaderlease.Lease, blocking.Lease), (Quorum, blocking.Quorum)],
    ids=["client", "lease", "quorum"],
)
def test_blocking_classes_expose_all_public_attributes_of_async_classes(asynchronous: type, twin: type) -> None:
    called_by_the_client = {"announce", "disown"}
    public = {name for name in dir(asynchronous) if not name.startswith("_")} - called_by_the_client
    assert public - set(dir(twin)) == set()


async def test_call_raises_a_connection_error_if_the_client_is_closed_concurrently(node: FakeNode) -> None:
    """This simulates a call that starts after close() has failed the pending requests, but before the loop stops."""
    client, began = blocking.connect(node.endpoint), threading.Event()

    async def late() -> None:
        began.set()
        await asyncio.Event().wait()

    def call() -> None:
        with pytest.raises(leaderlease.ConnectionFailed, match="the client was closed"):
            client._bridge.call(late())

    def close() -> None:
        began.wait()
        client.close()

    await asyncio.to_thread(client.__enter__)
    await asyncio.gather(asyncio.to_thread(call), asyncio.to_thread(close))


@pytest.mark.parametrize("is_closed_first", [True, False])
def test_call_that_races_with_the_end_of_its_loop_is_cancelled(is_closed_first: bool) -> None:
    loop = asyncio.new_event_loop()
    if is_closed_first:
        loop.close()
    call = Call(loop, asyncio.sleep(0))
    loop.close()
    with pytest.raises(CancelledError):
        call.result()


async def test_client_that_gets_no_thread_raises_that_error(node: FakeNode) -> None:
    with no_new_threads(), pytest.raises(RuntimeError, match="can't start new thread"), blocking.connect(node.endpoint):
        pass
