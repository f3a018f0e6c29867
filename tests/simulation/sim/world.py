"""Simulates a whole quorum and its clients from a plan: startup, client workload and final checks.

A run has two phases, as in VOPR and Paxos Made Live. The first checks safety under all faults of the plan. Then the
faults stop, and every requested lease must be held again within ``PROGRESS_MS`` plus its own duration, and
every member must get the values that it has missed. The distance between nodes is no fault, and never ends.
"""

import logging
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.client.core.requests import Request
from leaderlease.errors import CorruptRecord
from leaderlease.node.engine.lease.step import RECHECK_MS
from leaderlease.node.storage.base import Boot
from leaderlease.paxos.lease import validity_ms
from leaderlease.paxos.membership import Member
from leaderlease.wire import session as wire
from simulation.sim.actor import Actor
from simulation.sim.ambushes import Ambushes
from simulation.sim.answers import Answers
from simulation.sim.changes import Changes
from simulation.sim.chronicle import Chronicle, WatchedPlatter
from simulation.sim.convergence import Writes, check_convergence
from simulation.sim.deeds import Deeds
from simulation.sim.disk import Rows
from simulation.sim.durability import durable_terms
from simulation.sim.elections import check_elections
from simulation.sim.engine import Clock, Engine
from simulation.sim.epochs import EpochChecker
from simulation.sim.faults import Faults
from simulation.sim.interruptions import Interruptions
from simulation.sim.invariant import InvariantChecker
from simulation.sim.linearizability import is_linearizable
from simulation.sim.member import Node
from simulation.sim.network import Network
from simulation.sim.plan import Lease, Plan
from simulation.sim.referee import Referee
from simulation.sim.roster import Roster
from simulation.sim.settling import check_settling, check_stranded
from simulation.sim.storms import Storms
from simulation.sim.timers import TimerChecker
from simulation.sim.trace import show_write
from simulation.sim.vacancies import Vacancies
from support.checkers.belief import check_belief
from support.checkers.history import Kind, Violation
from support.checkers.progress import check_progress
from support.checkers.reports import check_agreement, check_honesty
from support.checkers.terms import check_durability, check_fence, check_tokens

PROGRESS_MS = 15_000.0
"""The time allowed for a lease to be held again after the faults, in addition to its duration and lock delay."""
CHANGE_MS = 30_000.0
"""The time allowed for a membership change to complete after the faults."""
CHECKED_EVERY_MS = 1_000.0
LOOK_MS = 500.0
RESTART_MS = 500.0
"""The delay before a node that failed to start tries again."""
HEALED_LATENCY_SHARE = 30
"""The minimum ratio of the shortest validity to the typical latency after the faults. A slow network is a fault."""
OPERATIONS_MAX = 10_000
"""The maximum number of operations per lease that are checked for linearizability."""


@dataclass
class Result:
    """The outcome of one run."""

    seed: int
    digest: str
    counts: Counter[str]
    simulated_ms: float
    events: int
    violation: str = ""
    faults: tuple[int, ...] = ()
    """The numbers of the faults that were injected."""


