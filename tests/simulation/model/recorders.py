"""Trace recorders for fully simulated nodes and for the Paxos core that the protocol unit tests use."""

from typing import Any

from leaderlease.client.core.campaign import Campaign
from leaderlease.paxos.messages import Accept, CopyPage, Release, Renew
from leaderlease.paxos.proposer import Transfer, Vacate
from leaderlease.paxos.register import LEASE, lease_name
from simulation.model.traces import Trace
from simulation.model.watching import Watcher
from simulation.sim.actor import Actor
from simulation.sim.member import Node
from simulation.sim.plan import Plan
from simulation.sim.referee import Referee
from simulation.sim.world import Result
from simulation.sim.world import World as SimWorld
from support.core import KEY
from support.core import World as CoreWorld

LEASES_MAX = 2
"""The number of leases recorded per simulated run."""


class RecordingReferee(Referee):
    """A ``Referee`` that also records traces for the first ``LEASES_MAX`` leases of a simulation."""

    def __init__(self, world: SimWorld) -> None:
        super().__init__(world)
        plan = world.plan
        keys = [LEASE + lease.name for lease in plan.leases[:LEASES_MAX]]
        self.traces = {key: Trace(f"seed {plan.seed}, {key}", (), rho=plan.rho_ppm / 1_000_000) for key in keys}
        self._watched: set[Node] = set()
        self.watcher = Watcher(self.traces, lambda: world.engine.now)

    def sent(self, node: Node, target: str, message: Any) -> None:
        """Record each ``CopyPage`` message that a node sends."""
        super().sent(node, target, message)
        if type(message) is CopyPage:
            self.watcher.sends_page(node.member, node.driver.acceptor)

    def began(self, node: Node, *, is_opening: bool = False) -> None:
        """Instrument the acceptor and the driver of a node that has just started."""
        super().began(node, is_opening=is_opening)
        if node in self._watched:
            return
        self._watched.add(node)
        driver, watcher = node.driver, self.watcher
        watcher.began(node.member, driver.acceptor, node.ports.now_ms, node.process.clock.rates[0])
        start, send, broadcast = driver.start, driver.send, driver.broadcast
        on_renew = driver.upcalls.handlers[Renew]

        def watched_start(key: str, nonce: str, *args: Any, **options: Any) -> Any:
            attempt = start(key, nonce, *args, **options)
            watcher.begins(key, attempt.ballot, nonce)
            return attempt

        def watched_send(member: str, message: Any) -> None:
            if type(message) is Accept:
                running = driver.attempts.get(message.key)
                intent = running.attempt.intent if running is not None else None
                watcher.proposes(message, intent, lambda nonce: not self._is_believed(message.key, nonce))
            send(member, message)

        def watched_renew(origin: str, message: Renew) -> None:
            watcher.sender = origin
            on_renew(origin, message)

        def watched_broadcast(message: Any) -> None:
            if type(message) is Renew:
                watcher.sender = driver.member
                watcher.renews(message)
            elif type(message) is Release:
                self._watch_release(message)
            broadcast(message)

        driver.upcalls.handlers[Renew] = watched_renew
        driver.start = watched_start  # type: ignore[method-assign]
        driver.send = watched_send  # type: ignore[method-assign]
        driver.broadcast = watched_broadcast  # type: ignore[method-assign]

    def won(self, actor: Actor, campaign: Campaign) -> None:
        """Record that a client has acquired a lease."""
        super().won(actor, campaign)
        self._believes(actor, campaign)

    def renewed(self, actor: Actor, campaign: Campaign) -> None:
        """Record that a client has renewed a lease."""
        super().renewed(actor, campaign)
        self._believes(actor, campaign)

    def stopped(self, actor: Actor, campaign: Campaign, how: str) -> None:
        """Record that a client has stopped holding a lease."""
        super().stopped(actor, campaign, how)
        self.watcher.lets_go(LEASE + campaign.name, campaign.holder.nonce)

    def _believes(self, actor: Actor, campaign: Campaign) -> None:
        left_ms = self._until(actor, campaign) - self.world.engine.now
        self.watcher.believes(LEASE + campaign.name, campaign.holder.nonce, campaign.term, left_ms)

    def _is_believed(self, key: str, nonce: str) -> bool:
        found = self._believing.get(lease_name(key), {}).get(nonce)
        return found is not None and not found[0].process.is_dead and self.believes(*found)

    def _watch_release(self, message: Release) -> None:
        trace = self.traces.get(message.key)
        value = trace.values.get(message.ballot) if trace is not None else None
        if value is not None and not self._is_believed(message.key, value.nonce):
            self.watcher.lets_go(message.key, value.nonce)


def record(plan: Plan) -> tuple[Result, list[Trace]]:
    """Simulate ``plan``, and return the result and the traces of the first ``LEASES_MAX`` leases."""
    world = SimWorld(plan)
    referee = world.referee = RecordingReferee(world)
    result = world.run()
    for trace in referee.traces.values():
        trace.members = [one.quorum().ordered for one in world.roster.configurations]
        trace.floors = [one.floor for one in world.roster.configurations]
    return result, [trace for trace in referee.traces.values() if trace.events]


class RecordingWorld(CoreWorld):
    """A ``World`` for protocol unit tests that also records a trace of the register ``KEY``."""

    made: list[RecordingWorld]

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.trace = Trace("", [sorted(self.quorum.members)], margin=False)
        self.watcher = Watcher({KEY: self.trace}, lambda: float(self.now_ms))
        for name in self.nodes:
            self._watch(name)
        type(self).made.append(self)

    def _watch(self, name: str) -> None:
        node = self[name]
        self.watcher.began(name, node.acceptor, node.clock_ms, node.rate)

    def send(self, source: str, target: str, message: Any, hops: int = 0) -> None:
        """Record proposals, renewals and releases in the order in which they are sent."""
        super().send(source, target, message, hops)
        match message:
            case Accept():
                attempt = self[source].attempts.get((message.key, message.ballot))
                intent = attempt.intent if attempt is not None else None
                if intent is None or not isinstance(intent, Vacate | Transfer):
                    intent = None
                self.watcher.proposes(message, intent, lambda nonce: True)
            case Renew():
                self.watcher.renews(message)
            case Release() if message.ballot in self.trace.values:
                self.watcher.lets_go(message.key, self.trace.values[message.ballot].nonce)

    def begin(self, member: Any, nonce: str, intent: Any, key: str = KEY) -> Any:
        """Start a ballot, and record the candidate's nonce as the ballot's owner."""
        attempt = super().begin(member, nonce, intent, key)
        self.watcher.begins(key, attempt.ballot, nonce)
        return attempt

    def restart(self, *members: Any) -> None:
        """Restart the members, and instrument their new acceptors."""
        super().restart(*members)
        for member in map(str, members):
            self._watch(member)

    def believe(self, who: Any, attempt: Any, sent_ms: int | None = None, rate: float = 1.0) -> bool:
        """Record that a holder accepts its grant."""
        is_taken = super().believe(who, attempt, sent_ms, rate)
        if is_taken and attempt.decision is not None:
            self.watcher.believes(attempt.key, who.nonce, attempt.decision.value.term, 0)
        return is_taken
