"""What the package offers: importable as people write it, typed, and the same with and without an event loop."""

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
"""Arguments that only blocking calls need: a task is cancelled instead."""
INSIDE = {"announce", "disown", "release_for", "resume_for"}
"""What the client and the sidecar call."""


def public(home: object) -> set[str]:
    """Return the names that people may use."""
    return {name for name in dir(home) if not name.startswith("_")}


def test_the_blocking_sdk_offers_what_the_other_one_does() -> None:
    """Names of the package, calls of a client, what a lease tells, and their arguments."""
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


@pytest.mark.parametrize("home", [leaderlease, blocking], ids=["async", "blocking"])
@pytest.mark.parametrize("name", ["connect", "elect"])
def test_type_hints_can_be_read(home: object, name: str) -> None:
    """Frameworks that inject arguments do so."""
    assert "return" in typing.get_type_hints(getattr(home, name))


async def test_blocking_elect_runs_the_work_again_after_a_loss(quorum: FakeQuorum, node: FakeNode) -> None:
    """The work looks at ``lease.ending``, also when somebody asks this holder to step down."""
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


async def test_blocking_elect_tells_who_leads(node: FakeNode) -> None:
    """In a thread of its own, while the work runs."""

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
