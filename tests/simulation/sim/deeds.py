"""Client actions other than holding leases, with one method for each kind in ``plan.DEEDS``.

- Each kind has its own schedule and random generator, and is enabled in only some seeds. Adding a kind therefore
  changes only those seeds.
- No action voids the guarantees. A client acts as another holder only if that holder has died.
"""

import random
from functools import partial
from itertools import permutations
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.paxos.register import LEASE
from leaderlease.wire import session as wire
from leaderlease.wire.spec import PREFERENCES
from simulation.sim.actor import Actor

if TYPE_CHECKING:
    from simulation.sim.plan import Lease
    from simulation.sim.world import World

SLOW_MS = (600.0, 1_000.0, 2_000.0)
"""Commit durations of a temporarily slow disk."""

LOOKS_MAX = 400
"""The maximum number of times to poll for a grant in order to cancel it."""

QUESTIONS = 20
ABOUT_A_TERM = (wire.VerifyRequest, wire.StepDownRequest, wire.RevokeRequest)
RACED = "sim/raced"
"""A lease that all clients declare and withdraw, and that nobody acquires."""
CUTS_MS = (100.0, 700.0, 2_500.0)
"""How long a fault during a call lasts. Nodes give up their connections in the longest time."""
NO_MAJORITY_MS = 5_000.0
"""Long enough for a ballot to time out, and for its client to find no better node."""


