"""Measures the conditions during a chaos run to check the availability guarantee (docs/internals/protocol.md)."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import permutations

from faults.chaos import Carried
from faults.faults import LEASES, Field, Harm
from faults.keepers import Keeper, watched
from leaderlease.base.parsing.times import parse_duration
from support.checkers.history import Kind
from support.keeper import Plan
from support.losses import ROUND_TRIP_MS, WRITE_MS, Losses, lost_at_ms, weigh
from support.processes import Holder, Node, Process
from support.promise import Cut, Down, Holding, Members, Pause, Surroundings, Timing, Trouble
from support.witness import Readiness, Witness


class Watch:
    """Records pauses and outages of nodes and holders while the ``watching`` context is active.

    Candidates release their leases within seconds, so a ``Keeper`` process holds additional leases for the whole run.
    That process is never isolated by a partition.
    """

    def __init__(self, field: Field) -> None:
        self._field = field
        quorum = field.quorum
        sessions = [quorum.endpoints_from(*first) for first in permutations(range(len(field.nodes)), 2)]
        self.keeper = Keeper(quorum.own, quorum.folder, "keeper", Plan(sessions))
        self.witness = Witness(lambda: watched([*field.nodes, self.keeper], list(quorum.holders)))
        self.readiness = [Readiness(node.name, partial(_ready_process, node)) for node in field.nodes]

    def weigh(self, faults: Sequence[Carried]) -> Losses:
        """Check all terms granted so far against the availability guarantee."""
        nodes, holders = self._field.nodes, self._field.quorum.holders
        holdings = self.keeper.holdings(self.keeper.report())
        holdings += [one for holder in holders for one in _holdings(holder)]
        troubles: list[Trouble] = [
            *self.witness.troubles,
            *(down for one in self.readiness for down in one.downs()),
            *(Pause(one.name, *stop) for one in (*nodes, *holders) for stop in one.stops),
            *(trouble for fault in faults for trouble in self._troubles(fault)),
        ]
        members = [Members(tuple(node.name for node in nodes))]
        for fault in faults:
            if fault.kind.harm in (Harm.REPLACED, Harm.RESIZED):
                changed = nodes[fault.target], nodes[fault.target - (fault.kind.harm is Harm.RESIZED)]
                members.append(Members(tuple(node.name for node in nodes if node not in changed), *fault.times_ms))
        leases = self.keeper.leases + len(LEASES) + 1
        return weigh(holdings, Surroundings(members, troubles, ROUND_TRIP_MS, WRITE_MS, leases))

    def _troubles(self, fault: Carried) -> list[Trouble]:
        """Return the outages and partitions that ``fault`` causes, except for those that are measured directly."""
        machines = range(len(self._field.nodes))
        match fault.kind.harm:
            case Harm.LEAVES:
                return [Down(self._field.nodes[fault.target].name, *fault.times_ms)]
            case Harm.PAIR:
                near, far = self._on(fault.target[0]), self._on(fault.target[1])
            case Harm.MACHINES | Harm.CABLE:
                near = self._on(fault.target)
                far = [one for machine in machines if machine != fault.target for one in self._on(machine)]
                far += [self.keeper] if fault.kind.harm is Harm.CABLE else []
            case _:
                return []
        return [Cut(one.name, other.name, *fault.times_ms) for one in near for other in far]

    def _on(self, machine: int) -> list[Process]:
        place = self._field.network.places[machine]
        return [one for one in (*self._field.nodes, *self._field.quorum.holders) if one.place is place]


def _ready_process(node: Node) -> int:
    life = node.process
    is_ready = node.get_from_this_thread("/readyz")[0] == 200
    return life.pid if is_ready and life is not None and life is node.process else 0


def _holdings(holder: Holder) -> Iterator[Holding]:
    """Yield a ``Holding`` for each term in which the candidate held the lease and then released or lost it."""
    since_ms = valid_until_ms = 0.0
    for event in holder.history():
        if event.kind in (Kind.BELIEVE, Kind.RENEWED):
            since_ms, valid_until_ms = event.at_ms if event.kind is Kind.BELIEVE else since_ms, event.until_ms
        elif event.kind is Kind.UNBELIEVE and event.lease in LEASES:
            timing = Timing(parse_duration(LEASES[event.lease]) or 0)
            until_ms = lost_at_ms(timing, valid_until_ms, event.at_ms)
            yield Holding(holder.name, event.lease, timing, since_ms, until_ms, is_lost=bool(event.until_ms))


@contextmanager
def watching(field: Field) -> Iterator[Watch]:
    """Start a process that holds leases, and record pauses and outages while the context is active."""
    with ExitStack() as stack:
        watch = Watch(field)
        stack.callback(watch.keeper.kill)
        for one in (watch.witness, *watch.readiness):
            stack.enter_context(one)
        yield watch
