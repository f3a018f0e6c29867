"""The public API: imports, type hints, and parity between the async and blocking SDKs."""

import asyncio
import inspect
import queue
import typing

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.wire import session as wire
from support.fakenode import FakeNode, FakeQuorum

NAME = "shop/billing"
ELSEWHERE = {"blocking"}
MORE = {"on_lost"}
"""Arguments that only blocking calls need. The async SDK cancels the task instead."""
INSIDE = {"announce", "disown"}
"""Internal methods that only the client calls."""


def public(home: object) -> set[str]:
    """Return the public attribute names."""
    return {name for name in dir(home) if not name.startswith("_")}


def test_blocking_sdk_has_same_names_and_parameters_as_async_sdk() -> None:
    offered = set(leaderlease._MODULES) - ELSEWHERE
    assert offered - public(blocking) == set()
    for name in ("Client", "Lease"):
        ours, theirs = getattr(blocking, name), getattr(leaderlease, name)
        missing = public(theirs) - public(ours) - INSIDE
        assert missing == set(), name
    for call in sorted(public(leaderlease.Client) - {"endpoint", "quorum"} - INSIDE):
        theirs = set(inspect.signature(getattr(leaderlease.Client, call)).parameters)
        assert set(inspect.signature(getattr(blocking.Client, call)).parameters) - MORE == theirs, call
    assert (
        inspect.signature(blocking.connect).parameters.keys()
        == inspect.signature(leaderlease.connect).parameters.keys()
    )


def test_import_of_all_blocking_names_keeps_a_name_of_the_program() -> None:
    names = {"Token": "own"}
    exec("from leaderlease.blocking import *", names)
    assert (names["Token"], names["connect"]) == ("own", blocking.connect)


@pytest.mark.parametrize("home", [leaderlease, blocking], ids=["async", "blocking"])
@pytest.mark.parametrize("name", ["connect", "elect"])
def test_type_hints_can_be_resolved_at_runtime(home: object, name: str) -> None:
    """Dependency injection frameworks read type hints at runtime."""
    assert "return" in typing.get_type_hints(getattr(home, name))


async def test_blocking_elect_calls_on_started_again_after_reelection(quorum: FakeQuorum, node: FakeNode) -> None:
    """The callback waits for ``lease.ending``, which is set on both a loss and a step-down request."""
    loop, calls = asyncio.get_running_loop(), list[object]()
    ends = [
        lambda nonce: wire.Lost(NAME, nonce, "gone"),
        lambda nonce: wire.StepDownRequested(NAME, nonce, ""),
    ]

    def started(lease: blocking.Lease) -> None:
        calls.append(lease.term)
        if ends:
            if len(ends) == 2:
                quorum.lease(NAME).holder = None
            loop.call_soon_threadsafe(node.push, ends.pop(0)(lease.nonce))
            assert lease.ending.wait(30)

    def program() -> None:
        with blocking.connect(node.endpoint) as client:
            blocking.elect(client, NAME, "alice", on_started=started, on_stopped=lambda: calls.append("stopped"))

    await asyncio.to_thread(program)
    assert calls == [1, "stopped", 2, "stopped", 3, "stopped"]


async def test_blocking_elect_reports_new_leader(node: FakeNode) -> None:
    """``on_new_leader`` is called in a separate thread while ``on_started`` is running."""

    def program() -> list[tuple[str, int]]:
        told: queue.Queue[tuple[str, int]] = queue.Queue()
        seen: list[tuple[str, int]] = []
        with blocking.connect(node.endpoint) as client:
            blocking.elect(
                client,
                NAME,
                "alice",
                on_started=lambda lease: seen.append(told.get(timeout=30)),
                on_new_leader=lambda identity, term: told.put((identity, term)),
            )
        return seen

    assert await asyncio.to_thread(program) == [("alice", 1)]


@pytest.mark.parametrize("client", [leaderlease.Client, blocking.Client])
def test_s20_callers_can_name_a_nonce_only_to_release_it(client: type) -> None:
    calls = {name: inspect.signature(call) for name, call in inspect.getmembers(client, inspect.isfunction)}
    assert {name for name in public(client) & calls.keys() if "nonce" in calls[name].parameters} == {
        "release",
        "release_for",
    }
