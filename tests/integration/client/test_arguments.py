"""An invalid argument to any public SDK call raises a LeaderLease error, and does not affect held leases."""

import asyncio
import enum
import inspect
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import leaderlease
from leaderlease import blocking
from leaderlease.wire import session as wire
from support.fakenode import FakeQuorum
from support.tables import first_in_ci

HELD = "shop/billing"
NAME = "shop/carts"

VALID: dict[str, Any] = {
    "after": None,
    "audience": "leaderlease",
    "duration": "3s",
    "has_ended": False,
    "identities": ["alice"],
    "identity": "alice",
    "issuer": "https://a",
    "jwks": b"{}",
    "keys": False,
    "lease": NAME,
    "limit": 2,
    "lock_delay": 0,
    "mode": "Active",
    "name": NAME,
    "no_failback": 0,
    "nonce": "c" * 32,
    "pods": None,
    "preference": "None",
    "prefix": "shop/",
    "recent": False,
    "renew_deadline": 0,
    "retry_period": 0,
    "service_accounts": ["billing"],
    "shards": 0,
    "since": 0,
    "source": "",
    "successor": "",
    "term": 1,
    "timeout": 1.0,
    "unready": [],
    "work": lambda shard, lease: asyncio.sleep(0),
    "ready": True,
    "remaining": lambda: 1.0,
}
"""A valid value for each parameter name."""
CALLS = sorted(
    name
    for name, member in inspect.getmembers(leaderlease.Client, callable)
    if not name.startswith("_") and inspect.signature(member).parameters.keys() - {"self"}
)
CASES = [
    (call, name)
    for call in CALLS
    for name in inspect.signature(getattr(leaderlease.Client, call)).parameters
    if name != "self"
]


class Safe(str):
    """A str subclass like Django's SafeString, which the msgpack encoder does not treat as a string."""


class Shop(enum.StrEnum):
    """A lease name as a string enum."""

    BILLING = HELD


ANYTHING = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.sampled_from([2**64, -(2**64), 10**5_000, 1.5, "\udcff", "a\x1b]0;b\x07", "x" * 2_000_000, b"a" * 2_000_000]),
    st.floats(),
    st.text(),
    st.text().map(Safe),
    st.binary(),
    st.lists(st.one_of(st.integers(), st.text(), st.none()), max_size=3),
    st.dictionaries(st.text(), st.integers(), max_size=1),
    st.sampled_from([Shop.BILLING, Safe(NAME), Safe("never"), object(), asyncio, ("a", "b", "c")]),
)


async def outcome(client: leaderlease.Client, call: str, arguments: dict[str, Any]) -> BaseException | None:
    """Call the client method named ``call``, and return the exception that it raised, or None."""
    [raised] = await asyncio.gather(use(client, call, arguments), return_exceptions=True)
    return raised


async def use(client: leaderlease.Client, call: str, arguments: dict[str, Any]) -> None:
    """Run one call to completion. For a watch, read at most one transition."""
    made = getattr(client, call)(**arguments)
    if call in ("lead", "slot"):
        async with made:
            return
    if call == "shards":
        await asyncio.wait_for(made, 0.01)
        return
    if call == "watch":
        try:
            async with asyncio.timeout(0.01):
                await anext(made)
        finally:
            await made.aclose()
        return
    answer = await made
    if isinstance(answer, leaderlease.Lease):
        await answer.release()


