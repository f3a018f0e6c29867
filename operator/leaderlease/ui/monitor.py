"""Reads the quorum on behalf of all tabs, and says whether what it has read is current.

- There is one session for each endpoint, however many tabs are open.
- There is none while no tab asks.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from leaderlease.errors import LeaderLeaseError, LeaseRefused
from leaderlease.paxos.majority import majority
from leaderlease.ui.feed import TableFeed
from leaderlease.ui.probe import FRESH_S, PERIOD_S, Connect, Probe
from leaderlease.ui.quorum import Health, Learner, Node, describe_learner, describe_nodes
from leaderlease.ui.table import Batch, Table
from leaderlease.wire.standing import Standing

IDLE_S: Final = 30.0
"""The sessions are closed after a period of this length in which no tab has asked."""
STANDINGS_PERIOD_S: Final = 30.0
STANDINGS_TROUBLE_PERIOD_S: Final = 3.0
"""How often the nodes are asked for their lifecycle state, which takes a new connection: usually, and in trouble."""

Phase = Literal["connecting", "loading", "live", "refused", "unavailable", "unreachable"]


class State(msgspec.Struct, frozen=True, kw_only=True):
    """All that a tab polls for.

    Attributes:
        phase: The holders in ``leases`` are current only if this is ``live``.
        message: What is wrong. May be empty.
        learners_note, leases_note: What is left out, and why.
    """

    phase: Phase
    message: str
    health: Health
    nodes: list[Node]
    learners: list[Learner]
    learners_note: str
    leases: Batch
    leases_note: str


class Monitor:
    """The state of the quorum and of its leases.

    Args:
        connect: Opens a session at the given endpoints.
        ask_standings: Returns the lifecycle state of each endpoint's node.
        judge: Returns the verdict about the quorum.
        advise: Adapts the commands in a message to the program that the user has called.
        prefix, own_prefix: See ``TableFeed``.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        connect: Connect,
        ask_standings: Callable[[], Awaitable[Sequence[Standing | None]]],
        judge: Callable[[Sequence[Probe]], Health],
        advise: Callable[[str], str],
        prefix: str,
        own_prefix: str,
    ) -> None:
        self._probes = [Probe(endpoint, connect) for endpoint in endpoints]
        self._table = Table()
        self._feed = TableFeed(self._table, self._probes, prefix=prefix, own_prefix=own_prefix)
        self._ask_standings = ask_standings
        self._judge = judge
        self._advise = advise
        self._learners: list[Learner] = []
        self._refusal_of_learners = ""
        self._is_wanted = asyncio.Event()
        self._woke_s: float | None = None

    def state(self, cursor: str) -> State:
        """Return the present state, with the changes of leases after ``cursor``."""
        self._is_wanted.set()
        if self._woke_s is None:
            self._woke_s = time.monotonic()
        health = self._judge(self._probes)
        phase, message = self._phase(health, awake_s=time.monotonic() - self._woke_s)
        refusal = self._refusal_of_learners
        return State(
            phase=phase,
            message=self._advise(message),
            health=replace(health, warnings=[self._advise(warning) for warning in health.warnings]),
            nodes=[replace(node, reason=self._advise(node.reason)) for node in describe_nodes(self._probes)],
            learners=self._learners,
            learners_note=f"Nodes that wait to become members are not shown: {refusal}." if refusal else "",
            leases=self._table.after(cursor),
            leases_note=" ".join(self._feed.notes),
        )

    def version_of(self, name: str) -> tuple[int, bool, bool]:
        """Return a value that changes when the lease does, when the majority is lost or back, and after a break."""
        has_majority = any(probe.has_majority for probe in self._probes)
        return self._table.version_of(name), has_majority, self._feed.is_current

    async def run(self) -> None:
        """Read from the nodes whenever a tab is open, until cancelled."""
        while True:
            await self._is_wanted.wait()
            jobs = [self._feed.run(), self._read_standings(), self._read_learners()]
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(job) for job in (*(probe.run() for probe in self._probes), *jobs)]
                while self._is_wanted.is_set():
                    self._is_wanted.clear()
                    await asyncio.sleep(IDLE_S)
                self._woke_s = None
                for task in tasks:
                    task.cancel()
            self._learners = []
            for probe in self._probes:
                probe.is_tried = False
                probe.reported = None

    def _phase(self, health: Health, awake_s: float) -> tuple[Phase, str]:
        if health.is_available:
            if self._feed.refusal:
                return "refused", self._feed.refusal
            return ("live", "") if self._feed.is_current else ("loading", self._feed.failure)
        if awake_s < FRESH_S and not all(probe.is_tried for probe in self._probes):
            return "connecting", ""
        is_answering = any(probe.status is not None or probe.standing is not None for probe in self._probes)
        return "unavailable" if is_answering else "unreachable", health.summary

    async def _read_standings(self) -> None:
        while True:
            for probe, standing in zip(self._probes, await self._ask_standings(), strict=True):
                probe.reported = standing
            for _ in range(round(STANDINGS_PERIOD_S / STANDINGS_TROUBLE_PERIOD_S)):
                await asyncio.sleep(STANDINGS_TROUBLE_PERIOD_S)
                if not all(map(_is_untroubled, self._probes)):
                    break

    async def _read_learners(self) -> None:
        """Ask for the learners while a node counts any. A refused request is not repeated."""
        while not self._refusal_of_learners:
            probe = self._find_probe_with_learners()
            try:
                nodes = (await probe.client.quorum.members()).nodes if probe and probe.client else ()
            except LeaseRefused as error:
                self._refusal_of_learners = str(error)
            except LeaderLeaseError:
                self._learners = []  # The probe reports a node that does not answer.
            else:
                self._learners = [describe_learner(one) for one in nodes if one.role == "Learner"]
            await asyncio.sleep(PERIOD_S)

    def _find_probe_with_learners(self) -> Probe | None:
        return next((probe for probe in self._probes if (status := probe.status) is not None and status.learners), None)


def _is_untroubled(probe: Probe) -> bool:
    status, standing = probe.status, probe.standing
    if status is None or standing is None:
        return False
    is_whole = status.can_lose == status.members_total - majority(status.members_total)
    return is_whole and not (status.is_disk_stalled or standing.reason or standing.warnings)
