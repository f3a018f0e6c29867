"""Runs, checks and records one fault scenario in which no lease may be lost (the table in bench/README.md)."""

import json
import math
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from faults.keepers import Keeper
from support.keeper import Plan
from support.losses import lost_at_ms
from support.network import Network
from support.processes import Quorum, boot_ms
from support.promise import Timing
from support.waiting import until

FIGURES = Path(__file__).parents[2] / "build" / "keeping.json"
ACQUIRE_MAX_S = 240.0
POLL_S = 0.5
AHEAD_MS = 30.0
"""A fault begins this long before a renewal is due, when the least validity remains."""


def sleep_until(at_ms: float) -> None:
    """Sleep until the boot clock reaches ``at_ms``."""
    time.sleep(max(0.0, at_ms - boot_ms()) / 1000)


@dataclass
class Row:
    """One fault scenario, with each node on its own machine and the lease holders on an additional machine."""

    name: str
    network: Network
    quorum: Quorum
    stack: ExitStack
    keepers: list[Keeper] = field(default_factory=list)
    began_ms: float = math.inf

    @property
    def timing(self) -> Timing:
        """The timing of the leases."""
        return self.keepers[0].timing

    @property
    def holders_machine(self) -> int:
        """The index of the machine that runs the lease holders."""
        return len(self.quorum.nodes)

    def start(self, *plans: Plan) -> None:
        """Start the nodes and one ``Keeper`` process per plan, and wait until every lease has been renewed."""
        self.stack.callback(self.quorum.close)
        self.quorum.start()
        for number, plan in enumerate(plans):
            place = self.network.places[self.holders_machine]
            self.keepers.append(Keeper(place, self.quorum.folder, f"keeper-{number}", plan))
            self.stack.callback(self.keepers[-1].kill)
        self._until_held(0.0)
        self._until_held(boot_ms())

    def begin(self) -> None:
        """Sleep until just before the first session's next renewal, when the fault is to begin."""
        reports = [keeper.report() for keeper in self.keepers]
        first = min((one for one in reports[0].terms if not one.lost_ms), key=lambda one: one.lease)
        due_ms = lost_at_ms(self.timing, first.valid_until_ms, math.inf) - self.timing.margin_ms - AHEAD_MS
        sleep_until(boot_ms() + (due_ms - boot_ms()) % self.timing.interval_ms)
        self.began_ms = min(self.began_ms, boot_ms())

    def kill(self, number: int, *, is_silent: bool) -> None:
        """Kill a node. If ``is_silent`` is true, simulate a power loss, in which no connection is closed or refused."""
        if is_silent:
            self.network.unplug(number)
        self.quorum.nodes[number].kill()

    def judge(self) -> None:
        """Wait for one lease duration, record the figures, and fail if a lease was ever lost."""
        assert self.began_ms < math.inf, "no fault has begun"
        sleep_until(boot_ms() + self.timing.duration_ms)
        reports = [keeper.report() for keeper in self.keepers]
        terms = [one for keeper, report in zip(self.keepers, reports, strict=True) for one in keeper.holdings(report)]
        lost = {one.lease for one in terms if one.is_lost}
        figures = {
            "lost": len(lost),
            "lost_before_the_fault": len({one.lease for one in terms if one.is_lost and one.until_ms < self.began_ms}),
            "of": sum(one.since_ms < self.began_ms < one.until_ms for one in terms),
            "least_validity_ms": 0 if lost else round(min(report.least_ms or 0.0 for report in reports)),
            "reasons": sorted({term.reason for report in reports for term in report.terms if term.lost_ms})[:3],
        }
        known = json.loads(FIGURES.read_text()) if FIGURES.exists() else {}
        FIGURES.write_text(json.dumps({**known, self.name: figures}, indent=2) + "\n")
        print(f"\n{self.name}: {figures}")
        for node in self.quorum.nodes:
            assert node.is_running == node.should_run, f"{node.name} exited unexpectedly:\n{node.tail()}"
        assert not lost, figures
        assert figures["of"] == sum(keeper.leases for keeper in self.keepers) > 0, figures

    def _until_held(self, renewed_after_ms: float) -> None:
        def are_held() -> bool:
            return all(keeper.holds_all(renewed_after_ms) for keeper in self.keepers)

        until("every lease is held", are_held, ACQUIRE_MAX_S, POLL_S)


@contextmanager
def row_of(request: pytest.FixtureRequest, folder: Path, nodes: int) -> Iterator[Row]:
    """Create the simulated machines for a scenario, yield its ``Row``, and clean up on exit."""
    with ExitStack() as stack:
        network = Network(nodes + 1)
        stack.callback(network.close)
        quorum = Quorum(folder, places=network.places[:nodes], own=network.own, is_on_hosts=True)
        yield Row(request.node.name.removeprefix("test_"), network, quorum, stack)
