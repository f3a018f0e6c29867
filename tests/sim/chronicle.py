"""What happened around the holders of a run, so that ``support.promise`` can judge each loss as it happens.

Troubles are recorded where they take effect, not where they are drawn: a message that was late, a write that was slow.
"""

import math
from dataclasses import replace
from typing import TYPE_CHECKING

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.clock import elapsed_ms
from leaderlease.client.transport.links import STABLE_MS
from leaderlease.paxos.membership import Configuration
from sim.disk import Platter
from sim.engine import Engine, Process
from support.promise import (
    RECONNECT_MS,
    Cut,
    Down,
    Holding,
    Late,
    Members,
    Pause,
    Revoked,
    Stall,
    Surroundings,
    Timing,
    Trouble,
    is_promised,
    judge,
)

if TYPE_CHECKING:
    from sim.actor import Actor
    from sim.member import Node
    from sim.world import World

READY_LOOK_MS = 20.0
ROUND_TRIP_LATENCIES = 6
"""The longest usual round trip, in typical delays of one message."""
WRITE_FSYNCS = 2.3
"""The longest usual write, in typical ones."""
Key = tuple[object, ...]


class WatchedPlatter(Platter):
    """A disk whose unusually long writes are recorded."""

    def __init__(self, chronicle: "Chronicle", name: str, fsync_ms: float) -> None:
        super().__init__(fsync_ms)
        self._chronicle, self._name = chronicle, name

    def takes_ms(self, engine: Engine) -> float:
        """Draw the duration of one commit."""
        takes_ms = super().takes_ms(engine)
        if takes_ms > self._chronicle.write_ms:
            self._chronicle.add(Stall(self._name, engine.now, engine.now + takes_ms))
        return takes_ms


