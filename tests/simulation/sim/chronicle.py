"""A record of the disruptions in a run, which ``support.promise`` uses to check each lease loss.

Disruptions are recorded when they take effect (a late message, a slow write), not when the fault is injected.
"""

import math
from dataclasses import replace
from typing import TYPE_CHECKING

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.clock import elapsed_ms
from leaderlease.client.transport.failover import STABLE_MS
from leaderlease.paxos.membership import Configuration
from simulation.sim.disk import Platter
from simulation.sim.engine import Engine, Process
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
    from simulation.sim.actor import Actor
    from simulation.sim.member import Node
    from simulation.sim.world import World

READY_LOOK_MS = 20.0
ROUND_TRIP_LATENCIES = 6
"""The longest normal round trip, as a multiple of the typical message delay."""
WRITE_FSYNCS = 2.3
"""The longest normal write, as a multiple of the typical fsync time."""
Key = tuple[object, ...]


class WatchedPlatter(Platter):
    """A disk whose unusually long writes are recorded."""

    def __init__(self, chronicle: Chronicle, name: str, fsync_ms: float) -> None:
        super().__init__(fsync_ms)
        self._chronicle, self._name = chronicle, name

    def takes_ms(self, engine: Engine) -> float:
        """Return a random duration for one commit, and record a stall if the duration is unusually long."""
        takes_ms = super().takes_ms(engine)
        if takes_ms > self._chronicle.write_ms:
            self._chronicle.add(Stall(self._name, engine.now, engine.now + takes_ms))
        return takes_ms


class Chronicle:
    """Records the disruptions, memberships and holding periods of a run without affecting the run."""

    def __init__(self, world: World) -> None:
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
        """The terms for which revocation was requested. A request may be sent before the term is granted."""

    # --- troubles ------------------------------------------------------------------------------------------------

    def add(self, trouble: Trouble) -> None:
        """Record a disruption whose end time is known."""
        self._troubles.append(trouble)

    def _begin(self, key: Key, trouble: Trouble) -> None:
        self._lasting.setdefault(key, trouble)

    def _end(self, key: Key) -> None:
        if (trouble := self._lasting.pop(key, None)) is not None:
            self.add(replace(trouble, until_ms=self._engine.now))

    def paused(self, process: Process) -> None:
        """Record that a process was paused or resumed."""
        if process.is_stopped:
            self._begin((Pause, process), Pause(process.host, self._engine.now))
        else:
            self._end((Pause, process))

    def blocked(self, source: str, target: str, is_blocked: bool) -> None:
        """Record that one direction of a link was blocked or restored."""
        if is_blocked:
            self._begin((Cut, source, target), Cut(source, target, self._engine.now))
        else:
            self._end((Cut, source, target))

    def broken(self, source: str, target: str) -> None:
        """Record a lost or corrupted message, or a reset. On a real stream, each of these closes the connection."""
        now_ms, last = self._engine.now, self._last_cut.get((source, target))
        if last is not None and now_ms - self._troubles[last].until_ms < RECONNECT_MS:
            self._troubles[last] = replace(self._troubles[last], until_ms=now_ms)
        else:
            self._last_cut[source, target] = len(self._troubles)
            self.add(Cut(source, target, now_ms, now_ms))

    def delayed(self, source: str, target: str, delay_ms: float) -> None:
        """Record a message delay if it is unusually long."""
        if 2 * delay_ms > self.round_trip_ms:
            self.add(Late(source, target, self._engine.now, self._engine.now + delay_ms))

    def knows_only(self, client: str, nodes: list[str]) -> None:
        """Record that a client can connect only to ``nodes``. All other nodes count as unreachable for that client."""
        for node in self._world.plan.node_names:
            if node in nodes:
                self._end(("unknown", client, node))
            else:
                self._begin(("unknown", client, node), Cut(client, node, self._engine.now))

    def revoked(self, lease: str, term: int = 0) -> None:
        """Record that a lease is being revoked, either at a client's request or because the quorum was abandoned."""
        self._revoked_terms.add((lease, term))
        self._revoked[lease] = self._engine.now
        self.add(Revoked(lease, self._engine.now, self._engine.now))

    # --- nodes ---------------------------------------------------------------------------------------------------

    def went(self, name: str) -> None:
        """Record that a node has crashed, is shutting down, or has not started yet."""
        self._begin((Down, name), Down(name, self._engine.now))

    def lost_power(self, name: str) -> None:
        """Record recently opened client connections to a node as broken when the node loses power.

        A holder does not reconnect to its current node within ``STABLE_MS`` of connecting. Only a simulated node can
        restart within that time, because a real node waits for twice its disk timeout.
        """
        for actor in self._world.actors.values():
            link = actor.failover.current
            if link is not None and actor.node == name and elapsed_ms(link.since, actor.clock()) <= STABLE_MS:
                self.broken(actor.process.host, name)

    def is_down(self, name: str) -> bool:
        """Return whether a node went down and is not ready again yet."""
        return (Down, name) in self._lasting

    def started(self, node: Node) -> None:
        """Count a node as down until it is ready, allowing it ``RECONNECT_MS`` to reach all of its peers."""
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
        """Record that a new configuration was chosen, through a membership change or the creation of a cluster."""
        self._members.append(Members(tuple(member.name for member in configuration.members), self._engine.now))
        if configuration.epoch == 1:
            self._retire(1)

    def opened(self) -> None:
        """Record that a node has opened an epoch, which may complete a membership change."""
        roster = self._world.roster
        self._retire(1 if roster.deciding() is roster.latest else 2)

    def _retire(self, kept: int) -> None:
        now_ms = self._engine.now
        self._members[:-kept] = [replace(one, until_ms=min(one.until_ms, now_ms)) for one in self._members[:-kept]]

    # --- holders -------------------------------------------------------------------------------------------------

    def won(self, actor: Actor, campaign: Campaign) -> None:
        """Record that a client has acquired a lease. Clients that only poll a single node are not checked."""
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
        """Record that a client no longer holds a lease. Fail the run if this violates the availability guarantee."""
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
        """Record the total time for which leases were held, and how much of it the availability guarantee covered."""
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