class World:
    """One simulation run.

    Args:
        plan: The parameters of the run.
        trace: Receives the trace lines. None disables tracing.
    """

    def __init__(self, plan: Plan, trace: Callable[[str], None] | None = None) -> None:
        self.plan = plan
        self.counts: Counter[str] = Counter()
        self.engine = Engine(f"run {plan.seed}", trace)
        chance = self.engine.random
        self.clocks = {host: Clock(*plan.rates[host], -1e6 * chance.random()) for host in plan.hosts}
        self.wall_rates = {name: chance.choice([1.0, 2.0, -1.0]) for name in plan.node_names}
        self.chronicle = chronicle = Chronicle(self)
        self.platters = {name: WatchedPlatter(chronicle, name, plan.fsync_ms) for name in plan.node_names}
        self.network = network = Network(self.engine, plan.weather, self.counts)
        network.far_hosts = set(plan.node_names)
        network.on_delay, network.on_blocked, network.on_broken = chronicle.delayed, chronicle.blocked, chronicle.broken
        self.referee = Referee(self)
        self.invariant = InvariantChecker(self)
        self.engine.after_step = self.invariant.after_step
        self.answers = Answers(self)
        self.timers = TimerChecker(self)
        self.faults = Storms(self) if plan.has_storms else Faults(self)
        self.is_rolling = False
        self.is_healed = False
        self.pause_ms: float | None = None
        """The downtime of nodes that crash from now on. None means a random downtime."""
        self.refuses_to_start: set[str] = set()
        self.lost_disks: set[str] = set()
        self.flaps: dict[str, list[int]] = {}
        """For each node, the number of events after which each of its next incarnations is killed."""
        self.backups: dict[str, list[Rows]] = {}
        self.disks: dict[str, Rows] = {}
        self.roster = Roster(self)
        self.roster.found(plan.node_names[: plan.nodes - plan.spare])
        self.changes, self.interruptions, self.epochs = Changes(self), Interruptions(self), EpochChecker(self)
        self.vacancies = Vacancies(self) if plan.shelving else None
        self.ambushes = Ambushes(self) if plan.has_ambushes else None
        self.images: dict[str, Rows] = {}
        """The contents of disks before a rollback. The protocol is not responsible for data lost that way."""
        self.nodes: dict[str, Node] = {}
        self.actors: dict[str, Actor] = {}
        self.leases = {lease.name: lease for lease in plan.leases}
        self._lives = Counter[str]()
        self._declaring: dict[str, Request] = {}
        self.endless = {lease.name for lease in plan.leases if lease.duration_ms is None}
        """Leases that were declared as permanent locks at any time."""
        self.idle: set[str] = set()
        """Leases that no client currently requests."""
        self.closed: set[str] = set()
        """Leases whose current declaration excludes some or all candidates."""
        if trace is not None:
            self.network.on_write = partial(show_write, self.engine, self.plan.node_names)

    # --- the run -------------------------------------------------------------------------------------------------

    def run(self) -> Result:
        """Run both phases and every check."""
        violation = ""
        logger = logging.getLogger("leaderlease")
        level = logger.level
        logger.setLevel(logging.CRITICAL + 1)
        try:
            with self.vacancies.limits() if self.vacancies else nullcontext():
                self._run()
        except Violation as error:
            violation = str(error)
        except Exception as error:  # report an exception like any other violation
            violation = f"exception: {type(error).__name__}: {error}"
            if self.engine.trace is not None:
                raise
        finally:
            logger.setLevel(level)
        engine = self.engine
        happened = tuple(self.faults.happened)
        return Result(self.plan.seed, engine.digest(), self.counts, engine.now, engine.events, violation, happened)

    def _run(self) -> None:
        plan, engine = self.plan, self.engine
        if self.vacancies:
            self.vacancies.fill()
        for name in plan.node_names:
            self.chronicle.went(name)
            self.start_node(name)
        self.operator = self._operator()
        self.declare_all()
        engine.run(500.0 + 20 * (plan.weather.latency_ms + plan.weather.far_ms))
        for name in plan.client_names:
            self.start_client(name)
        self._plan_reads()
        self.faults.begin()
        Deeds(self).begin()
        if self.vacancies:
            self.vacancies.begin()
            Writes(self).go_on()
        engine.run(plan.active_ms)
        self._end_changes(self.heal() + CHANGE_MS)
        healed_ms = engine.now
        wait_ms = max(self._patience_ms(lease) for lease in plan.leases) + PROGRESS_MS
        self._run_until_held(healed_ms, healed_ms + wait_ms)
        check_stranded(self)
        check_convergence(self)
        self._check(healed_ms)
        check_settling(self)
        if plan.weather.far_ms:
            check_elections(self)

    def _end_changes(self, until_ms: float) -> None:
        """Wait for the last membership change to complete, so that progress is checked with the final members."""
        while self.plan.changes and (left := self.changes.unfinished()):
            if self.engine.now >= until_ms:
                self.referee.violated(f"progress: {CHANGE_MS:g} ms after the faults {left}")
            self.engine.run(self.engine.now + LOOK_MS)

    def _run_until_held(self, healed_ms: float, until_ms: float) -> None:
        """Run the simulation until every lease is held or until ``until_ms``, whichever comes first."""
        while self.engine.now < until_ms:
            self.engine.run(min(until_ms, self.engine.now + CHECKED_EVERY_MS))
            believing = self.referee._believing
            if all(
                any(self.referee.believes(actor, campaign) for actor, campaign in believing.get(name, {}).values())
                for name in self.leases
            ):
                return

    def _check(self, healed_ms: float) -> None:
        history = self.referee.history
        kinds = {event.kind for event in history}
        if Kind.BELIEVE in kinds:  # otherwise check_progress fails, and names the lease
            check_belief(history)
            check_tokens(history)
            # The referee has already checked, at proposal time, which values may take effect late.
            check_honesty(history, may_be_late=True)
        # The seed decides whether any client writes or reads.
        if Kind.WRITE in kinds:
            check_fence(history)
        if Kind.CHOSEN in kinds:
            check_agreement(history)
        wanted = {lease.name: self._patience_ms(lease) for lease in self.plan.leases}
        check_progress(history, healed_ms, wanted, PROGRESS_MS)
        check_durability(history, durable_terms(self))
        if self.plan.has_storms:
            self.chronicle.count_covered()
        self.invariant.finish()
        self.referee.check_boots()
        self.referee.check_disks()
        for name, operations in self.referee.operations.items():
            self.counts["operations"] += len(operations)
            if not is_linearizable(operations[:OPERATIONS_MAX]):
                self.referee.violated(f"linearizability: no order explains the answers about {name}")

    def _patience_ms(self, lease: Lease) -> float:
        """Return how much time, in addition to ``PROGRESS_MS``, the lease is given to find a new holder.

        For a permanent lock, this includes the time needed to detect that the lock was lost.
        """
        own_ms = max(lease.duration_ms or 0, IDLE_PERIOD_MS + RECHECK_MS if lease.name in self.endless else 0)
        return float(own_ms + lease.lock_delay_ms)

    def heal(self) -> float:
        """Stop all faults and return the current time."""
        self.engine.say("net", "ALL FAULTS END")
        self.is_healed = True
        self.flaps.clear()
        if self.vacancies:
            self.end_idling()
        self.faults.heal()
        if self.ambushes:
            self.ambushes.heal()
        weather = self.network.weather
        weather.loss = weather.doubled = weather.spike = 0.0
        durations_ms = [lease.duration_ms for lease in self.plan.leases if lease.duration_ms is not None]
        shortest_ms = validity_ms(min(durations_ms, default=1_000), self.plan.rho_ppm)
        weather.latency_ms = min(weather.latency_ms, shortest_ms / HEALED_LATENCY_SHARE)
        self.network.hosts_down.clear()
        for platter in self.platters.values():
            platter.fsync_ms = self.plan.fsync_ms if weather.far_ms else min(platter.fsync_ms, 2.0)
            platter.stalled_until = 0.0
            platter.is_full = platter.fails_next_start = False
        for name in sorted(self.lost_disks):
            # A member with a bad disk stays out of service until an administrator replaces it.
            self.refuses_to_start.add(name)
            self.nodes[name].die("is taken out of service")
        for node in list(self.nodes.values()):
            node.process.on_countdown = None
            node.storage.heal()
            if node.process.is_dead:
                self.start_node(node.name)
        for name in self.plan.client_names:
            if self.actors[name].process.is_dead:
                self.start_client(name)
        for lease in self.plan.leases:
            if self.plan.is_declared:
                self.declare(lease, lease.spec(lease.duration_ms))
            for actor in self.actors.values():
                actor.want(lease, True)
        for actor in self.actors.values():
            actor.may_go_to(self.plan.node_names)
            self.chronicle.knows_only(actor.name, self.plan.node_names)
        self._look_for_dead_locks()
        return self.engine.now

    def _look_for_dead_locks(self) -> None:
        """Make the operator poll all permanent locks after the faults, and revoke any whose holder has died."""
        for lease in self.plan.leases:
            if lease.name in self.endless and lease.name not in self.operator.is_asking:
                self.operator.ask(wire.GetRequest(0, lease.name))
        self.engine.later(LOOK_MS, self._look_for_dead_locks)

    # --- nodes ---------------------------------------------------------------------------------------------------

    def start_node(self, name: str) -> None:
        """Start a new incarnation of a node from its disk."""
        if name in self.refuses_to_start or (name in self.nodes and not self.nodes[name].process.is_dead):
            return
        self.network.hosts_down.discard(name)
        disk = self.disks.get(name)
        if disk is None or not self._opens(name, disk):
            return
        configuration = disk.configuration or self.roster.ask_peers(name)
        if configuration is None:
            self.engine.later(RESTART_MS, lambda: self.start_node(name))
            return
        if disk.ceiling and self._lives[name]:
            self.counts["a restart below a ceiling"] += 1
        self._lives[name] += 1
        member = Member(disk.member, name, f"{name}/peer")
        backups = self.backups.setdefault(name, [])
        backups.append(disk.copy())
        node = self.nodes[name] = Node(self, configuration, member, disk)
        self.engine.say(name, f"starts: incarnation {disk.boot.incarnation}, {len(disk.records)} records")
        if self.vacancies:
            self.vacancies.started(node)
        node.start()
        self.chronicle.started(node)
        if self.flaps.get(name):
            self.counts["a life that was cut short"] += 1
            node.process.left = self.flaps[name].pop()
            node.process.on_countdown = lambda: node.die("killed again")

    def _opens(self, name: str, disk: Rows) -> bool:
        """Read the disk and attempt the first write of this incarnation. Return whether the node can start."""
        believed, platter = disk.records, self.platters[name]
        try:
            disk.open()
        except CorruptRecord as error:
            if not disk.damage:
                self.referee.violated(f"durability: {name} reports an intact disk as damaged: {error} (R9)")
            self.engine.say(name, f"does not start, for good: {error}")
            self.counts[f"{disk.damage} on a disk, found at the start"] += 1
            self.refuses_to_start.add(name)
            return False
        if disk.damage:
            self.referee.violated(f"durability: {name} starts on a disk with {disk.damage} (R9)")
        if disk.records != believed:
            self.referee.violated(f"durability: {name} reads data that differs from what was written (R9)")
        if not (platter.is_full or platter.fails_next_start):
            return True
        self.counts["a full disk kept a node out" if platter.is_full else "fsync failed at a start"] += 1
        if not platter.is_full:
            disk.begin("")
        platter.fails_next_start = False
        self.engine.say(name, "does not start: its first write fails")
        self.engine.later(RESTART_MS, lambda: self.start_node(name))
        return False

    def node_died(self, node: Node) -> None:
        """Schedule the restart of a node."""
        self.chronicle.went(node.name)
        dead = sum(other.process.is_dead for other in self.nodes.values())
        if dead > self.plan.nodes // 2:
            self.counts["a majority was down"] += 1
        if node.name in self.images and not self.would_be_recognised(node.name, node.disk):
            return
        pause_ms = self.pause_ms or self.engine.random.choice([5.0, 100.0, 500.0, 2_000.0])
        if self.flaps.get(node.name):
            pause_ms = 5.0
        self.engine.later(pause_ms, lambda: self.start_node(node.name))

    def honest_disks(self) -> list[Rows]:
        """Return all disks, with each rolled-back disk replaced by its state just before the rollback."""
        return [self.images.get(name, disk) for name, disk in self.disks.items()]

    def would_be_recognised(self, name: str, disk: Rows) -> bool:
        """Return whether every other member with an intact disk would detect that ``disk`` was rolled back.

        A member that never saw the lost incarnation mistakes a rollback for a normal restart. The protocol does not
        guarantee detection in that case.
        """
        known = (theirs.peers.get(disk.member, Boot(0, "")) for other, theirs in self._honest(name))
        return all(life.conflicts_with(disk.boot.next("")) for life in known)

    def _honest(self, name: str) -> list[tuple[str, Rows]]:
        # A member in ``lost_disks`` still votes while its damage waits for a write, which may never come.
        intact = ((other, disk) for other, disk in self.disks.items() if other not in self.images and not disk.damage)
        return [(other, disk) for other, disk in intact if other != name]

    def roll_back(self, name: str, backup: Rows) -> None:
        """Replace a disk with a backup. The node is started once, and its peers must reject it."""
        self.images[name] = self.disks[name]
        self.disks[name] = backup.copy()

    # --- clients -------------------------------------------------------------------------------------------------

    def some_duration_ms(self) -> float:
        """Return the duration of a random lease, or 1 000 ms for a permanent lock."""
        return float(self.engine.random.choice(self.plan.leases).duration_ms or 1_000)

    def _operator(self) -> Actor:
        return Actor(self, "op", self.plan.node_names, is_admin=True)

    def declare_all(self) -> None:
        """Declare every lease in the plan, if the plan uses declarations."""
        for lease in self.plan.leases if self.plan.is_declared else ():
            self.declare(lease, lease.spec(lease.duration_ms))

    def declare(self, lease: Lease, spec: wire.Spec | None) -> None:
        """Declare a lease or withdraw its declaration. Retry on failure until a newer declaration replaces this one."""
        core = self.operator.core
        if (before := self._declaring.get(lease.name)) is not None:
            core.exchange.drop(before)
        request = self._declaring[lease.name] = core.exchange.ask(
            wire.DeclareRequest(0, lease.name, spec), self.operator.clock()
        )
        self.answers.asked(self.operator, request)
        if spec is not None and spec.duration_ms is None:
            self.endless.add(lease.name)

        def again() -> None:
            if self._declaring[lease.name] is request:
                self.declare(lease, spec)

        def answered(message: Any, error: Any) -> None:
            self.counts["declared" if error is None else "a declaration failed"] += 1
            if error is not None:
                self.operator.process.later(200.0, again)
                return
            is_open = spec is not None and spec.mode == "Active" and not spec.identities
            (self.closed.discard if is_open else self.closed.add)(lease.name)
            if spec is not None and self.referee.is_held_with_another(lease.name, spec.duration_ms):
                self.counts["another duration was declared while somebody held"] += 1

        request.owner = answered
        self.operator.pump()

    def start_client(self, name: str) -> None:
        """Start a client that requests every lease, each after a random delay."""
        chance = self.engine.random
        nodes = list(self.plan.node_names)
        chance.shuffle(nodes)
        if chance.random() < 0.15 and not self.is_healed and not self.plan.has_storms:
            nodes = nodes[:1]
        self.chronicle.knows_only(name, nodes)
        self._lives[name] += 1
        actor = self.actors[name] = Actor(self, f"{name}", nodes)
        for lease in self.plan.leases:
            self._want_in(actor, lease, chance.random() * 200)
        if chance.random() < 0.5:
            actor.watch(chance.choice(self.plan.leases).name)

    def client_died(self, actor: Actor) -> None:
        """Schedule the restart of a client, with new nonces."""
        self.engine.later(100 + 2_000 * self.engine.random.random(), lambda: self._again(actor))

    def _again(self, actor: Actor) -> None:
        if self.actors.get(actor.name) is actor:
            self.start_client(actor.name)

    def _want_in(self, actor: Actor, lease: Lease, delay_ms: float) -> None:
        if self.actors.get(actor.name) is not actor or not self._is_regular(actor, lease):
            return
        is_waiting = self.is_healed or self.engine.random.random() < self.plan.patience
        actor.process.later(delay_ms, lambda: actor.want(lease, is_waiting or self.is_healed))

    def _is_regular(self, actor: Actor, lease: Lease) -> bool:
        plan = self.plan
        if self.is_healed or not plan.is_uncontended:
            return True
        return actor.name == plan.client_names[plan.leases.index(lease) % plan.clients]

    def end_idling(self) -> None:
        """Let clients ask for the idle leases again."""
        idle, self.idle = self.idle, set()
        for name in sorted(idle):
            for actor in self.actors.values():
                self._want_in(actor, self.leases[name], self.engine.random.random() * 200)

    def wants_again(self, actor: Actor, campaign: Campaign) -> None:
        """Make the client request the lease again after a random delay."""
        self._want_in(actor, campaign.owner, 1 + self.engine.random.expovariate(1 / (1 + self.plan.hold_ms / 2)))

    def plans_for(self, actor: Actor, campaign: Campaign) -> None:
        """Schedule the client's work under a newly acquired lease, and sometimes the release of the lease."""
        chance, lease = self.engine.random, campaign.owner
        actor.process.later(0.0, lambda: self._work(actor, campaign))
        if self.is_healed:
            return
        hold_ms = chance.expovariate(1 / self.plan.hold_ms)
        if chance.random() < 0.8:
            actor.process.later(hold_ms, lambda: self._release(actor, campaign, lease))

    def _release(self, actor: Actor, campaign: Campaign, lease: Lease) -> None:
        if actor.campaigns.get(lease.name) is campaign and not self.is_healed:
            self.hand_on(actor, lease)

    def hand_on(self, actor: Actor, lease: Lease) -> None:
        """Release a lease if this client holds it, and request it again after a random delay."""
        chance = self.engine.random
        successor = chance.choice(self.plan.client_names) if chance.random() < self.plan.handovers else ""
        actor.release(lease.name, successor)
        self._want_in(actor, lease, chance.expovariate(1 / (1 + self.plan.hold_ms / 2)))

    def _work(self, actor: Actor, campaign: Campaign) -> None:
        """Write with the fencing token while the client considers its lease valid. Each write has a random delay."""
        if not self.referee.believes(actor, campaign):
            return
        name, nonce, term = campaign.name, campaign.holder.nonce, campaign.term
        chance = self.engine.random
        delay_ms = self.plan.weather.latency_ms * (1 + chance.random() * chance.choice([1, 1, 50]))
        self.engine.later(delay_ms, lambda: self.referee.write(name, nonce, term))
        actor.process.later(50 + chance.random() * self.plan.hold_ms, lambda: self._work(actor, campaign))

    # --- questions -----------------------------------------------------------------------------------------------

    def _plan_reads(self) -> None:
        self.engine.later(self.engine.random.expovariate(1 / self.plan.reads_every_ms), self._ask_something)

    def _ask_something(self) -> None:
        chance = self.engine.random
        lease = chance.choice(self.plan.leases)
        living = [actor for actor in self.actors.values() if not actor.process.is_dead and not actor.process.is_stopped]
        kind = chance.choice(["get", "get", "verify", "step down", "declare", "revoke", "abandon", "list"])
        if kind == "declare":
            self._declare(lease)
        elif kind == "revoke":
            self.operator.ask(wire.GetRequest(0, lease.name))
        elif living:
            actor = chance.choice(living)
            if kind == "get":
                actor.ask(wire.GetRequest(0, lease.name))
            elif kind == "verify":
                term = max(1, self.referee._terms.get(lease.name, (1, 0, ""))[0] - chance.choice([0, 0, 1]))
                actor.ask(wire.VerifyRequest(0, lease.name, term))
            elif kind == "list":
                actor.ask(wire.ListRequest(0))
            elif kind == "abandon" and not self.is_healed:
                actor.abandon(lease.name)
                self._want_in(actor, lease, chance.random() * 500)
            elif kind == "step down" and chance.random() < 0.2 and not self.is_healed:
                actor.ask(wire.StepDownRequest(0, lease.name))
        self._plan_reads()

    def _declare(self, lease: Lease) -> None:
        """Redeclare a lease under load, with either its original duration or twice that duration."""
        if not self.plan.is_declared or self.is_healed:
            return
        duration_ms = lease.duration_ms
        if duration_ms is not None and self.engine.random.random() < 0.5:
            duration_ms *= 2
        self.declare(lease, lease.spec(duration_ms))

    def was_read(self, actor: Actor, info: wire.LeaseInfo) -> None:
        """Make the operator revoke a permanent lock whose client has died."""
        if actor is not self.operator or info.duration_ms is not None or info.holder is None:
            return
        if self.referee.is_orphaned(info.holder.nonce):
            actor.ask(wire.RevokeRequest(0, info.name, info.term))