class Deeds:
    """Performs random client actions until the faults stop."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.engine, self.counts = world.engine, world.counts
        self._apart_until_ms = 0.0

    def begin(self) -> None:
        """Schedule the first action of each kind."""
        for kind in self.world.plan.deeds:
            if kind == "change_members":
                self.world.changes.go_on()
            else:
                self._plan(kind, random.Random(f"deed {kind} {self.world.plan.seed}"))

    def _plan(self, kind: str, chance: random.Random) -> None:
        every_ms = self.world.plan.fault_every_ms
        self.engine.later(chance.expovariate(1 / every_ms), lambda: self._next(kind, chance))

    def _next(self, kind: str, chance: random.Random) -> None:
        if not self.world.is_healed:
            getattr(self, f"_{kind}")(chance)
            self._plan(kind, chance)

    def _actors(self) -> list[Actor]:
        return [a for a in self.world.actors.values() if not a.process.is_dead and a.core.exchange.is_ready]

    def _running(self) -> list[Actor]:
        return [actor for actor in self._actors() if not actor.process.is_stopped]

    def _call_ms(self, chance: random.Random) -> float:
        """Return a random time within that of a write."""
        return (self.world.plan.weather.latency_ms * 6 + self.world.plan.fsync_ms * 3) * chance.random()

    def _campaigns(self, phase: Phase) -> list[tuple[Actor, Campaign]]:
        return [(a, c) for a in self._actors() for c in a.campaigns.values() if c.phase is phase]

    def _move(self, actor: Actor) -> None:
        self.world.chronicle.broken(actor.process.host, actor.node)
        actor.move()

    # --- kinds ---------------------------------------------------------------------------------------------------

    def _release_for_another(self, chance: random.Random) -> None:
        """Release another client's lease by nonce. The legacy request format is used only if the holder has died."""
        name = chance.choice(self.world.plan.leases).name
        _, duration_ms, nonce = self.world.referee.last_term(name)
        owner = self.world.referee.live_nonces.get(nonce)
        others = [actor for actor in self._actors() if actor is not owner]
        if owner is None or not others or (duration_ms is None and not owner.process.is_dead):
            return
        actor = chance.choice(others)
        is_holder = owner.process.is_dead and chance.random() < 0.5
        where = "at its node" if actor.node == owner.node else "at another node"
        if is_holder:
            self.counts["a dead holder was released as by an earlier client"] += 1
        elif self.world.referee.is_believed(name, nonce):
            self.counts[f"a holder was released by somebody else, {where}"] += 1
        actor.ask(wire.ReleaseRequest(0, name, nonce, is_holder=is_holder))

    def _ask_elsewhere(self, chance: random.Random) -> None:
        """Disconnect a client during an acquire request, so that its node detects the disconnect only later."""
        asking = [(actor, campaign) for actor, campaign in self._campaigns(Phase.WANTED) if campaign.request]
        if not asking:
            return
        actor, _ = chance.choice(asking)
        pair, network = (actor.process.host, actor.node), self.world.network
        network.block(*pair)
        self.engine.later(chance.choice([1.0, 50.0, 1_000.0]), lambda: network.unblock(*pair))
        self.counts["a client lost its connection while it asked"] += 1
        self._move(actor)

    def _cancel(self, chance: random.Random) -> None:
        """Request a lease and cancel the request at a random stage of the election."""
        free = [(a, lease) for a in self._actors() for lease in self.world.plan.leases if lease.name not in a.campaigns]
        if not free:
            return
        actor, lease = chance.choice(free)
        actor.want(lease, True)
        latency_ms = self.world.plan.weather.latency_ms
        if chance.random() < 0.5:
            actor.process.later(self._call_ms(chance), lambda: actor.abandon(lease.name))
        else:
            self._cancel_what_is_granted(actor, lease.name, latency_ms / 4, LOOKS_MAX)

    def _cancel_what_is_granted(self, actor: Actor, name: str, every_ms: float, looks: int) -> None:
        """Cancel the request after the node has granted it but before the client receives the grant."""
        campaign, node = actor.campaigns.get(name), self.world.nodes.get(actor.node)
        if campaign is None or campaign.phase is not Phase.WANTED or node is None or not looks:
            return
        lease = node.sessions.leases.states.get(LEASE + name)
        if lease is not None and lease.tenure is not None and lease.tenure.nonce == campaign.holder.nonce:
            actor.abandon(name)
        else:
            again = lambda: self._cancel_what_is_granted(actor, name, every_ms, looks - 1)  # noqa: E731
            actor.process.later(every_ms, again)

    def _slow_disks(self, chance: random.Random) -> None:
        """Temporarily make some or all disks take more than half a second per commit."""
        platters = [p for p in self.world.platters.values() if p.fsync_ms < SLOW_MS[0]]
        usual_ms = self.world.plan.fsync_ms
        slow = [platter for platter in platters if chance.random() < 0.7]
        takes_ms = chance.choice(SLOW_MS)
        for platter in slow:
            platter.fsync_ms = takes_ms

        def end() -> None:
            for platter in slow:
                platter.fsync_ms = min(platter.fsync_ms, usual_ms)

        self.counts["most disks took longer than half a second"] += 2 * len(slow) > len(self.world.platters)
        self.engine.later(2_000 + 4_000 * chance.random(), end)

    def _move_while_asked(self, chance: random.Random) -> None:
        """Ask a holder to step down while it is switching nodes."""
        holding, others = self._campaigns(Phase.HELD), self._actors()
        if not holding:
            return
        actor, campaign = chance.choice(holding)
        asks = chance.choice(others)
        before_ms, after_ms = chance.choice([(0.0, 5.0), (5.0, 0.0), (0.0, 0.0)])
        message = wire.StepDownRequest(0, campaign.name, chance.choice(self.world.plan.client_names))
        asks.process.later(before_ms, lambda: asks.ask(message))
        actor.process.later(after_ms, lambda: self._move(actor))
        self.counts["a holder moved while it was asked to step down"] += 1

    def _redeclare(self, chance: random.Random) -> None:
        """Change or withdraw the declaration of a held lease, often while its holder switches nodes."""
        holding = self._campaigns(Phase.HELD)
        if not self.world.plan.is_declared or not holding:
            return
        actor, campaign = chance.choice(holding)
        self.world.declare(campaign.owner, self._another(campaign.owner, chance))
        if chance.random() < 0.6:
            actor.process.later(chance.choice([0.0, 5.0, 50.0, 500.0]), lambda: self._move(actor))

    def _redeclare_in_ballot(self, chance: random.Random) -> None:
        """End a term, and admit nobody while the next ballot runs. Its candidate does not hear that, and moves on."""
        world, holding = self.world, self._campaigns(Phase.HELD)
        if not world.plan.is_declared or not holding:
            return
        holder, campaign = chance.choice(holding)
        lease = campaign.owner
        asking = [actor for actor, other in self._campaigns(Phase.WANTED) if other.name == lease.name and other.request]
        if not asking:
            return
        actor = chance.choice(asking)
        refusal = chance.choice([replace(lease.spec(lease.duration_ms), mode="Paused"), None])
        world.declare(lease, refusal)
        holder.process.later(self._call_ms(chance), partial(world.hand_on, holder, lease))
        world.faults.cut([(actor.node, actor.process.host)], f"what its node says to {actor.name}", CUTS_MS[0])
        after_ms = self._call_ms(chance)
        for _ in range(chance.choice([1, 2, 3])):
            after_ms += self._call_ms(chance)
            actor.process.later(after_ms, partial(self._move, actor))
        self.engine.later(
            after_ms + self._call_ms(chance), partial(world.declare, lease, lease.spec(lease.duration_ms))
        )

    def _another(self, lease: Lease, chance: random.Random) -> wire.Spec | None:
        """Pick a random lease declaration.

        A declaration that blocks grants stays in effect until it is replaced or the faults stop.
        """
        names, duration_ms = self.world.plan.client_names, lease.duration_ms or 1_000
        usual = wire.Spec(lease.duration_ms, lease.lock_delay_ms)
        some = tuple(chance.sample(names, len(names) // 2))
        preference = chance.choice(PREFERENCES)
        return chance.choice(
            [
                None,
                usual,
                wire.Spec(lease.duration_ms, lease.lock_delay_ms, mode="Paused"),
                wire.Spec(lease.duration_ms, lease.lock_delay_ms, mode="ObserveOnly"),
                wire.Spec(lease.duration_ms, lease.lock_delay_ms, some),
                wire.Spec(max(100, duration_ms // 4), lease.lock_delay_ms),
                wire.Spec(duration_ms * 3, 300),
                wire.Spec(None if lease.duration_ms is not None else 1_000),
                wire.Spec(duration_ms, renew_deadline_ms=duration_ms * 2 // 3, retry_period_ms=duration_ms // 6),
                wire.Spec(lease.duration_ms, preference=preference, no_failback_ms=300 * (preference != "None")),
            ]
        )

    def _question(self, chance: random.Random) -> None:
        """Make many calls in the time until the next such action."""
        for _ in range(QUESTIONS):
            self.engine.later(self.world.plan.fault_every_ms * chance.random(), lambda: self._ask_one(chance))

    def _ask_one(self, chance: random.Random) -> None:
        """Read a lease, or try to end a term that is over or does not end in that way. No call ends a valid term."""
        if self.world.is_healed or not (actors := self._running()):
            return
        referee, name = self.world.referee, chance.choice(self.world.plan.leases).name
        term, duration_ms, nonce = referee.last_term(name)
        calls: list[Any] = [wire.GetRequest(0, name), wire.SpecsRequest(0, name, is_exact=True)]
        if term:
            calls += [wire.VerifyRequest(0, name, term)] * 6
            calls.append(wire.VerifyRequest(0, name, term + 1))
        if term > 1:
            calls += [kind(0, name, term=term - 1) for kind in ABOUT_A_TERM]
        if term and (duration_ms is not None or referee.is_orphaned(nonce)):
            calls.append(wire.RevokeRequest(0, name, term))
        if term and referee.is_orphaned(nonce):
            calls.append(wire.ReleaseRequest(0, name, nonce, is_holder=chance.random() < 0.5))
        chance.choice(actors).ask(chance.choice(calls))

    def _write_and_leave(self, chance: random.Random) -> None:
        """Declare, withdraw or ask a holder to step down, and lose the node or its majority during the call."""
        holding = self._campaigns(Phase.HELD)
        for actor in self._running():
            specs = [None, *(wire.Spec(chance.randrange(1_000, 9_000)) for _ in range(2))]
            message: Any = wire.DeclareRequest(0, RACED, chance.choice(specs))
            if holding and chance.random() < 0.2:
                _, campaign = chance.choice(holding)
                message = wire.StepDownRequest(0, campaign.name, term=campaign.term)
            actor.process.later(self._call_ms(chance) * 3, partial(self._ask_and_leave, actor, message, chance))

    def _ask_and_leave(self, actor: Actor, message: Any, chance: random.Random) -> None:
        actor.ask(message)
        if chance.random() < 0.3:
            cut = chance.choice([self._cut_from_node, self._cut_from_node, self._cut_majority])
            self.engine.later(self._call_ms(chance) * 2, partial(cut, actor, chance.choice(CUTS_MS)))

    def _give_up(self, chance: random.Random) -> None:
        """End a lease, and let the other clients fail to get it: they time out, or lose their node or its majority.

        Permanent locks come first, because only they still show at the end what was won for such a client.
        """
        leases = self.world.plan.leases
        lease = chance.choice([one for one in leases if one.duration_ms is None] or leases)
        way = chance.choice(["timeout", "timeout", "link", "link", "majority"])
        handover_ms = chance.choice([1.0, 50.0]) if way != "link" else 900 * chance.random()
        for actor in self._running():
            campaign = actor.campaigns.get(lease.name)
            if campaign is not None and campaign.phase is Phase.HELD:
                actor.process.later(handover_ms, partial(self.world.hand_on, actor, lease))
                continue
            actor.abandon(lease.name)
            if way == "majority":
                actor.process.later(handover_ms + self._call_ms(chance), partial(self._try, actor, lease, chance))
                continue
            actor.want(lease, True)
            timeout_ms = handover_ms + 2 * self._call_ms(chance)
            if way == "link" and chance.random() < 0.5:
                self.engine.later(self._call_ms(chance), partial(self._cut_from_node, actor, CUTS_MS[-1]))
                timeout_ms = 900 * chance.random()
            actor.process.later(timeout_ms, partial(self._time_out, actor, lease))

    def _try(self, actor: Actor, lease: Lease, chance: random.Random) -> None:
        """Try to acquire a lease while the members lose each other."""
        actor.want(lease, False)
        self.engine.later(self._call_ms(chance), lambda: self._cut_majority(actor, NO_MAJORITY_MS))

    def _time_out(self, actor: Actor, lease: Lease) -> None:
        if not self.world.is_healed and (campaign := actor.campaigns.get(lease.name)) is not None:
            self.counts["a waiter timed out"] += campaign.phase is Phase.WANTED
            actor.abandon(lease.name)
            self.world.wants_again(actor, campaign)

    def _cut_from_node(self, actor: Actor, span_ms: float) -> None:
        if not self.world.is_healed:
            pair = (actor.process.host, actor.node)
            self.world.faults.cut([pair, pair[::-1]], f"{actor.name} from its node", span_ms)

    def _cut_majority(self, actor: Actor, span_ms: float) -> None:
        if not self.world.is_healed and self.engine.now >= self._apart_until_ms:
            self._apart_until_ms = self.engine.now + span_ms
            pairs = list(permutations(self.world.plan.node_names, 2))
            self.world.faults.cut(pairs, f"all nodes apart, during a call of {actor.name}", span_ms)

    def _poll(self, chance: random.Random) -> None:
        """Send repeated non-waiting acquire requests to a holder's node."""
        holding = self._campaigns(Phase.HELD)
        if not holding:
            return
        actor, campaign = chance.choice(holding)
        self._start_polling(actor, campaign, 500 + 1_500 * chance.random(), chance.choice([2.0, 10.0]))

    def _poll_stale_node(self, chance: random.Random) -> None:
        """Keep a holder's node from hearing its peers for longer than the duration, and poll it meanwhile.

        The holder renews through another node, so the lease expires only at this one.
        """
        holding = [(actor, campaign) for actor, campaign in self._campaigns(Phase.HELD) if campaign.duration_ms]
        if not holding:
            return
        actor, campaign = chance.choice(holding)
        assert campaign.duration_ms is not None
        span_ms = (campaign.duration_ms + campaign.owner.lock_delay_ms) * chance.uniform(1.2, 2.5)
        pairs = [(other, actor.node) for other in self.world.plan.node_names if other != actor.node]
        self.world.faults.cut(pairs, f"what its peers say to {actor.node}", span_ms)
        self.counts["a node that missed the renewals was polled"] += 1
        # The first request comes late, because an unanswered one keeps the poller from sending another.
        self._start_polling(actor, campaign, span_ms * 1.2, 10.0, after_ms=span_ms * chance.uniform(0.85, 1.0))

    def _start_polling(
        self, actor: Actor, campaign: Campaign, span_ms: float, every_ms: float, *, after_ms: float = 0.0
    ) -> None:
        poller = Actor(self.world, f"{actor.process.host}/poll", [actor.node])
        until_ms = self.engine.now + span_ms

        def ask() -> None:
            if self.engine.now > until_ms or self.world.is_healed:
                poller.die("has polled for long enough")
                return
            poller.want(campaign.owner, False)
            self.counts["a holder's node was polled"] += self.world.referee.believes(actor, campaign)
            poller.process.later(every_ms, ask)

        poller.process.later(after_ms, ask)
