"""The administrator of a simulated quorum, with one method for each kind of change in ``plan.CHANGES``.

Each method is a generator that yields the number of milliseconds to wait.

- The administrator trusts the nodes. Once any node reports a change as done, removed disks may be erased.
- Except in a recovery, a disk is lost only if the other members that have opened the epoch form a majority.
- After the faults stop, the current change must finish and every member must open the latest epoch.
"""

import random
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from leaderlease.errors import LeaderLeaseError
from leaderlease.paxos.membership import Member
from leaderlease.wire.session.members import MembersRequest

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

Steps = Iterator[float]
SIZES = (1, 3, 5, 3, 1)
POLL_MS = 100.0


class Changes:
    """Performs membership changes one at a time until the faults stop.

    Attributes:
        running: The kind of change in progress, or an empty string between changes.
        answer: The latest status of that change, as reported by a node.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.roster, self.counts = world.roster, world.counts
        self.chance = random.Random(f"changes {world.plan.seed}")
        self.running = ""
        self.answer = ""
        self._asleep = ""
        self._steps = self._all()

    def go_on(self) -> None:
        """Run the next step of the membership changes and schedule the following step."""
        if (wait_ms := next(self._steps, None)) is not None:
            self.world.engine.later(wait_ms, self.go_on)

    def unfinished(self) -> str:
        """Describe any membership change or epoch change that is incomplete, or return an empty string."""
        if self.running:
            return f"the change '{self.running}' has not ended: {self.answer}"
        latest = self.roster.latest
        late = [member.name for member in latest.members if member.uuid not in self.roster.opened(latest)]
        return f"{', '.join(late)} did not open epoch {latest.epoch}" if late else ""

    def _all(self) -> Steps:
        while self.world.plan.changes:
            if self.world.ambushes:
                yield from self.world.ambushes.until_a_node_is_silent()
            else:
                yield self.chance.choice([1.0, 300.0, 2_000.0]) * self.chance.random()
            if self.world.is_healed:
                return
            self.running = self.chance.choice(self.world.plan.changes)
            self.world.engine.say("admin", f"begins: {self.running}")
            yield from getattr(self, f"_{self.running}")()
            self.running = ""

    # --- requests ------------------------------------------------------------------------------------------------

    def _members(self) -> list[Member]:
        """Return the members in random order, excluding any member that ``_sleep`` has taken offline."""
        members = [member for member in self.roster.latest.members if member.name != self._asleep]
        return self.chance.sample(members, len(members))

    def _learners(self, count: int) -> tuple[str, ...]:
        """Return up to ``count`` learners on machines without a member, reusing learners that are already waiting."""
        free = [name for name in self.world.plan.node_names if self.roster.latest.named(name) is None]
        former = {member.uuid for one in self.roster.configurations for member in one.members}
        uuids = []
        for name in self.chance.sample(free, min(count, len(free))):
            disk = self.world.disks.get(name)
            uuids.append(self.roster.start_blank(name) if disk is None or disk.member in former else disk.member)
        return tuple(uuids)

    def _request(self, add: int, remove: int) -> MembersRequest:
        return MembersRequest(0, self._learners(add), tuple(member.uuid for member in self._members()[:remove]))

    def _node(self) -> Node | None:
        nodes = [node for node in self.world.nodes.values() if node.is_running and node.is_serving]
        return self.chance.choice(nodes) if nodes else None

    def _is_done(self, request: MembersRequest) -> bool:
        """Send a change request to a random node, and return whether it reports the change as done."""
        if (node := self._node()) is None:
            return False
        try:
            step = node.engine_parts.changes.answer(request).step
        except LeaderLeaseError as error:
            self.counts[f"a change of members was refused: {error.code}"] += 1
            step = str(error)
        self.answer = f"{node.name} says {step or 'done'}"
        self.world.engine.say("admin", f"add {request.add}, remove {request.remove}: {self.answer}")
        return not step

    def _is_chosen(self, request: MembersRequest) -> bool:
        if request.compact:
            return self.roster.latest.epoch > request.compact and self.roster.latest.is_compaction
        members = self.roster.latest.quorum().members
        return members.issuperset(request.add) and members.isdisjoint(request.remove)

    def _ask_peers(self) -> None:
        """Give the configuration to each learner that knows no current member, as ``--peers`` does for a real node."""
        for node in list(self.world.nodes.values()):
            known = {member.name for member in node.engine_parts.membership.known.members} - {node.name}
            is_waiting = node.is_running and node.is_learner and self.roster.latest.member(node.member) is None
            if is_waiting and not any(map(self.roster.latest.named, known)):
                node.engine_parts.membership.move_to(self.roster.deciding())

    def _change(self, *rivals: MembersRequest) -> Steps:
        """Retry the competing requests until one is chosen, then poll until a node reports that change as complete."""
        before, wanted = self.roster.latest, list(rivals)
        while not any(self._is_done(request) for request in wanted):
            yield POLL_MS * (0.1 + 2 * self.chance.random())
            self._ask_peers()
            wanted = [request for request in wanted if self._is_chosen(request)][:1] or wanted
        if self.roster.deciding().epoch != before.epoch + 1:
            self.world.referee.violated(f"honesty: {self.answer}, but no majority has opened epoch {before.epoch + 1}")
        for member in before.members:
            if self.roster.latest.named(member.name) is None and self.chance.random() < 0.5:
                self.roster.take_disk(member.name)

    # --- kinds ---------------------------------------------------------------------------------------------------

    def _add(self) -> Steps:
        if (request := self._request(self.chance.choice([1, 2]), 0)).add:
            yield from self._change(request)
            self.counts["a learner became a member"] += 1

    def _remove(self) -> Steps:
        if (size := len(self._members())) > 1:
            yield from self._change(self._request(0, self.chance.randrange(1, size)))
            self.counts["a member was removed"] += 1

    def _move(self) -> Steps:
        """Replace some or all healthy members with nodes on other machines."""
        learners = self._learners(self.chance.randint(1, len(self._members())))
        if learners:
            removed = tuple(member.uuid for member in self._members()[: len(learners)])
            yield from self._change(MembersRequest(0, learners, removed))
            self.counts["a member moved to another machine"] += 1

    def _replace(self) -> Steps:
        """Erase a member's disk and replace the member with a learner of the same name, on request or automatically."""
        latest, lost = self.roster.latest, self._members()[0]
        if not latest.quorum().is_met(self.roster.opened(latest) - {lost.uuid}):
            yield from self._add()
            return
        self.counts["a member lost its disk"] += 1
        request = MembersRequest(0, (self.roster.start_blank(lost.name),), (lost.uuid,))
        if not self.world.plan.replace_after_ms:
            yield from self._change(request)
            return
        self.answer = f"nobody has replaced {lost.name}"
        while self.roster.deciding() == latest:
            self._ask_peers()
            yield POLL_MS
        self.counts["a lost member was replaced automatically"] += 1

    def _compact(self) -> Steps:
        """Leave some leases idle for a random time, then run a compaction, which removes the vacant ones."""
        if not self.world.ambushes:
            yield from self._leave_idle()
        yield from self._change(MembersRequest(0, compact=self.roster.latest.epoch))
        self.counts["a quorum was compacted"] += 1

    def _leave_idle(self) -> Steps:
        world = self.world
        idle = [lease.name for lease in world.plan.leases if self.chance.random() < 0.7]
        world.idle.update(idle)
        for actor in world.actors.values():
            for name in idle if not actor.process.is_dead and not actor.process.is_stopped else ():
                actor.abandon(name)
                if self.chance.random() < 0.7:
                    actor.release(name, "")
            if self.chance.random() < 0.3 and not actor.process.is_dead and not world.is_healed:
                actor.die("killed before a compaction")
                world.client_died(actor)
        yield world.some_duration_ms() * 1.5 * self.chance.random()
        # Clients request the idle leases again before, during or after the drop.
        world.engine.later(2_000 * self.chance.random(), world.end_idling)

    def _resize(self) -> Steps:
        for size in SIZES:
            if self.world.is_healed:
                return
            yield from self._resize_to(size)
            yield 300 * self.chance.random()
        self.counts["a quorum went from 1 to 3 to 5 to 3 to 1"] += 1

    def _sway(self) -> Steps:
        """Add or remove one member, and keep three to five."""
        yield from self._resize_to(self.chance.choice([3, 3, 5]) if len(self._members()) == 4 else 4)

    def _resize_to(self, size: int) -> Steps:
        if more := size - len(self._members()):
            yield from self._change(self._request(max(0, more), max(0, -more)))

    def _race(self) -> Steps:
        """Request two conflicting membership changes concurrently. The learner in the losing change keeps waiting."""
        if len(members := self._members()) < 2:
            yield from self._add()
            return
        one, other = (MembersRequest(0, self._learners(1), (member.uuid,)) for member in members[:2])
        if "compact" in self.world.plan.changes and self.chance.random() < 0.5:
            other = MembersRequest(0, compact=self.roster.latest.epoch)
        yield from self._change(one, other)
        self.counts["one of two changes at once won"] += 1

    def _sleep(self) -> Steps:
        """Keep a member down or partitioned for several epochs, after which it may know none of the other members."""
        world = self.world
        yield from self._resize_to(3)
        while len(self.roster.opened(self.roster.latest)) < 3:
            self.answer = "a member has not opened the epoch"
            yield POLL_MS
        name = self._asleep = self._members()[0].name
        pairs: Sequence[tuple[str, str]] = ()
        if self.chance.random() < 0.5:
            world.refuses_to_start.add(name)
            world.nodes[name].die("is switched off")
        else:
            pairs = [pair for other in world.plan.node_names for pair in ((name, other), (other, name))]
        for pair in pairs:
            world.network.block(*pair)
        epoch = self.roster.latest.epoch
        for _ in range(self.chance.choice([2, 3])):
            if not world.is_healed:
                is_compacted = "compact" in world.plan.changes and self.chance.random() < 0.5
                yield from self._compact() if is_compacted else self._move()
        self.counts["a member slept for several epochs"] += self.roster.latest.epoch > epoch + 1
        self._asleep = ""
        for pair in pairs:
            world.network.unblock(*pair)
        world.refuses_to_start.discard(name)
        world.start_node(name)

    def _recover(self) -> Steps:
        """Destroy a majority of the disks while clients hold leases, then recover as ``node/lifecycle/`` requires."""
        world, members = self.world, self._members()
        self.counts["a majority of disks was lost under a holder"] += bool(world.referee.held())
        for member in members[: (len(members) + 1) // 2]:
            self.roster.take_disk(member.name)
        yield self.chance.choice([0.0, 500.0])
        for name in world.plan.node_names:
            self.roster.take_disk(name)
        yield world.epochs.longest_grant_ms
        # --locks-ended requires stopping every client that holds a permanent lock or could still receive its grant.
        for actor in dict.fromkeys(world.referee.live_nonces.values()):
            if not actor.process.is_dead and world.endless & actor.campaigns.keys():
                actor.die("is stopped before the new era")
                world.client_died(actor)
        world.referee.begin_era()
        self.roster.found([member.name for member in members], self.roster.latest.era + 1)
        for member in members:
            world.start_node(member.name)
        world.declare_all()
        yield 2_000.0
