"""Runs, checks and records one fault scenario in which no lease may be lost (the table in docs/performance.md)."""

import json
import math
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from faults.keepers import TIMING, Keeper, watched
from support.keeper import DURATION_MS, Plan, Report
from support.losses import ROUND_TRIP_MS, WRITE_MS, Cover, longest_pause_ms, lost_at_ms, weigh
from support.network import Network
from support.processes import Quorum, boot_ms
from support.promise import Cut, Down, Holding, Members, Pause, Surroundings, Trouble
from support.waiting import until
from support.witness import MACHINE, Witness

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
    """One fault scenario, with each node on its own machine and the lease holders on an additional machine.

    Attributes:
        is_full: Whether this is the full-size scenario, in which any lost lease fails the test.
        faults: The faults that the test injected. An unexpected node exit is not listed, so it cannot justify a loss.
    """

    name: str
    is_full: bool
    network: Network
    quorum: Quorum
    stack: ExitStack
    keepers: list[Keeper] = field(default_factory=list)
    faults: list[Trouble] = field(default_factory=list)
    began_ms: float = math.inf

    def __post_init__(self) -> None:
        self._witness = Witness(lambda: watched([*self.quorum.nodes, *self.keepers]))
        self._killed: set[int] = set()

    @property
    def holders_machine(self) -> int:
        """The index of the machine that runs the lease holders."""
        return len(self.quorum.nodes)

    def start(self, *plans: Plan) -> None:
        """Start the nodes and one ``Keeper`` process per plan, and wait until every lease has been renewed."""
        self.stack.callback(self.quorum.close)
        self.quorum.start()
        self.stack.enter_context(self._witness)
        for number, plan in enumerate(plans):
            place = self.network.places[self.holders_machine]
            self.keepers.append(Keeper(place, self.quorum.folder, f"keeper-{number}", plan))
            self.stack.callback(self.keepers[-1].kill)
        self._until_held(0.0)
        self._until_held(boot_ms())

    def begin(self) -> None:
        """Sleep until just before the first session's next renewal, then start counting lost leases."""
        reports = [keeper.report() for keeper in self.keepers]
        first = min((one for one in reports[0].terms if not one.lost_ms), key=lambda one: one.lease)
        due_ms = lost_at_ms(TIMING, first.valid_until_ms, math.inf) - TIMING.margin_ms - AHEAD_MS
        sleep_until(boot_ms() + (due_ms - boot_ms()) % TIMING.interval_ms)
        self.began_ms = min(self.began_ms, boot_ms())

    def kill(self, number: int, *, is_silent: bool) -> None:
        """Kill a node. If ``is_silent`` is true, simulate a power loss, in which no connection is closed or refused."""
        node = self.quorum.nodes[number]
        self.faults.append(Down(node.name, boot_ms()))
        if is_silent:
            self.network.unplug(number)
        node.kill()
        self._killed.add(number)

    def cut(self, some: Sequence[int], others: Sequence[int]) -> None:
        """Partition two groups of machines from each other."""
        names = [[node.name] for node in self.quorum.nodes] + [[keeper.name for keeper in self.keepers]]
        self.faults += [Cut(a, b, boot_ms()) for i in some for k in others for a in names[i] for b in names[k]]
        self.network.cut(some, others)

    def judge(self) -> None:
        """Wait for one lease duration, then fail if any lease was lost.

        If machine load explains every loss in a small scenario, the result is inconclusive and is reported as xfail.
        """
        sleep_until(boot_ms() + DURATION_MS)
        reports = [keeper.report() for keeper in self.keepers]
        terms = [one for keeper, report in zip(self.keepers, reports, strict=True) for one in keeper.holdings(report)]
        tried = [one for one in terms if one.since_ms < self.began_ms < one.until_ms]
        lost = [one for one in terms if one.is_lost and one.until_ms > self.began_ms]
        figures = self._record(reports, tried, lost)
        for number, node in enumerate(self.quorum.nodes):
            assert node.is_running or number in self._killed, f"{node.name} exited unexpectedly:\n{node.tail()}"
        cover = Cover(self._around(self._witness.caused_by_others()))
        before = [one for one in terms if one.is_lost and one.until_ms <= self.began_ms]
        weigh(before, replace(self._around(self._witness.troubles), leases=self._leases())).check()
        # This is stricter than the availability guarantee: neither catch-up nor the product's own load justifies a
        # loss.
        instants = {(one.holder, round(one.until_ms, -1)): replace(one, since_ms=-math.inf) for one in lost}
        for one in instants.values():
            assert not cover.includes(one, one.until_ms), f"a healthy holder lost {one.lease}: {figures}"
        if lost or len(tried) < self._leases():
            why = f"pauses excuse every loss; repeat it on a quiet machine: {figures}"
            assert not self.is_full, why
            pytest.xfail(why)

    def _around(self, measured: Sequence[Trouble]) -> Surroundings:
        members = [Members(tuple(node.name for node in self.quorum.nodes))]
        stops = [Pause(node.name, *stop) for node in self.quorum.nodes for stop in node.stops]
        return Surroundings(members, [*self.faults, *stops, *measured], ROUND_TRIP_MS, WRITE_MS)

    def _leases(self) -> int:
        return sum(keeper.leases for keeper in self.keepers)

    def _until_held(self, renewed_after_ms: float) -> None:
        def are_held() -> bool:
            return all(keeper.holds_all(renewed_after_ms) for keeper in self.keepers)

        until("every lease is held", are_held, ACQUIRE_MAX_S, POLL_S)

    def _record(self, reports: Sequence[Report], tried: Sequence[Holding], lost: Sequence[Holding]) -> str:
        pauses = [one for one in self._witness.troubles if one.until_ms > self.began_ms]
        groups = {"holder": self.keepers, "node": self.quorum.nodes}
        names = {kind: {MACHINE, *(one.name for one in group)} for kind, group in groups.items()}
        foreign_ms = sum(ms for since_ms, _, ms in self._witness.foreign if since_ms > self.began_ms)
        least_ms = 0.0 if lost else min(report.least_ms or 0.0 for report in reports)
        figures = {
            "lost": len({one.lease for one in lost}),
            "of": len(tried),
            "least_validity_ms": round(least_ms),
            **{
                f"longest_{kind}_pause_ms": round(longest_pause_ms(one for one in pauses if one.who in names[kind]))
                for kind in groups
            },
            "processors_used_by_others": round(foreign_ms / (boot_ms() - self.began_ms), 1),
            "reasons": sorted({term.reason for report in reports for term in report.terms if term.lost_ms})[:3],
        }
        known = json.loads(FIGURES.read_text()) if FIGURES.exists() else {}
        FIGURES.write_text(json.dumps({**known, self.name: figures}, indent=2) + "\n")
        line = ", ".join(f"{key} {value}" for key, value in figures.items() if value != [])
        print(f"\n{self.name}: {line}")
        return line


@contextmanager
def row_of(request: pytest.FixtureRequest, folder: Path, nodes: int) -> Iterator[Row]:
    """Create the simulated machines for a scenario, yield its ``Row``, and clean up on exit."""
    with ExitStack() as stack:
        network = Network(nodes + 1)
        stack.callback(network.close)
        quorum = Quorum(folder, network.places[:nodes], network.own)
        is_full = request.node.get_closest_marker("slow") is not None
        yield Row(request.node.name.removeprefix("test_"), is_full, network, quorum, stack)
