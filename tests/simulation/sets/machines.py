"""A ``ServedCluster`` that follows a seed, whose members can change and whose clients can be cut off."""

import errno
import random
from collections.abc import Callable
from functools import partial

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

    _cluster: "Machines"

    def _to_node(self, call: Callable[[], None]) -> None:
        self._cluster.carry_for(self.client, partial(super()._to_node, call))

    def _deliver(self, data: bytes) -> None:
        self._cluster.carry_for(self.client, partial(super()._deliver, data))


class Machines(ServedCluster):
    """Three members, and the addresses of two more."""

    def __init__(self, time: VirtualTime) -> None:
        self._unsent: dict[str, list[Callable[[], None]]] = {}
        self._retired: set[str] = set()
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
