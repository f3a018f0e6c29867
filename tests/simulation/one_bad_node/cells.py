"""The faults, moments and routes of the matrix, and the scene in which one call meets one of each.

Node 1 is the bad node. The caller starts there, and all other clients use nodes 2 and 3.
"""

import asyncio
import itertools
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any, NamedTuple

from leaderlease import Client, LeaderLeaseError, Lease
from leaderlease.node.connections.peers import PING_PERIOD_S, SILENCE_MAX_S
from leaderlease.paxos.messages import Accept, Release, StepDown
from leaderlease.wire import session as wire
from leaderlease.wire.session.members import Endpoints
from support.nodes import NAME
from support.served import BALANCER, ServedCluster, Wire, endpoint, simulate

BAD = "1"
CALLER = "caller"
NOTICED_S = SILENCE_MAX_S + 2 * PING_PERIOD_S
"""After this time, every node has noticed a fault."""
RECOVERY_S = 3.0
"""Time for a node to reconnect, and to work off what it had queued."""
HANG_S = 30.0
HANGS = "hangs"

LONG_AGO = "long-ago"
JUST_NOW = "just-now"
"""Both are before the client connects."""
REQUEST = "request"
"""Just before the request arrives."""
PROPOSAL = "proposal"
"""The node's write has left for its peers, and their answers are still to come."""
ANSWER = "answer"
"""The node has acted, and its answer has not left."""
MOMENTS = (LONG_AGO, JUST_NOW, REQUEST, PROPOSAL, ANSWER)

ALL_ENDPOINTS = "all-endpoints"
ONE_ADDRESS = "one-address"
ROUTES = {ALL_ENDPOINTS: tuple(map(endpoint, "123")), ONE_ADDRESS: (BALANCER,)}


class Fault(NamedTuple):
    """What happens to the bad node.

    Attributes:
        delay_s: How much later than on a healthy quorum a call may end.
        prelude: What happens to it before anything is written.
    """

    strike: Callable[[ServedCluster], None]
    moments: tuple[str, ...] = MOMENTS
    delay_s: float = 2.0
    prelude: Callable[[ServedCluster], None] = lambda cluster: None


def _freeze(cluster: ServedCluster) -> None:
    cluster.process(BAD).is_frozen = True


def _stall(cluster: ServedCluster) -> None:
    cluster.process(BAD).is_stalled = True


def _cut(blocks: Callable[[str, str, str], bool]) -> Callable[[ServedCluster], None]:
    return lambda cluster: cluster.block(blocks)


_cut_off = _cut(lambda opener, source, target: BAD in (source, target))


def _be_away(cluster: ServedCluster) -> None:
    _cut_off(cluster)
    cluster.disconnect(BAD)


def _come_back(cluster: ServedCluster) -> None:
    cluster.heal()
    cluster.reconnect(BAD)


HEALTHY = Fault(lambda cluster: None)
FAULTS = {
    "killed": Fault(lambda cluster: cluster.crash(BAD)),
    "frozen": Fault(_freeze),
    "cut-off": Fault(_cut_off),
    # Packets are lost in one direction. TCP needs both, so after a while this is the same as being cut off.
    "mute": Fault(_cut(lambda opener, source, target: source == BAD), MOMENTS[1:]),
    "deaf": Fault(_cut(lambda opener, source, target: target == BAD), MOMENTS[1:]),
    # Connections are blocked in one direction, as by a firewall. This lasts, so only the lasting state is new.
    "no-egress": Fault(_cut(lambda opener, source, target: opener == BAD), (LONG_AGO,)),
    "no-ingress": Fault(_cut(lambda opener, source, target: opener != BAD and BAD in (source, target)), (LONG_AGO,)),
    "stalled": Fault(_stall, delay_s=4.0),
    "restarted": Fault(lambda cluster: cluster.restart(BAD)),
    # A node that is away cannot act, so it comes back before the request at the latest.
    "back": Fault(_come_back, MOMENTS[:3], prelude=_be_away),
}
LINK_FAULTS = {
    f"no-link-to-{other}": Fault(_cut(lambda opener, *ends, other=other: {*ends} == {BAD, other})) for other in "23"
}
"""One link between two nodes is down. Both still reach a majority, so no client moves, and each misses what the other
writes. Most other clients are at node 2, and waiting candidates at node 3."""


class Outcome(NamedTuple):
    """What a call returned or raised, how long it took, and what others saw before and after the node recovered."""

    result: Any
    took_s: float
    effect: Any
    final_effect: Any
    moments: frozenset[str]
    """The moments that occurred."""


