"""A directed run of the simulator: three nodes and one lease, and only the faults and calls of a script."""

from collections.abc import Callable
from typing import Final

from leaderlease.client.core.campaign import Campaign
from leaderlease.paxos.lease import RHO_PPM_DEFAULT
from leaderlease.paxos.register import LEASE
from simulation.sim.actor import Actor
from simulation.sim.network import Weather
from simulation.sim.plan import Lease, Plan
from simulation.sim.world import World

NAME: Final = "sim/l0"
KEY: Final = LEASE + NAME
DURATION_MS: Final = 1_000
HOSTS: Final = ("n0", "n1", "n2", "c0", "c1", "c2", "op")
SETTLE_MS: Final = 200.0
"""Enough for a call, a grant or the start of a node."""


class Scene(World):
    """Runs ``script`` under the checkers that judge each step. A cut link loses its messages between nodes."""

    def __init__(
        self, script: Callable[[Scene], None], trace: Callable[[str], None] | None = None, *, seed: int = 0
    ) -> None:
        plan = Plan(
            seed=seed,
            nodes=3,
            clients=3,
            leases=[Lease(NAME, DURATION_MS)],
            weather=Weather(is_datagram=True),
            rho_ppm=RHO_PPM_DEFAULT,
            rates=dict.fromkeys(HOSTS, (1.0, 1.0, 1.0)),
            fsync_ms=1.0,
            faults=(),
            fault_every_ms=0.0,
            active_ms=0.0,
            is_declared=False,
            auto_declare=True,
            hold_ms=DURATION_MS,
            patience=1.0,
            handovers=0.0,
            reads_every_ms=0.0,
            hosts=list(HOSTS),
            changes=("compact",),
        )
        super().__init__(plan, trace)
        self._script = script

    def _run(self) -> None:
        for name in self.plan.node_names:
            self.chronicle.went(name)
            self.start_node(name)
        self.operator = self._operator()
        self.wait(DURATION_MS)
        self._script(self)
        self.invariant.finish()

    def plans_for(self, actor: Actor, campaign: Campaign) -> None:
        """Leave it to the script when a holder releases."""

    def wants_again(self, actor: Actor, campaign: Campaign) -> None:
        """Leave it to the script when a client asks again."""

    def wait(self, span_ms: float = SETTLE_MS) -> None:
        """Let time pass."""
        self.engine.run(self.engine.now + span_ms)

    def client(self, name: str, nodes: list[str]) -> Actor:
        """Start a client that knows only ``nodes``."""
        self.chronicle.knows_only(name, nodes)
        self.actors[name] = Actor(self, name, nodes)
        return self.actors[name]

    def candidate(self, name: str, node: str, duration_ms: int | None = DURATION_MS) -> Actor:
        """Start a client that knows only ``node``, and let it ask for the lease."""
        actor = self.client(name, [node])
        actor.want(Lease(NAME, duration_ms), True)
        self.wait()
        return actor

    def holds(self, actor: Actor) -> bool:
        """Return whether a client believes that it holds the lease."""
        return NAME in actor.campaigns and self.referee.believes(actor, actor.campaigns[NAME])

    def pause(self, node: str, span_ms: float) -> None:
        """Stop the process of a node for a while."""
        self.faults.pause(self.nodes[node].process, "is stopped", span_ms)

    def cut(self, one: str, other: str, span_ms: float) -> None:
        """Cut the link between two hosts in both directions."""
        self.faults.cut([(one, other), (other, one)], f"{one} from {other}", span_ms)
