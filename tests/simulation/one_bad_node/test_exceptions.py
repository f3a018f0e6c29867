"""The calls that stay at their node may fail when it is bad, but never hang or act twice. No call lacks a row."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

import leaderlease
from leaderlease import Client, LeaderLeaseError, Lease, OutcomeUnknown, blocking
from leaderlease.client.blocking.quorum import Quorum as BlockingQuorum
from leaderlease.client.queries import declare_at_origin, origin_of
from leaderlease.client.quorum import Quorum
from leaderlease.wire import session as wire
from simulation.one_bad_node.cells import CALLER, FAULTS, LONG_AGO, PROPOSAL, REQUEST, Scene, cells, play
from simulation.one_bad_node.rows import ROWS
from support.nodes import NAME
from support.served import BALANCER, endpoint

EPOCHS_KNOWN_S = 1.1
"""The virtual time in which the members learn each other's epochs from pings."""
CHANGE_S = 2.0
CHANGES: dict[str, tuple[str, Callable[..., Awaitable[Any]], list[str]]] = {
    "Quorum.add": ("4", lambda quorum, **limit: quorum.add("4", **limit), ["1", "2", "3", "4"]),
    "Quorum.remove": ("", lambda quorum, **limit: quorum.remove("3", **limit), ["1", "2"]),
    "Quorum.replace": ("3", lambda quorum, **limit: quorum.replace("3", **limit), ["1", "2", "4"]),
    "Quorum.change": ("4", lambda quorum, **limit: quorum.change(add=["4"], remove=["3"], **limit), ["1", "2", "4"]),
    "Quorum.compact": ("", lambda quorum, **limit: quorum.compact(**limit), ["1", "2", "3"]),
}
"""The name of the learner that a change needs, the call, and the members afterwards."""
REACH_NO_NODE = {"Lease.announce", "Lease.check", "Lease.disown", "Lease.remaining", "current_run"}
CONNECT = "connect"
"""Every cell begins with it."""


def calls(*classes: type) -> set[str]:
    """Return the public methods of these classes."""
    methods = ((one, name) for one in classes for name, _ in inspect.getmembers(one, inspect.isroutine))
    return {f"{one.__name__}.{name}" for one, name in methods if not name.startswith("_")}


def functions(module: Any) -> set[str]:
    """Return the public functions of a module."""
    return {name for name, _ in inspect.getmembers(module, inspect.isfunction) if not name.startswith("_")}


def test_every_public_call_has_a_row() -> None:
    tested = {call for row in ROWS.values() for call in row.calls} | {*CHANGES, "Client.status_all", CONNECT}
    assert calls(Client, Quorum, Lease) | functions(leaderlease) == tested | REACH_NO_NODE


def test_blocking_client_has_no_call_of_its_own() -> None:
    assert calls(blocking.Client, BlockingQuorum, blocking.Lease) <= calls(Client, Quorum, Lease)
    assert functions(blocking) <= functions(leaderlease)


def is_error(result: Any) -> bool:
    """Return whether a call raised one of the SDK's errors."""
    return isinstance(result, type) and issubclass(result, LeaderLeaseError)


async def change_members(call: str, scene: Scene) -> list[str]:
    learner, change, _ = CHANGES[call]
    if learner:
        scene.cluster.add_learner(4, learner)
    await asyncio.sleep(EPOCHS_KNOWN_S)

    async def epoch() -> int:
        return max(node.membership.known.epoch for node in scene.cluster.nodes.values())

    scene.effect = epoch
    members = await change((await scene.ready()).quorum, timeout=CHANGE_S)
    return sorted(node.uuid for node in members.nodes if node.role == "Member")


@pytest.mark.parametrize("call", CHANGES)
def test_change_of_members_ends_and_happens_at_most_once(call: str) -> None:
    row = partial(change_members, call)
    healthy = play(row)
    assert (healthy.result, healthy.final_effect) == (CHANGES[call][2], 2)
    for name, fault in FAULTS.items():
        for moment in [one for one in fault.moments if one in (LONG_AGO, REQUEST, PROPOSAL)]:
            found = play(row, fault, moment)
            assert found.result == healthy.result or is_error(found.result), (name, moment)
            epochs = (1, 2) if found.result is OutcomeUnknown else (1,) if is_error(found.result) else (2,)
            assert found.final_effect in epochs, (name, moment, found.result)


def test_compaction_at_a_node_that_hangs_says_that_it_may_continue() -> None:
    async def compact(scene: Scene) -> str:
        await asyncio.sleep(EPOCHS_KNOWN_S)
        with pytest.raises(OutcomeUnknown) as raised:
            await (await scene.ready()).quorum.compact()
        return str(raised.value)

    assert f"the compaction may continue, but {endpoint('1')}" in play(compact, FAULTS["frozen"], PROPOSAL).result


async def status_all(scene: Scene) -> dict[str, str]:
    found = await (await scene.ready()).status_all()
    return {address: "error" if isinstance(one, LeaderLeaseError) else one.name for address, one in found.items()}


@pytest.mark.parametrize("fault", FAULTS)
def test_status_all_describes_each_node_itself(fault: str) -> None:
    healthy = play(status_all)
    assert healthy.result == {endpoint(member): member for member in "123"}
    for cell in cells(FAULTS[fault], healthy):
        found = play(status_all, FAULTS[fault], *cell)
        assert isinstance(found.result, dict), cell
        if BALANCER not in found.result:
            assert found.result in (healthy.result, healthy.result | {endpoint("1"): "error"}), cell


async def open_declaration(scene: Scene) -> int:
    async def copies_and_generation() -> tuple[int, int | None]:
        sent = [one for each in scene.cluster.wires if each.client == CALLER for one in each.requests]
        copies = sum(isinstance(one, wire.DeclareRequest) for one in sent)
        return copies, (await scene.other.declaration(NAME)).generation

    scene.effect = copies_and_generation
    generation = await scene.other.declare(NAME)
    client = await scene.ready()
    spec = wire.Spec(16_000, replaces=NAME)
    return await declare_at_origin(client, NAME, spec, after=generation, origin=origin_of(client))


@pytest.mark.parametrize("fault", FAULTS)
def test_l22_opening_declaration_is_never_repeated(fault: str) -> None:
    healthy = play(open_declaration)
    assert (healthy.result, healthy.final_effect) == (2, (1, 2))
    for cell in cells(FAULTS[fault], healthy):
        found = play(open_declaration, FAULTS[fault], *cell)
        assert found.result == healthy.result or is_error(found.result), cell
        assert found.final_effect in (((0, 1), (1, 1), (1, 2)) if is_error(found.result) else ((1, 2),)), cell