@contextmanager
def running_loop() -> Iterator[Callable[[Coroutine[Any, Any, Any]], Any]]:
    """Yield a function that runs coroutines on a background event loop, so renewals continue between calls."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield lambda work: asyncio.run_coroutine_threadsafe(work, loop).result()
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def asked(quorum: FakeQuorum) -> int:
    """Count the messages sent, excluding keepalives."""
    return sum(not isinstance(message, wire.KeepAlive) for _, message in quorum.log)


@pytest.mark.parametrize(("call", "name"), first_in_ci(CASES))
def test_call_with_arbitrary_arguments_does_not_affect_another_held_lease(call: str, name: str) -> None:
    """A call may raise only LeaderLeaseError or TimeoutError. ConfigError must be raised before anything is sent."""
    with running_loop() as run:
        quorum = FakeQuorum()
        node = run(quorum.node())
        client = leaderlease.connect(node.endpoint)
        run(client.__aenter__())
        lease = run(client.acquire(HELD, "alice", duration="1h"))
        connection = node.connections[0]

        @settings(max_examples=40)
        @given(value=ANYTHING)
        def check(value: Any) -> None:
            known = inspect.signature(getattr(client, call)).parameters
            arguments = {key: VALID[key] for key in known} | {name: value}
            run(client.status())  # ensures that all earlier messages have arrived
            before = asked(quorum)
            error = run(outcome(client, call, arguments))
            assert isinstance(error, leaderlease.LeaderLeaseError | TimeoutError | None)
            if isinstance(error, leaderlease.ConfigError):
                run(client.status())
                assert asked(quorum) == before + 1
            assert not connection.is_closed
            assert lease.remaining() > 0

        try:
            check()
        finally:  # Otherwise a later test fails when these sockets are collected.
            run(client.close())
            run(quorum.close())


@pytest.mark.parametrize(
    ("connect", "name"),
    first_in_ci(
        [
            (connect, name)
            for connect in (leaderlease.connect, blocking.connect)
            for name in inspect.signature(connect).parameters
        ]
    ),
)
def test_connect_either_accepts_an_argument_or_names_it_in_a_config_error(
    connect: Callable[..., Any], name: str
) -> None:
    @settings(max_examples=60)
    @given(value=ANYTHING)
    def check(value: Any) -> None:
        text = name
        try:
            connect(**{name: value})
        except leaderlease.ConfigError as error:
            text = str(error)
        assert name.removesuffix("s") in text

    check()


@pytest.mark.parametrize(
    ("call", "field"),
    [
        (lambda c: c.verify(NAME, "7"), "term"),
        (lambda c: c.verify(NAME, True), "term"),
        (lambda c: c.verify(NAME, 2**64), "term"),
        (lambda c: c.acquire(NAME, "\udcff"), "identity"),
        (lambda c: c.acquire(NAME, "\n"), "identity"),
        (lambda c: c.acquire(NAME, ""), "identity"),
        (lambda c: c.acquire("noslash", "alice"), "lease name"),
        (lambda c: c.acquire(NAME, "alice", duration="5y"), "duration"),
        (lambda c: c.release_for(NAME, "x"), "nonce"),
        (lambda c: c.release(NAME), "nonce"),
        (lambda c: c.list(5), "prefix"),
        (lambda c: c.declare(NAME, identities=[5]), "identities"),
        (lambda c: c.declare(NAME, identities="alice"), "identities"),
        (lambda c: c.declare(NAME, identities=[]), "identities"),
        (lambda c: c.declare(NAME, service_accounts=[]), "service_accounts"),
        (lambda c: c.try_acquire(NAME, "alice", timeout="soon"), "timeout"),
    ],
)
async def test_invalid_argument_is_rejected_before_any_request_is_sent(
    quorum: FakeQuorum, call: Callable[[Any], Any], field: str
) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(leaderlease.ConfigError, match=field):
            await call(client)
    assert {type(message) for _, message in quorum.log} == {wire.Hello, wire.KeepAlive}


async def test_str_subclass_is_sent_as_plain_string(quorum: FakeQuorum) -> None:
    """Frameworks use str subclasses, such as Django's SafeString."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(Shop.BILLING, Safe("alice"))
        assert (lease.name, lease.identity) == (HELD, "alice")
        assert await client.verify(Safe(HELD), lease.term)


async def test_oversized_request_fails_without_affecting_concurrent_requests(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(HELD, "alice")
        connection = node.connections[0]
        pods = [f"{number:060}" for number in range(60_000)]
        big, small = await asyncio.gather(
            client.declare(NAME, pods=pods), client.verify(HELD, lease.term), return_exceptions=True
        )
        assert isinstance(big, leaderlease.ConfigError)
        assert small
        assert not connection.is_closed


async def test_request_that_causes_protocol_error_is_not_retried_on_next_node(quorum: FakeQuorum) -> None:
    """A node closes the connection on an unknown message, so a retry would close the next connection too."""
    first, second = await quorum.node(), await quorum.node()
    for node in (first, second):
        node.answers[wire.RevokeRequest] = node.answers[wire.SpecsRequest] = lambda connection, message: (
            connection.push(wire.Refused("protocol", "unexpected message")),
            connection.transport.close(),
        )[0]
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        lease = await client.acquire(HELD, "alice")
        with pytest.raises(leaderlease.LeaderLeaseError, match="unexpected message"):
            await client.declared()
        await quorum.received(wire.AcquireRequest, node=second)
        assert lease.remaining() > 0
    assert [node for node, message in quorum.log if isinstance(message, wire.SpecsRequest)] == [first]


@pytest.mark.parametrize("token", [lambda: 5, lambda: {}["token"], lambda: "\udcff"])
async def test_failing_token_callback_raises_connection_failed(quorum: FakeQuorum, token: Callable[[], Any]) -> None:
    """The client must not hang if the callback raises an exception or returns an invalid token."""
    node = await quorum.node()
    with pytest.raises(leaderlease.ConnectionFailed, match="token"):
        async with leaderlease.connect(node.endpoint, token=token):
            pass
