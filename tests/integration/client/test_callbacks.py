"""Functions whose body would run after the release, or never, are refused by both clients."""

import asyncio
import contextlib
import threading
import types
import uuid
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from functools import partial, wraps
from typing import Any

import pytest

import leaderlease
from leaderlease import ConfigError, blocking
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import names, raises
from support.waiting import until, until_async


async def coroutine(*_: object) -> None:
    raise AssertionError("the body ran")


def generator(*_: object) -> Iterator[None]:
    yield


async def async_generator(*_: object) -> AsyncIterator[None]:
    yield


def as_object(function: Any) -> Any:
    return type("Job", (), {"__call__": function})()


def wrapped(function: Any) -> Any:
    return wraps(function)(lambda *arguments: function(*arguments))


def forms(*functions: Any) -> list[Any]:
    """Return each function as it is, as a method, as a callable object, and in a ``partial``."""
    objects = [as_object(function) for function in functions]
    return [*functions, *(one.__call__ for one in objects), *objects, *map(partial, [*functions, *objects])]


HIDDEN = [
    *map(wrapped, (coroutine, generator, async_generator)),
    contextlib.contextmanager(generator),
    contextlib.asynccontextmanager(async_generator),
]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum, blocking.connect(quorum.endpoints) as made:
        yield made


@pytest.fixture
def name() -> str:
    return f"shop/{uuid.uuid4()}"


def idle(*_: object) -> None:
    pass


def test_h23_blocking_client_refuses_a_function_whose_call_runs_nothing(client: Any, name: str) -> None:
    elect = partial(blocking.elect, client, name, "alice", on_started=idle)
    calls: list[tuple[str, Callable[..., Any]]] = [
        ("function", client.lead(name, "alice")),
        ("on_started", elect),
        ("on_stopped", elect),
        ("on_new_leader", elect),
        ("work", partial(client.shards, name, "alice")),
        ("on_lost", partial(client.acquire, name, "alice")),
        ("on_lost", partial(client.try_acquire, name, "alice")),
        ("on_lost", lambda on_lost: client.lead(name, "alice", on_lost=on_lost).__enter__()),
    ]
    for field, call in calls:
        for function in forms(coroutine, generator, async_generator):
            with raises(ConfigError, field):
                call(**{field: function})
    assert client.get(name) is None


@pytest.mark.parametrize("function", HIDDEN)
def test_h23_decorated_function_cannot_return_code_that_runs_after_the_release(
    client: Any, name: str, function: Any
) -> None:
    with raises(ConfigError, "function"):
        client.lead(name, "alice")(function)()
    until("the lease is released", lambda: client.get(name).state == "vacant")


def test_decorated_function_cannot_return_a_generator_of_its_own(client: Any, name: str) -> None:
    @client.lead(name, "alice")
    def states() -> Iterator[str]:
        return (client.get(one).state for one in [name])

    with pytest.raises(ConfigError, match=r"generator.*list\(\)"):
        states()


def test_wrapper_that_runs_the_code_itself_is_decorated(client: Any, name: str) -> None:
    async def read(suffix: str) -> str:
        return f"{client.get(name).state}{suffix}"

    def states() -> Iterator[str]:
        yield client.get(name).state

    lead = client.lead(name, "alice", duration=LONG_LEASE)
    decorated = lead(wraps(read)(lambda suffix: asyncio.run(read(suffix))))
    assert (decorated(suffix="!"), decorated.__name__) == ("held!", "read")
    assert lead(wraps(states)(lambda: list(states())))() == ["held"]
    assert next(lead(lambda: iter([1]))()) == 1
    job = type(as_object(coroutine))
    assert type(lead(job)()) is job


@pytest.mark.parametrize("function", HIDDEN[:3])
def test_blocking_callback_that_returns_code_is_reported(
    client: Any, name: str, function: Any, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    elect = partial(blocking.elect, client, name, "alice", on_started=idle)
    for field in ("on_started", "on_stopped"):
        with raises(ConfigError, field):
            elect(**{field: function})
    elect(on_new_leader=function, on_started=lambda _: until("it is logged", lambda: "ConfigError" in caplog.text))

    failures: list[Any] = []
    monkeypatch.setattr(threading, "excepthook", failures.append)
    client.let_expire(client.acquire(name, "alice", on_lost=function))
    names(str(until("the thread fails", lambda: failures)[0].exc_value), "on_lost")

    client.declare(f"{name}-set", shards=1)
    with raises(ConfigError, "work"):
        client.shards(f"{name}-set", "alice", function)


@pytest.fixture
async def async_client(client: Any) -> AsyncIterator[Any]:
    async with leaderlease.connect(client.endpoint) as made:
        yield made


async def rest(*_: object) -> None:
    pass


async def test_async_client_refuses_generators_and_decorates_nothing(async_client: Any, name: str) -> None:
    elect = partial(leaderlease.elect, async_client, name, "alice", on_started=rest)
    for function in forms(generator, async_generator):
        for field in ("on_started", "on_stopped", "on_new_leader"):
            with raises(ConfigError, field):
                await elect(**{field: function})
        with raises(ConfigError, "work"):
            await async_client.shards(name, "alice", function)
    for function in (idle, coroutine, generator, async_generator):
        with raises(ConfigError, "async with"):
            async_client.lead(name, "alice")(function)
    assert await async_client.get(name) is None


async def forgets_to_await(*_: object) -> Any:
    return coroutine()


@pytest.mark.parametrize("function", [wrapped(generator), wrapped(async_generator), forgets_to_await])
async def test_async_callback_that_returns_code_is_reported(
    async_client: Any, name: str, function: Any, caplog: pytest.LogCaptureFixture
) -> None:
    elect = partial(leaderlease.elect, async_client, name, "alice", on_started=rest)
    for field in ("on_started", "on_stopped"):
        with raises(ConfigError, field):
            await elect(**{field: function})
    await elect(on_new_leader=function, on_started=lambda _: until_async(lambda: "ConfigError" in caplog.text))
    await async_client.declare(f"{name}-set", shards=1)
    with raises(ConfigError, "work"):
        await async_client.shards(f"{name}-set", "alice", function)


async def test_async_work_may_be_any_function_that_returns_an_awaitable(async_client: Any, name: str) -> None:
    calls = []

    async def work(*_: object) -> None:
        calls.append("work")

    @types.coroutine
    def old_style(*_: object) -> Generator[None]:
        yield
        calls.append("old")

    elect = partial(leaderlease.elect, async_client, name, "alice")
    for function in (*forms(work, old_style), wrapped(work), lambda *_: asyncio.create_task(work())):
        calls.clear()
        await elect(on_started=function, on_stopped=function)
        assert len(calls) == 2
    with raises(ConfigError, "on_started", "async def"):
        await elect(on_started=idle)
