"""Membership changes on a real quorum, split into short steps so that other faults can run in between.

Each change is a generator that yields a description of the condition it is waiting for. It finishes when every node is
a ready member again.
"""

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Generator, Iterator

import leaderlease
from leaderlease.errors import DiskFailed, NoMember
from leaderlease.wire.session.members import Members
from support.processes import Node, Quorum

Change = Iterator[str]
ASK_S = 0.5
"""The timeout for one step. The membership change continues on the node, and a repeated request resumes waiting."""


def _ask(quorum: Quorum, question: Callable[[leaderlease.Client], Awaitable[Members]]) -> Generator[str, None, Members]:
    """Retry a request until it succeeds, as an administrator would during network and node failures."""

    async def ask() -> Members:
        async with leaderlease.connect(quorum.endpoints, wait=ASK_S, timeout=ASK_S) as client:
            return await question(client)

    while True:
        try:
            return quorum.own.call(lambda: asyncio.run(ask()))
        except leaderlease.LeaderLeaseError as error:
            yield str(error)


def _uuids(quorum: Quorum, role: str, nodes: list[Node]) -> Generator[str, None, list[str]]:
    names = {node.name for node in nodes}
    while True:
        members = yield from _ask(quorum, lambda client: client.quorum.members())
        found = [one.uuid for one in members.nodes if one.role == role and one.name in names]
        if len(found) == len(nodes):
            return found
        yield f"{sorted(names)} in the role {role}: {members}"


def _ends(node: Node, code: int) -> Change:
    while node.is_running:
        yield f"the end of {node.name}"
    assert node.exit_code() == code, node.tail()


def _ready(quorum: Quorum) -> Change:
    for node in quorum.nodes:
        while not node.is_ready():
            yield f"{node.name} to be ready"


def _admit(quorum: Quorum, nodes: list[Node], instead_of: list[str]) -> Change:
    """Start nodes on empty disks, and make them members."""
    for node in nodes:
        if node.data.exists():
            shutil.rmtree(node.data)
        quorum.launch(node)
    learners = yield from _uuids(quorum, "Learner", nodes)
    yield from _ask(quorum, lambda client: client.quorum.change(add=learners, remove=instead_of, timeout=ASK_S))
    yield from _ready(quorum)


def replace(quorum: Quorum, node: Node) -> Change:
    """Replace a machine: kill its node and admit a new one with an empty disk."""
    old = yield from _uuids(quorum, "Member", [node])
    node.kill()
    yield from _admit(quorum, [node], old)


def lose_disk(quorum: Quorum, node: Node) -> Change:
    """Delete a running node's data directory, wait for the node to exit, and replace it."""
    old = yield from _uuids(quorum, "Member", [node])
    while not node.is_ready():
        yield f"{node.name} to be ready"
    shutil.rmtree(node.data.rename(node.data.with_name("lost")))
    yield from _ends(node, DiskFailed.exit_code)
    yield from _admit(quorum, [node], old)


def resize(quorum: Quorum, node: Node) -> Change:
    """Remove ``node`` and the preceding node, wait for both to exit, and add them back with empty disks."""
    nodes = [node, quorum.nodes[quorum.nodes.index(node) - 1]]
    old = yield from _uuids(quorum, "Member", nodes)
    yield from _ask(quorum, lambda client: client.quorum.change(remove=old, timeout=ASK_S))
    for removed in nodes:
        yield from _ends(removed, NoMember.exit_code)
    yield from _admit(quorum, nodes, [])