class Chronicle:
    """The troubles, members and holdings of one run. It changes nothing in the run."""

    def __init__(self, world: "World") -> None:
        self._world, self._engine = world, world.engine
        self.round_trip_ms = ROUND_TRIP_LATENCIES * world.plan.weather.latency_ms
        self.write_ms = WRITE_FSYNCS * world.plan.fsync_ms
        self._troubles: list[Trouble] = []
        self._lasting: dict[Key, Trouble] = {}
        self._last_cut: dict[tuple[str, str], int] = {}
        self._members: list[Members] = []
        self._held: dict[str, Holding] = {}
        self._over: list[Holding] = []
        self._revoked: dict[str, float] = {}
        self._revoked_terms: set[tuple[str, int]] = set()
        """A request for one term may be sent before that term is granted, and arrive after it."""

    # --- troubles ------------------------------------------------------------------------------------------------

    def add(self, trouble: Trouble) -> None:
        """Record a trouble whose end is known."""
        self._troubles.append(trouble)

    def _begin(self, key: Key, trouble: Trouble) -> None:
        self._lasting.setdefault(key, trouble)

    def _end(self, key: Key) -> None:
        if (trouble := self._lasting.pop(key, None)) is not None:
            self.add(replace(trouble, until_ms=self._engine.now))

    def paused(self, process: Process) -> None:
        """A process has stopped, or goes on."""
        if process.is_stopped:
            self._begin((Pause, process), Pause(process.host, self._engine.now))
        else:
            self._end((Pause, process))

    def blocked(self, source: str, target: str, is_blocked: bool) -> None:
        """One direction is cut, or repaired."""
        if is_blocked:
            self._begin((Cut, source, target), Cut(source, target, self._engine.now))
        else:
            self._end((Cut, source, target))

    def broken(self, source: str, target: str) -> None:
        """A message is lost or damaged, or a connection is reset: on a real stream, each ends the connection."""
        now_ms, last = self._engine.now, self._last_cut.get((source, target))
        if last is not None and now_ms - self._troubles[last].until_ms < RECONNECT_MS:
            self._troubles[last] = replace(self._troubles[last], until_ms=now_ms)
        else:
            self._last_cut[source, target] = len(self._troubles)
            self.add(Cut(source, target, now_ms, now_ms))

    def delayed(self, source: str, target: str, delay_ms: float) -> None:
        """A message takes this long."""
        if 2 * delay_ms > self.round_trip_ms:
            self.add(Late(source, target, self._engine.now, self._engine.now + delay_ms))

    def knows_only(self, client: str, nodes: list[str]) -> None:
        """A client has the endpoints of these nodes."""
        for node in self._world.plan.node_names:
            if node in nodes:
                self._end(("unknown", client, node))
            else:
                self._begin(("unknown", client, node), Cut(client, node, self._engine.now))

    def revoked(self, lease: str, term: int = 0) -> None:
        """Somebody asks for the end of another's lease, or gives up the quorum."""
        self._revoked_terms.add((lease, term))
        self._revoked[lease] = self._engine.now
        self.add(Revoked(lease, self._engine.now, self._engine.now))

    # --- nodes ---------------------------------------------------------------------------------------------------

    def went(self, name: str) -> None:
        """A node dies, begins to leave, or has not started yet."""
        self._begin((Down, name), Down(name, self._engine.now))

    def lost_power(self, name: str) -> None:
        """Count the clients' new connections to a node as broken.

        A holder does not dial its own node again while the connection is new. Only a simulated node can be back by
        then: a real one waits for twice its disk timeout.
        """
        for actor in self._world.actors.values():
            link = actor.links.current
            if link is not None and actor.node == name and elapsed_ms(link.since, actor.clock()) <= STABLE_MS:
                self.broken(actor.process.host, name)

    def is_down(self, name: str) -> bool:
        """Tell whether a node has gone, and is not ready again."""
        return (Down, name) in self._lasting

    def started(self, node: "Node") -> None:
        """Count a node as down until it is ready. If it cannot reach all others, it gets as long as a repaired link."""
        world, started_ms = self._world, self._engine.now

        def look() -> None:
            if node.process.is_dead or node.is_leaving or node.name in world.images:
                return
            is_connected = node.peers.is_joined() or self._engine.now - started_ms >= RECONNECT_MS
            deciding = world.roster.deciding()
            if is_connected and (deciding.named(node.name) is None or node.driver.epoch >= deciding.epoch):
                self._end((Down, node.name))
            else:
                self._engine.later(READY_LOOK_MS, look)

        look()

    def chosen(self, configuration: Configuration) -> None:
        """A change of members begins, or an era."""
        self._members.append(Members(tuple(member.name for member in configuration.members), self._engine.now))
        if configuration.epoch == 1:
            self._retire(1)

    def opened(self) -> None:
        """A node has opened an epoch, which may end a change."""
        roster = self._world.roster
        self._retire(1 if roster.deciding() is roster.latest else 2)

    def _retire(self, kept: int) -> None:
        now_ms = self._engine.now
        self._members[:-kept] = [replace(one, until_ms=min(one.until_ms, now_ms)) for one in self._members[:-kept]]

    # --- holders -------------------------------------------------------------------------------------------------

    def won(self, actor: "Actor", campaign: Campaign) -> None:
        """A holding begins. A client that only polls one node is not judged."""
        if actor.name != actor.process.host:
            return
        timing = Timing(
            duration_ms=campaign.duration_ms or math.inf,
            renew_deadline_ms=campaign.renew_deadline_ms,
            retry_period_ms=campaign.retry_period_ms,
            rho_ppm=self._world.plan.rho_ppm,
        )
        now_ms = self._engine.now
        self._held[campaign.holder.nonce] = Holding(actor.name, campaign.name, timing, now_ms, now_ms, is_lost=False)

    def stopped(self, campaign: Campaign, how: str) -> None:
        """A holding ends; a loss that the promise rules out ends the run."""
        if (held := self._held.pop(campaign.holder.nonce, None)) is None:
            return
        now_ms, is_lost = self._engine.now, how.startswith("lost")
        if campaign.duration_ms is not None:
            self._over.append(replace(held, until_ms=now_ms))
        is_revoked = self._revoked.get(held.lease, -math.inf) >= held.since_ms
        if not is_lost or is_revoked or (held.lease, campaign.term) in self._revoked_terms:
            return
        if campaign.duration_ms is None or is_promised(held.holder, held.timing, held.since_ms, now_ms, self._around()):
            self._world.referee.violated(
                f"kept: {held.holder} was healthy and a majority worked, but {held.lease} term {campaign.term} "
                f"of {campaign.duration_ms} ms is {how}"
            )
        self._world.counts["a loss was outside the promise"] += 1

    def count_covered(self) -> None:
        """Count for how long leases were held, and for how much of that a loss would have failed the run."""
        running = [replace(one, until_ms=self._engine.now) for one in self._held.values()]
        timed = [one for one in running if one.timing.duration_ms != math.inf]
        verdict = judge([*self._over, *timed], self._around())
        self._world.counts["ms held in storms"] += int(verdict.held_ms)
        self._world.counts["ms held in storms under the promise"] += int(verdict.covered_ms)

    def _around(self) -> Surroundings:
        return Surroundings(
            members=self._members,
            troubles=[*self._troubles, *self._lasting.values()],
            round_trip_ms=self.round_trip_ms,
            write_ms=self.write_ms,
            leases=len(self._world.plan.leases),
        )
