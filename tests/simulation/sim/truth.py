"""The true history of the leases and declarations of a run, as far as the answers to calls depend on it.

Terms only rise, and a validity that has ended stays ended. So two looks, at the start and at the end of a call, show
what was true in between.
"""

from typing import TYPE_CHECKING, NamedTuple

from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.paxos.lease import Value
from leaderlease.paxos.register import LEASE
from simulation.sim.verdicts import Grant, Span

if TYPE_CHECKING:
    from simulation.sim.world import World


class Moment(NamedTuple):
    """What is true of one lease at one time.

    Attributes:
        chosen: The latest chosen value.
        held: The grant that is certainly current.
        guarded: The grants for which a member's timer runs.
        generation: That of the chosen declaration.
    """

    name: str
    at_ms: float
    chosen: Value | None
    held: Grant | None
    guarded: frozenset[Grant]
    generation: int


def grant_of(value: Value) -> Grant:
    """Return the grant of a value that has a holder."""
    return Grant(value.term, value.nonce, value.is_permanent)


class Truth:
    """Looks at the chosen values, the members' timers and the holders' clocks."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._stored_ms: dict[str, dict[Grant, float]] = {}
        """For each register, when a member last stored each grant, which may have started its timer."""

    def stored(self, key: str, value: Value) -> None:
        """Record that a member has stored or copied a value, or found it on its disk."""
        if value.holder is not None:
            self._stored_ms.setdefault(key, {})[grant_of(value)] = self._world.engine.now

    def now(self, name: str) -> Moment:
        """Return what is true of a lease now."""
        referee = self._world.referee
        chosen, declaration = referee.chosen_value(LEASE + name), referee.chosen_value(SPEC + name)
        is_held = chosen is not None and (chosen.is_permanent or referee.is_believed(name, chosen.nonce))
        return Moment(
            name=name,
            at_ms=self._world.engine.now,
            chosen=chosen,
            held=grant_of(chosen) if chosen is not None and is_held else None,
            guarded=self._guarded(LEASE + name),
            generation=declaration.term if declaration is not None else 0,
        )

    def since(self, began: Moment) -> Span:
        """Return what was true of a lease from ``began`` until now."""
        referee, key, ended = self._world.referee, LEASE + began.name, self.now(began.name)
        started = (
            grant
            for grant, stored_ms in self._stored_ms.get(key, {}).items()
            if max(stored_ms, referee.renewed_ms(key, grant.nonce)) >= began.at_ms
        )
        guarded = began.guarded.union(ended.guarded, started)
        possible = frozenset(
            grant
            for grant in guarded
            if referee.is_chosen(began.name, grant.term, grant.nonce) and not _replaces(began.chosen, grant)
        )
        return Span(began.held if began.held == ended.held else None, possible, guarded)

    def _guarded(self, key: str) -> frozenset[Grant]:
        return frozenset(
            grant_of(register.value)
            for node in self._world.nodes.values()
            if (register := node.driver.acceptor.registers.get(key)) is not None
            and register.value is not None
            and register.is_live(node.ports.now_ms())
        )


def _replaces(chosen: Value | None, grant: Grant) -> bool:
    return chosen is not None and (chosen.term, chosen.holder is None) > (grant.term, False)
