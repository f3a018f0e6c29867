"""Reads the quorum on behalf of all tabs, and says whether what it has read is current.

- There is one session for each endpoint, however many tabs are open.
- There is none while no tab asks.
- The endpoints follow the members.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from typing import Final, Literal, Protocol

import msgspec
from msgspec.structs import replace

from leaderlease.cli.ui.feed import TableFeed
from leaderlease.cli.ui.probe import FRESH_S, PERIOD_S, Connect, Probe
from leaderlease.cli.ui.quorum import Health, LearnerRow, NodeRow, describe_learner, describe_node
from leaderlease.cli.ui.table import Batch, FirstStep, LeaseTable
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.diagnosis.members import MemberRow, describe_members
from leaderlease.errors import LeaderLeaseError, LeaseRefused
from leaderlease.paxos.majority import majority
from leaderlease.wire.session import NodeStatus

IDLE_S: Final = 30.0
"""The sessions are closed after a period of this length in which no tab has asked."""
STANDINGS_PERIOD_S: Final = 30.0
STANDINGS_TROUBLE_PERIOD_S: Final = 3.0
"""How often the nodes are asked for their lifecycle state, which takes a new connection: usually, and in trouble."""
SEARCH_PERIOD_S: Final = 2.0
"""The pause between two searches, while the page has no working endpoint for a member."""

Phase = Literal["connecting", "loading", "live", "refused", "unavailable", "unreachable"]


class Directory(Protocol):
    """Knows the endpoints of the members."""

    @property
    def endpoints(self) -> Sequence[str]:
        """The endpoints that were given, and those that a search has found."""

    async def search(self, answers: Mapping[str, NodeStatus]) -> object:
        """Look for the members that are not among these answers."""

    def forget_all_but(self, members: Set[str]) -> None:
        """Forget the endpoints that were found for other members than these."""


class State(msgspec.Struct, frozen=True, kw_only=True):
    """All that a tab polls for.

    Attributes:
        phase: The holders in ``leases`` are current only if this is ``live``.
        message: What is wrong. May be empty.
        current_at_ms: When the holders were last current, on the wall clock, or 0.
        learners_note, leases_note: What is left out, and why.
    """

    phase: Phase
    message: str
    current_at_ms: int
    health: Health
    nodes: list[NodeRow]
    learners: list[LearnerRow]
    learners_note: str
    leases: Batch
    leases_note: str
    first_step: FirstStep


class Monitor:
    """The state of the quorum and of its leases.

    Args:
        connect: Opens a session at the given endpoints.
        ask_state: Returns the lifecycle state of the node at an endpoint.
        judge: Returns the verdict about the quorum.
        advise: Adapts the commands in a message to the program that the user has called.
        first_step: Returns the advice for an empty list.
        prefix, own_prefix: See ``TableFeed``.
    """

    def __init__(
        self,
        directory: Directory,
        *,
        connect: Connect,
        ask_state: Callable[[str], Awaitable[NodeFacts]],
        judge: Callable[[Sequence[NodeFacts]], Health],
        advise: Callable[[str], str],
        first_step: Callable[[], FirstStep],
        prefix: str,
        own_prefix: str,
    ) -> None:
        self._directory = directory
        self._connect = connect
        self._probes = [Probe(endpoint, connect) for endpoint in directory.endpoints]
        """The feed reads this list, too, so it is changed in place."""
        self._table = LeaseTable()
        self._feed = TableFeed(self._table, self._probes, prefix=prefix, own_prefix=own_prefix)
        self._ask_state = ask_state
        self._judge = judge
        self._advise = advise
        self._first_step = first_step
        self._learners: list[LearnerRow] = []
        self._refusal_of_learners = ""
        self._is_wanted = asyncio.Event()
        self._woke_s: float | None = None

    def state(self, cursor: str) -> State:
        """Return the present state, with the changes of leases after ``cursor``."""
        self._is_wanted.set()
        if self._woke_s is None:
            self._woke_s = time.monotonic()
        health = self._judge([probe.answer for probe in self._probes])
        phase, message = self._phase(health, awake_s=time.monotonic() - self._woke_s)
        refusal = self._refusal_of_learners
        rows = sorted(self._members(), key=lambda row: (not row.name, len(row.name), row.name))
        return State(
            phase=phase,
            message=self._advise(message),
            current_at_ms=self._feed.current_at_ms,
            health=replace(health, warnings=[self._advise(warning) for warning in health.warnings]),
            nodes=[describe_node(replace(row, reason=self._advise(row.reason))) for row in rows],
            learners=self._learners,
            learners_note=f"Nodes that wait to become members are not shown: {refusal}." if refusal else "",
            leases=self._table.after(cursor),
            leases_note=" ".join(self._feed.notes),
            first_step=self._first_step(),
        )

    def version_of(self, name: str) -> tuple[int, bool, bool]:
        """Return a value that changes when the lease does, when the majority is lost or back, and after a break."""
        has_majority = any(probe.has_majority for probe in self._probes)
        return self._table.version_of(name), has_majority, self._feed.is_current

    async def run(self) -> None:
        """Read from the nodes whenever a tab is open, until cancelled."""
        while True:
            await self._is_wanted.wait()
            jobs = [self._run_probes(), self._feed.run(), self._read_standings(), self._read_learners()]
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(job) for job in jobs]
                while self._is_wanted.is_set():
                    self._is_wanted.clear()
                    await asyncio.sleep(IDLE_S)
                self._woke_s = None
                for task in tasks:
                    task.cancel()
            self._learners = []
            for probe in self._probes:
                probe.is_tried = False
                probe.reported = NodeFacts(probe.endpoint)

    def _members(self) -> list[MemberRow]:
        earlier = {probe.endpoint: probe.last for probe in self._probes if probe.last is not None}
        return describe_members([probe.answer for probe in self._probes], earlier)

    async def _run_probes(self) -> None:
        """Run a probe for each endpoint, while members come, move and go."""
        async with asyncio.TaskGroup() as group:
            tasks: dict[Probe, asyncio.Task[None]] = {}
            while True:
                known = {probe.endpoint: probe for probe in self._probes}
                self._probes[:] = [known.get(one) or Probe(one, self._connect) for one in self._directory.endpoints]
                for probe in tasks.keys() - self._probes:
                    tasks.pop(probe).cancel()
                tasks |= {probe: group.create_task(probe.run()) for probe in self._probes if probe not in tasks}
                await asyncio.sleep(SEARCH_PERIOD_S)
                await self._update_directory()

    async def _update_directory(self) -> None:
        answers = {probe.endpoint: status for probe in self._probes if (status := probe.status) is not None}
        confirmed = (status for status in answers.values() if status.is_quorum_available)
        if (latest := max(confirmed, key=lambda status: status.epoch, default=None)) is not None:
            self._directory.forget_all_but({latest.member, *(member for _, member, _, _ in latest.peers)})
        # A member that has answered before, and that only the others reach now, may have another address.
        used = {probe.endpoint for probe in self._probes if probe.last is not None}
        rows = self._members()
        lost = (row.among or not row.answer.endpoint or (row.seen_by and row.answer.endpoint in used) for row in rows)
        if not answers or any(lost):
            await self._directory.search(answers)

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
            probes = list(self._probes)
            states = await asyncio.gather(*(self._ask_state(probe.endpoint) for probe in probes))
            for probe, state in zip(probes, states, strict=True):
                probe.reported = state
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
