"""``elect`` in both clients continues through refusals that pass, and through the errors of its callbacks."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import pytest_asyncio

import leaderlease
from leaderlease import ConnectionFailed, LeaseLost, LeaseRefused, blocking
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.declining import ACTIVE, PASSING, Declining
from support.fakenode import FakeNode, FakeQuorum
from support.refusals import names, raises
from support.served import ServedCluster, endpoint
from support.virtual_time import VirtualTime
from support.waiting import until_async

NAME = "shop/billing"
BOB = Holder("bob", "", "b" * 32)
Elect = Callable[..., "asyncio.Task[None]"]


@pytest_asyncio.fixture(params=["async", "blocking"])
async def elect(request: pytest.FixtureRequest, node: FakeNode) -> AsyncIterator[Elect]:
    """Starts an election whose work is a plain function."""
    if request.param == "blocking":
        other = await asyncio.to_thread(blocking.connect(node.endpoint).__enter__)
        run = partial(asyncio.to_thread, blocking.elect, other, NAME, "alice")
        yield lambda work, **options: asyncio.create_task(run(on_started=work, **options))
        await asyncio.to_thread(other.close)
        return
    async with leaderlease.connect(node.endpoint) as client:

        def start(work: Callable[[Any], None], **options: Any) -> asyncio.Task[None]:
            async def on_started(lease: Any) -> None:
                work(lease)

            return asyncio.create_task(leaderlease.elect(client, NAME, "alice", on_started=on_started, **options))

        yield start


def vacate(quorum: FakeQuorum) -> None:
    quorum.lease(NAME).holder = None
    quorum.grant_next(NAME)


@pytest.mark.parametrize("cause", PASSING)
@pytest.mark.parametrize("is_queued", [False, True])
async def test_elect_waits_through_a_refusal_that_passes_and_logs_it_once(
    elect: Elect, node: FakeNode, quorum: FakeQuorum, caplog: pytest.LogCaptureFixture, cause: str, is_queued: bool
) -> None:
    declining, led = Declining(node, NAME), []
    declining.declare(ACTIVE if is_queued else PASSING[cause])
    quorum.take(NAME, BOB)
    election = elect(led.append)
    await quorum.received(wire.AcquireRequest)
    declining.declare(PASSING[cause])
    await quorum.received(wire.AcquireRequest, 2)
    declining.declare(ACTIVE)
    vacate(quorum)
    await election
    assert [lease.term for lease in led] == [2]
    await until_async(lambda: caplog.messages)
    assert [cause in message for message in caplog.messages] == [True]


@pytest.mark.parametrize("spec", [None, wire.Spec(60_000, identities=("bob",))])
async def test_elect_raises_for_an_unknown_lease_or_an_excluded_identity(
    elect: Elect, node: FakeNode, spec: wire.Spec | None
) -> None:
    declining = Declining(node, NAME)
    if spec is not None:
        declining.declare(spec)
    with pytest.raises(LeaseRefused):
        await elect(print)


async def test_refusal_that_the_work_raises_ends_elect(elect: Elect) -> None:
    def work(lease: Any) -> None:
        raise LeaseRefused("shop/other is Paused: the lease is not granted to a new holder")

    with pytest.raises(LeaseRefused):
        await elect(work)


async def test_lease_lost_in_nested_groups_starts_a_new_term_and_other_errors_propagate(elect: Elect) -> None:
    def work(lease: Any) -> None:
        others = [KeyError()] if lease.term == 2 else []
        raise ExceptionGroup("outer", [LeaseLost("a"), ExceptionGroup("inner", [LeaseLost("b"), *others])])

    with pytest.raises(ExceptionGroup) as caught:
        await elect(work)
    assert caught.group_contains(KeyError)
    assert not caught.group_contains(LeaseLost)


@pytest.mark.parametrize("error", [KeyError, StopIteration, asyncio.CancelledError])
async def test_on_new_leader_is_called_again_after_an_exception(
    elect: Elect, quorum: FakeQuorum, caplog: pytest.LogCaptureFixture, error: type[BaseException]
) -> None:
    terms = []

    def on_new_leader(identity: str, term: int) -> None:
        terms.append(term)
        if term == 1:
            raise error

    quorum.take(NAME, BOB)
    election = elect(print, on_new_leader=on_new_leader)
    await until_async(lambda: terms)
    quorum.take(NAME, BOB)
    quorum.publish(NAME, "acquired")
    await until_async(lambda: terms == [1, 2] and caplog.records)
    assert [record.exc_info is not None for record in caplog.records] == [True]
    vacate(quorum)
    await election


async def test_on_new_leader_is_called_after_a_failed_watch(elect: Elect, node: FakeNode, quorum: FakeQuorum) -> None:
    terms = []
    node.answers[wire.WatchRequest] = lambda at, watch: at.push(wire.Failed(watch.request, "refused", "not now"))
    quorum.take(NAME, BOB)
    election = elect(print, on_new_leader=lambda identity, term: terms.append(term))
    await quorum.received(wire.WatchRequest)
    node.answers.clear()
    await until_async(lambda: terms)
    vacate(quorum)
    await election


async def test_exception_of_on_stopped_ends_elect_after_the_release(elect: Elect, quorum: FakeQuorum) -> None:
    with pytest.raises(ZeroDivisionError):
        await elect(print, on_stopped=lambda: 1 / 0)
    assert quorum.lease(NAME).holder is None


async def test_elect_ends_if_a_task_group_turns_its_cancellation_into_lease_lost(node: FakeNode) -> None:
    """The group of the first term fails without a cancellation, which must not end the election."""
    is_working = asyncio.Event()

    async def step(lease: leaderlease.Lease) -> None:
        if lease.term == 2:
            is_working.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        assert lease.term <= 2
        lease.check(need=100)

    async def work(lease: leaderlease.Lease) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(step(lease))

    async with leaderlease.connect(node.endpoint) as client:
        election = asyncio.create_task(leaderlease.elect(client, NAME, "alice", on_started=work))
        await until_async(is_working.is_set)
        election.cancel()
        await asyncio.wait({election})
        assert election.cancelled()


async def test_system_exit_of_the_work_reaches_the_caller_of_elect(node: FakeNode) -> None:
    async def work(lease: leaderlease.Lease) -> None:
        raise SystemExit

    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(SystemExit):
            await leaderlease.elect(client, NAME, "alice", on_started=work)


@pytest.fixture
async def served(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[leaderlease.Client]:
    """A client of whole nodes in virtual time."""
    cluster = ServedCluster(VirtualTime(monkeypatch))
    await cluster.listen()
    yield await cluster.client("alice", endpoint("1"))
    await cluster.close()


async def test_need_beyond_the_duration_is_logged_once_with_both_times(
    elect: Elect, caplog: pytest.LogCaptureFixture
) -> None:
    await elect(lambda lease: lease.check(need=100 if lease.term <= 2 else 1))
    await until_async(lambda: caplog.messages)
    [message] = caplog.messages
    names(message, NAME, "100.000 s", "60 s")


@pytest.mark.slow
async def test_each_other_cause_of_lease_lost_gets_its_own_warning(
    elect: Elect, caplog: pytest.LogCaptureFixture
) -> None:
    def work(lease: Any) -> None:
        if lease.term == 1:
            lease.check(need=100)
        if lease.term == 2:
            raise ExceptionGroup("tasks", [LeaseLost("shop/other: term 7 was lost")])

    await elect(work)
    await until_async(lambda: len(caplog.messages) == 2)
    names(caplog.messages[1], NAME, "shop/other")


@pytest.mark.parametrize("need_s", [5, 2.6], ids=["always", "sometimes"])
async def test_work_that_gives_up_its_terms_gets_ever_fewer_and_one_warning(
    served: leaderlease.Client, caplog: pytest.LogCaptureFixture, need_s: float
) -> None:
    terms = []

    async def work(lease: leaderlease.Lease) -> None:
        terms.append(lease.term)
        while True:
            lease.check(need=need_s)
            await asyncio.sleep(0.7)

    election = asyncio.create_task(leaderlease.elect(served, NAME, "alice", on_started=work, duration="3s"))
    await asyncio.sleep(120)
    assert 8 <= len(terms) <= 15
    # Each release that waits also names the exception.
    assert sum(f"{need_s:.3f} s" in message for message in caplog.messages if "check(need)" not in message) == 1
    await served.close()
    async with asyncio.timeout(0.1):
        with raises(ConnectionFailed, "client"):
            await election


@pytest.mark.parametrize("releases", [False, True])
async def test_work_that_catches_the_cancellation_of_a_step_down_leads_again(
    served: leaderlease.Client, caplog: pytest.LogCaptureFixture, releases: bool
) -> None:
    terms = []

    async def work(lease: leaderlease.Lease) -> None:
        terms.append(lease.term)
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(5)
        if releases:
            await lease.release()

    election = asyncio.create_task(leaderlease.elect(served, NAME, "alice", on_started=work))
    await asyncio.sleep(1)
    await served.step_down(NAME)
    await election
    assert (len(terms), caplog.messages) == (2, [])


async def test_loss_is_logged_with_its_reason(served: leaderlease.Client, caplog: pytest.LogCaptureFixture) -> None:
    leases = []

    async def work(lease: leaderlease.Lease) -> None:
        leases.append(lease)
        if len(leases) < 3:
            served.let_expire(lease)

    await leaderlease.elect(served, NAME, "alice", on_started=work)
    [message] = caplog.messages
    names(message, NAME, leases[0].reason)


@pytest.mark.parametrize("is_stray", [True, False])
async def test_cancellation_that_comes_from_the_work_is_logged(
    served: leaderlease.Client, caplog: pytest.LogCaptureFixture, is_stray: bool
) -> None:
    job = asyncio.get_running_loop().create_future()
    election = asyncio.create_task(leaderlease.elect(served, NAME, "alice", on_started=lambda lease: job))
    await asyncio.sleep(1)
    (job if is_stray else election).cancel()
    await asyncio.wait({election})
    assert election.cancelled()
    assert [record.levelname for record in caplog.records] == ["ERROR"] * is_stray