class Scene:
    """One cell. A row prepares with ``other``, calls ``connect``, and calls ``begin`` just before the call under test.

    Attributes:
        other: A client of a healthy node.
        effect: Reads what others see. By default, that is the lease, its declaration and the tracked leases.
    """

    other: Client

    def __init__(self, cluster: ServedCluster, fault: Fault, moment: str, route: str) -> None:
        self.cluster = cluster
        self.effect: Callable[[], Awaitable[Any]] = self._effect
        self._fault = fault
        self._moment = moment
        self._route = route
        self._moments: set[str] = set()
        self._leases: list[Lease] = []
        self._tasks: list[asyncio.Task[Any]] = []
        self._now = asyncio.get_running_loop().time
        self._began_s = self._now()

    async def elsewhere(self) -> Client:
        """Return a new client of node 3."""
        return await self.cluster.client("elsewhere", endpoint("3"), endpoint("2"))

    async def connect(self) -> Client:
        """Return the caller. The time counts from here if the node has already failed."""
        self._reach(LONG_AGO)
        if self._moment == LONG_AGO:
            await self.other.declare("other/write")  # a stall shows only when there is something to write
            await asyncio.sleep(NOTICED_S)
        self._reach(JUST_NOW)
        self._began_s = self._now()
        return await self.cluster.client(CALLER, *ROUTES[self._route])

    def begin(self, *, is_renewal: bool = False) -> None:
        """Note that the call under test begins."""
        if self._moment not in (LONG_AGO, JUST_NOW):
            self._began_s = self._now()
        routine = (wire.Hello, Endpoints) if is_renewal else (wire.Hello, Endpoints, wire.KeptAlive, wire.Resumed)

        def before_answer(connection: Wire, message: Any) -> None:
            if (connection.member, connection.client) == (BAD, CALLER) and not isinstance(message, routine):
                self._reach(ANSWER)

        def after_request(source: str, message: Any) -> None:
            if source == BAD and isinstance(message, Accept | Release | StepDown):
                self.cluster.at(0, lambda: self._reach(PROPOSAL))

        self.cluster.before_answer = before_answer
        self.cluster.after_request = after_request
        self._reach(REQUEST)

    async def ready(self) -> Client:
        """Return the caller, for a call that needs no preparation."""
        client = await self.connect()
        self.begin()
        return client

    def track(self, lease: Any) -> Any:
        """Make it part of the effect whether this lease is lost, or its holder is asked to step down."""
        if lease:
            self._leases.append(lease)
        return lease

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that is cancelled at the end of the scene."""
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    def _reach(self, moment: str) -> None:
        if moment not in self._moments:
            self._moments.add(moment)
            if moment == self._moment:
                self._fault.strike(self.cluster)

    async def _effect(self) -> Any:
        info, declaration = await asyncio.gather(self.other.get(NAME), self.other.declaration(NAME))
        leases = [(one.identity, one.term, one.lost.is_set(), one.step_down_requested.is_set()) for one in self._leases]
        return {"lease": brief(info), "generation": declaration.generation, "lost, asked": leases}

    async def play(self, row: Play) -> Outcome:
        """Run a row, let the bad node recover, and return what happened."""
        if self._route == ALL_ENDPOINTS:
            self.cluster.announce()
        self._fault.prelude(self.cluster)
        self.other = await self.cluster.client("other", endpoint("2"), endpoint("3"))
        try:
            try:
                async with asyncio.timeout(HANG_S) as limit:
                    result = await row(self)
            except (LeaderLeaseError, TimeoutError) as error:
                result = HANGS if limit.expired() else type(error)
            took_s = self._now() - self._began_s
            self._moment = ""
            moments = frozenset(self._moments)
            # A release may continue in the background.
            await asyncio.sleep(max(0.1, self._fault.delay_s - took_s))
            effect = await self.effect()
            self.cluster.heal()
            await asyncio.sleep(RECOVERY_S)
            return Outcome(result, took_s, effect, await self.effect(), moments)
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)


Play = Callable[[Scene], Awaitable[Any]]


def brief(info: wire.LeaseInfo | None) -> tuple[str, int] | None:
    """Return who holds a lease, or else its state, and its term."""
    return info and (info.holder.name if info.holder is not None and info.state == "held" else info.state, info.term)


def play(row: Play, fault: Fault = HEALTHY, moment: str = REQUEST, route: str = ALL_ENDPOINTS) -> Outcome:
    """Run one cell."""
    return simulate(lambda cluster: Scene(cluster, fault, moment, route).play(row))


def cells(fault: Fault, healthy: Outcome) -> Iterator[tuple[str, str]]:
    """Yield the moments and routes of a fault. ``CELL=answer,one-address`` in the environment selects among them."""
    wanted = set(filter(None, os.environ.get("CELL", "").split(",")))
    assert wanted <= {*MOMENTS, *ROUTES}, f"CELL: {wanted} are not all among {[*MOMENTS, *ROUTES]}"
    for moment, route in itertools.product(fault.moments, ROUTES):
        # A read has no proposal.
        if moment in healthy.moments and wanted <= {moment, route}:
            yield moment, route
