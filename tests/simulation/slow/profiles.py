"""Quorums whose members are far apart, write slowly or wait for a CPU. Their clients are near."""

import asyncio
import random
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from support.memory import MemoryDisk, MemoryStorage
from support.nodes import Ports
from support.served import Process, ServedCluster
from support.virtual_time import VirtualTime

SPREAD = 0.25
"""Each delay differs from its profile by up to this share."""
TRIPS_PER_LEASE = 10
"""The shortest lease that docs/sizing.md supports, in round trips."""
LEASE_MIN_S = 1.0
ONE_WAYS_MS = (1, 40, 150, 400)
FSYNCS_MS = (2, 200, 1_500)
SIZES = ((3, 0), (5, 0), (3, 1), (5, 2))
"""The numbers of members, and of those that are down."""


class Profile(NamedTuple):
    """How slow a quorum is.

    Attributes:
        down: How many members have crashed.
        starved_ms: Each node runs only in short turns, which are up to this far apart.
    """

    one_way_ms: float
    fsync_ms: float
    members: int = 3
    down: int = 0
    starved_ms: float = 0

    @property
    def trip_s(self) -> float:
        """The usual round trip between two members, or between a client and its node."""
        return (2 * self.one_way_ms + self.starved_ms) / 1000

    @property
    def ideal_s(self) -> float:
        """The time of a ballot without a rival: two round trips and a write. The client's messages take 1 ms each."""
        return 2 * self.trip_s + (self.fsync_ms + self.starved_ms + 2) / 1000

    @property
    def shortest_lease_s(self) -> float:
        """The shortest lease that the manual supports."""
        return round(max(LEASE_MIN_S, TRIPS_PER_LEASE * self.trip_s), 3)


def profiles(one_way_ms: int) -> list[Profile]:
    """Return the profiles with this delay, for all disks and sizes."""
    return [Profile(one_way_ms, fsync_ms, *size) for fsync_ms in FSYNCS_MS for size in SIZES]


class SlowCluster(ServedCluster):
    """A quorum that is quick until ``slow_down``, and whose nodes draw their pauses from the seed."""

    def __init__(self, profile: Profile, seed: int, time: VirtualTime) -> None:
        self.profile = profile
        self.chance = random.Random(f"{profile} {seed}")
        self.before_travel: Callable[[Any], object] = lambda message: None
        self._is_slow = False
        self._arrives_ms: dict[tuple[str, str, bool], float] = {}
        super().__init__(time, size=profile.members)

    @property
    def running(self) -> list[str]:
        """The members that do not crash."""
        return list(self.nodes)[: self.profile.members - self.profile.down]

    async def slow_down(self) -> None:
        """Apply the profile, and wait until the members have pinged each other."""
        self._is_slow = True
        for member in self.nodes:
            if member not in self.running:
                self.crash(member)
            elif self.profile.starved_ms:
                self._starve(self.process(member))
        await asyncio.sleep(2 + self.chance.random())

    def speed_up(self) -> None:
        """End all delays, so that the clients can close."""
        self._is_slow = False

    def equip(self, disk: MemoryDisk) -> tuple[Ports, MemoryStorage]:
        process = Process(self, disk)
        process.random = self.chance.random
        return process, process.storage

    def write_delay_ms(self) -> float:
        return self._about(self.profile.fsync_ms)

    def send(self, source: str, target: str, message: Any) -> None:
        self.before_travel(message)
        self._travel((source, target, True), partial(super().send, source, target, message))

    def reply(self, source: str, target: str, message: Any) -> None:
        self._travel((source, target, False), partial(super().reply, source, target, message))

    def _about(self, usual_ms: float) -> float:
        return usual_ms * self.chance.uniform(1 - SPREAD, 1 + SPREAD) if self._is_slow else 0

    def _travel(self, link: tuple[str, str, bool], arrive: Callable[[], None]) -> None:
        """Delay a message beyond the usual 1 ms, and keep the order of its link."""
        now_ms = max(self.now_ms, int(asyncio.get_running_loop().time() * 1000))
        due_ms = max(self._arrives_ms.get(link, 0), now_ms + self._about(self.profile.one_way_ms - 1))
        self._arrives_ms[link] = due_ms
        self.at(due_ms - now_ms, arrive)

    def _starve(self, process: Process) -> None:
        def take_turn() -> None:
            process.resume()
            if self._is_slow:
                self.at(1, partial(self._starve, process))

        process.is_frozen = True
        self.at(self.chance.uniform(0, self.profile.starved_ms), take_turn)
