"""A ``ServedCluster`` that follows a seed, whose members can change and whose clients can be cut off."""

import errno
import random
from collections.abc import Callable
from functools import partial
from typing import Any

from leaderlease.paxos.messages import Release
from leaderlease.paxos.register import LEASE
from support.memory import MemoryDisk, MemoryStorage
from support.nodes import Ports
from support.served import HOST, Process, ServedCluster, Wire
from support.virtual_time import FIRST_PORT, VirtualTime

SPARES = "45"
NODES = "123" + SPARES


class SeededProcess(Process):
    """A node's process with random delays."""

    def random(self) -> float:
        return random.random()


class CuttableWire(Wire):
    """A connection whose packets wait while its client is cut off."""

    _cluster: Machines
    is_cut = False
    """Whether this one connection loses all packets, so that neither side learns when the other closes it."""

    def _to_node(self, call: Callable[[], None]) -> None:
        if not self.is_cut:
            self._cluster.carry_for(self.client, partial(super()._to_node, call))

    def _deliver(self, data: bytes) -> None:
        if not self.is_cut:
            self._cluster.carry_for(self.client, partial(super()._deliver, data))


class Machines(ServedCluster):
    """Three members, and the addresses of two more."""

    def __init__(self, time: VirtualTime) -> None:
        self._unsent: dict[str, list[Callable[[], None]]] = {}
        self._retired: set[str] = set()
        self._released: set[tuple[str, int]] = set()
        self._released_before_crash: set[tuple[str, int]] = set()
        super().__init__(time)

    @property
    def in_service(self) -> list[str]:
        """The members and learners."""
        return sorted(self.nodes.keys() - self._retired)

    async def listen(self) -> None:
        for spare in SPARES:
            await self._loop.create_server(partial(self._accept, spare), HOST, FIRST_PORT + int(spare))
        await super().listen()

    def retire(self, member: str) -> None:
        """Stop a former member permanently."""
        self._retired.add(member)
        self.crash(member)

    def restart(self, member: int | str) -> None:
        if member not in self._retired:
            super().restart(member)

    def cut_off(self, client: str) -> None:
        """Hold back all packets from and to a client."""
        self._unsent.setdefault(client, [])

    def cut_connections(self, client: str) -> None:
        """Drop all packets of the connections that a client has now. New connections work."""
        for wire in self.wires:
            if isinstance(wire, CuttableWire) and wire.client == client:
                wire.is_cut = True

    def crash(self, member: int | str) -> None:
        self._released_before_crash |= self._released
        super().crash(member)

    def send(self, source: str, target: str, message: Any) -> None:
        if type(message) is Release:
            for node in self.nodes.values():
                register = node.driver.acceptor.registers.get(message.key)
                if register is not None and register.value is not None and register.digest == message.digest:
                    self._released.add((message.key, register.value.term))
        super().send(source, target, message)

    def may_have_forgotten_release(self, name: str, term: int) -> bool:
        """Return whether a node was killed after the release of a term. Its timer may then start again (R5)."""
        return (LEASE + name, term) in self._released_before_crash

    def mend(self, client: str) -> None:
        """Deliver the packets of a client again, beginning with the old ones."""
        for deliver in self._unsent.pop(client, ()):
            deliver()

    def carry_for(self, client: str, deliver: Callable[[], None]) -> None:
        """Deliver a packet as soon as its client is not cut off."""
        if client in self._unsent:
            self._unsent[client].append(deliver)
        else:
            deliver()

    def equip(self, disk: MemoryDisk) -> tuple[Ports, MemoryStorage]:
        process = SeededProcess(self, disk)
        return process, process.storage

    def _accept(self, member: str) -> Wire:
        node = self.nodes.get(member)
        if node is None or node.ports.is_over or node.membership.known.member(member) is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return CuttableWire(self, member)
