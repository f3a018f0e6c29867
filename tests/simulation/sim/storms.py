"""Combined faults that holders are guaranteed to survive, with one method for each kind in ``plan.STORMS``.

The quiet period between faults is sometimes too short for the members to catch up. This causes no false failures,
because the checker determines when the availability guarantee applies.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

from simulation.sim.faults import Faults
from support.promise import CATCH_UP_RENEWALS, RECONNECT_MS

if TYPE_CHECKING:
    from simulation.sim.world import World

PAUSE_SHARE = 1.1 / 3
PAUSE_SHARES_WITH_FAILURES = (0.6 / 3, 0.5 / 3, 0.4 / 3)
"""The longest tolerated pauses with one, two and three failures, as fractions of the lease duration.

``PAUSE_SHARE`` is the limit when no node has failed.
"""
FAILURES = ("killed", "without power", "hung", "cut off", "cut from nodes", "cut from clients", "mute", "deaf")
STALL_MAX_MS = 20_000.0
READY_LOOK_MS = 20.0


class Storms(Faults):
    """Injects a random sequence of the combined faults in ``plan.STORMS``."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._duration_ms = float(min(lease.duration_ms or 3_000 for lease in world.plan.leases))
        self._span_max_ms = 2 * self._duration_ms

    def _plan(self) -> None:
        renewals = self._schedule.choice([0, 2, 2]) * CATCH_UP_RENEWALS
        calm_ms = RECONNECT_MS + self._duration_ms * (renewals / 3 + self._schedule.random())
        self.engine.later(self._span_max_ms + calm_ms, self._next)

    def _after(self, delay_ms: float, act: Callable[[], None]) -> None:
        self.engine.later(delay_ms, lambda: None if self.is_over else act())

    def _soon(self, act: Callable[[], None]) -> None:
        """Call ``act`` immediately, or while the holders are still recovering from the preceding fault."""
        self._after(self.chance.choice([0.0, 0.1, 0.5]) * self._duration_ms * self.chance.random(), act)

    def _members(self) -> list[str]:
        return [member.name for member in self.world.roster.latest.members]

    def _pause_share(self) -> float:
        return PAUSE_SHARES_WITH_FAILURES[max(0, (len(self._members()) - 3) // 2)]

    # --- parts ---------------------------------------------------------------------------------------------------

    def _fail_minority(self, spared: Sequence[str] = ()) -> None:
        """Fail a minority of the members, usually the largest possible and usually including a holder's node."""
        most = (len(self._members()) - 1) // 2
        names = [name for name in self._members() if name not in spared]
        self.chance.shuffle(names)
        if (actor := self._client()) is not None and self.chance.random() < 0.7:
            names.sort(key=lambda name: name != actor.node)
        for name in names[: self.chance.choice([most, most, min(1, most)])]:
            span_ms = self._span_max_ms * self.chance.choice([0.1, 0.75, 0.75]) * (0.5 + self.chance.random() / 2)
            self._soon(partial(self._fail, name, self.chance.choice(FAILURES), span_ms))

    def _fail(self, name: str, how: str, span_ms: float) -> None:
        world = self.world
        if (node := world.nodes.get(name)) is None:
            return
        world.counts[f"a storm left a node {how}"] += 1
        nodes, clients = self._others(name), world.plan.client_names
        if how in ("killed", "without power"):
            if how == "without power":
                world.network.hosts_down.add(name)
            world.pause_ms = span_ms
            node.die(how, is_silent=how == "without power")
            world.pause_ms = None
        elif how == "hung":
            self.pause(node.process, "is stopped", span_ms)
        else:
            others = {"cut from nodes": nodes, "cut from clients": clients}.get(how, nodes + clients)
            said = [(name, other) for other in others if how != "deaf"]
            heard = [(other, name) for other in others if how != "mute"]
            self.cut(said + heard, f"{name} is {how}", span_ms)

    def _pause_nodes(self, share: float) -> None:
        for node in self.world.nodes.values():
            self.pause(node.process, "is stopped", share * self._duration_ms)

    def _stall_disks(self) -> None:
        stall_ms = self.chance.choice([self._span_max_ms, self._span_max_ms, STALL_MAX_MS])
        # A write in progress cannot be shortened, so the stall must end before the run checks for progress.
        stall_ms = min(stall_ms, self.world.plan.active_ms - self.engine.now)
        share = self.chance.choice([0.5, 1.0, 1.0])
        for name, platter in self.world.platters.items():
            if self.chance.random() < share:
                self.engine.say(name, f"its disk stalls for {stall_ms:g} ms")
                platter.stalled_until = max(platter.stalled_until, self.engine.now + stall_ms)

    # --- kinds ---------------------------------------------------------------------------------------------------

    def _minority(self) -> None:
        self._fail_minority()

    def _minority_and_pause(self) -> None:
        self._fail_minority()
        self._soon(partial(self._pause_nodes, self._pause_share()))

    def _minority_and_stall(self) -> None:
        self._stall_disks()
        self._fail_minority()

    def _minority_and_stall_and_pause(self) -> None:
        self._stall_disks()
        self._minority_and_pause()

    def _all_nodes_pause(self) -> None:
        if self.chance.random() < 0.5:
            self._stall_disks()
        self._pause_nodes(PAUSE_SHARE)

    def _holder_pauses(self) -> None:
        is_alone = self.chance.random() < 0.5
        if not is_alone:
            self._fail_minority()
        if (actor := self._client()) is not None:
            span_ms = (PAUSE_SHARE if is_alone else self._pause_share()) * self._duration_ms
            self._soon(partial(self.pause, actor.process, "is stopped", span_ms))

    def _restart_then_minority(self) -> None:
        """Restart a minority of the members, then make other members fail.

        The failures occur while the restarted members are ready but still reject older ballots.
        """
        self._go_through(self._restart_then_fail(self._some_members()))

    def _restart_then_fail(self, names: list[str]) -> Iterator[float]:
        for name in names:
            self._fail(name, "killed", READY_LOOK_MS)
        while any(self.world.chronicle.is_down(name) and name in self._members() for name in names):
            yield READY_LOOK_MS
        self._fail_minority(spared=names)

    def _missed_grants_then_minority(self) -> None:
        """Stall some members' disks during handovers, then make other members fail.

        As a result, holders may switch to the members whose disks were stalled.
        """
        world, names = self.world, self._some_members()
        stall_ms = self._duration_ms * self.chance.choice([0.5, 2.0])
        for name in names:
            world.platters[name].stalled_until = self.engine.now + stall_ms
        for actor in world.actors.values():
            for lease in world.plan.leases:
                if self.chance.random() < 0.5:
                    actor.process.soon(partial(world.hand_on, actor, lease))
        self._after(self._duration_ms / 2, partial(self._fail_minority, spared=names))

    def _some_members(self) -> list[str]:
        """Return the names of a random minority of the members."""
        names = self._members()
        most = (len(names) - 1) // 2
        return self.chance.sample(names, self.chance.choice([most, min(1, most)]))

    def _rolling_restart(self) -> None:
        if not self.world.is_rolling and len(self._members()) >= 3:
            self.world.is_rolling = True
            gap_ms = self._duration_ms * self.chance.choice([0.0, 0.5, 1.0])
            self._go_through(self._restarts(gap_ms, is_clean=self.chance.random() < 0.7))

    def _restarts(self, gap_ms: float, *, is_clean: bool) -> Iterator[float]:
        """Perform a rolling restart, waiting for each member to become ready, as the operator does."""
        world = self.world
        held = world.referee.held()
        for name in self._members():
            if (node := world.nodes.get(name)) is not None and name in self._members():
                node.leave() if is_clean else node.die("killed")
                while world.chronicle.is_down(name) and name in self._members():
                    yield READY_LOOK_MS
                yield gap_ms
        self._rolled(held)

    def _go_through(self, steps: Iterator[float]) -> None:
        if (wait_ms := next(steps, None)) is not None:
            self._after(wait_ms, partial(self._go_through, steps))
