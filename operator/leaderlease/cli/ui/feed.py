"""Fills the table of leases from one node: a watch for new holders, and a repeated list for everything else.

- The table is current only if it was listed, and has been watched since, at a node that has had a majority all that
  time. The node that has had one for longest is chosen, because a restarted node may have missed terms.
- A list never replaces what the watch has reported since that list began.
- A node that has just restarted lists former holders. So the first list is merged with those of a majority, and
  whenever the node is behind the table, a majority is asked about that lease.
- A request that the nodes have refused is not repeated, because they count refusals.
- The parts of a set are counted with each list. They are not watched, because keys can change at any rate.
- So are the jobs, with one request for all sets. Only their counts and names go into the table.
- Each node knows only its own candidates. So after each list, the other nodes are asked for theirs.
- Without a majority, the table gets the last holders that the remaining nodes know, unless it has later ones.
- A frozen node sends no changes. So the table is not current while its node is late, or too many others are.
"""

import asyncio
import contextlib
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Sequence
from itertools import chain
from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.names import split_part
from leaderlease.cli.ui import rows
from leaderlease.cli.ui.probe import Probe
from leaderlease.cli.ui.table import LEASES_MAX, JobCounts, KeyRow, LeaseTable, Row, SetRow
from leaderlease.client.queries import list_awaited
from leaderlease.client.sdk import Client
from leaderlease.diagnosis.holders import as_last_known, with_sessions
from leaderlease.diagnosis.jobs import FAILED, UNFINISHED, read_jobs
from leaderlease.diagnosis.sets import read_parts
from leaderlease.errors import LeaderLeaseError, LeaseRefused
from leaderlease.paxos.majority import majority
from leaderlease.wire.session import LeaseInfo, NodeStatus
from leaderlease.wire.spec import Spec

CHECK_S: Final = 0.1
"""How often the choice of the node is checked."""
RETRY_S: Final = 1.0
LIST_PAUSE_MIN_S: Final = 2.0
LIST_PAUSE_MAX_S: Final = 60.0
LIST_PAUSE_FACTOR: Final = 30
"""The pause after a list is this many times as long as the list took, to limit the load on the node."""
WITNESS_TIMEOUT_S: Final = 10.0
"""How long the first list waits for that of another node."""
CANDIDATES_TIMEOUT_S: Final = 3.0
"""How long each list waits for the candidates of another node."""
READS_MAX: Final = 100
"""Maximum number of leases that one list reads from a majority. The others keep their rows."""
SETS_MAX: Final = 200
SETS_AT_ONCE_MAX: Final = 8
"""Maximum number of sets whose parts one list counts: in all, and concurrently. The others show only their kind."""


class TableFeed:
    """Keeps ``table`` up to date.

    Args:
        prefix: Only leases whose names begin with this are read.
        own_prefix: The prefix to use if the nodes refuse to list all leases. May be empty.

    Attributes:
        failure: Why the last attempt has failed. Empty after a success.
        refusal: Why the nodes refuse to list the leases. Empty if they do not.
        current_at_ms: When the table was last current, on the wall clock, or 0.
    """

    def __init__(self, table: LeaseTable, probes: Sequence[Probe], *, prefix: str, own_prefix: str) -> None:
        self.prefix = prefix
        self.failure = ""
        self.refusal = ""
        self.current_at_ms = 0
        self._table = table
        self._probes = probes
        self._own_prefix = own_prefix
        self._refusal_of_declarations = ""
        self._note_on_jobs = ""
        self._note_on_sessions = ""
        self._cluster = ""
        self._listed: tuple[Probe, float] | None = None
        self._needs_list = asyncio.Event()
        self._asked_in_outage: set[Client] = set()
        self._has_slept = True
        """Whether the table has not been current since ``run`` began. Otherwise it has seen any outage begin."""

    @property
    def is_current(self) -> bool:
        """Whether the table is current."""
        if self._listed is None or not _is_steady(*self._listed):
            return False
        source, _ = self._listed
        late = {probe.last.member for probe in self._probes if probe.is_late and probe.last is not None}
        assert source.last is not None
        prompt = 1 + sum(is_up and member not in late for _, member, is_up, _ in source.last.peers)
        return not late or (not source.is_late and prompt >= majority(source.last.members_total))

    @property
    def notes(self) -> list[str]:
        """What the table leaves out, and why."""
        notes = []
        if self.prefix:
            notes.append(f"Only leases whose names begin with {self.prefix} are listed.")
        if self._refusal_of_declarations:
            notes.append(f"Leases that have never been held are not listed: {self._refusal_of_declarations}.")
        # A table that is not current shows every row as unknown, so jobs and sessions need no note.
        if self.is_current:
            notes += (f"{note[0].upper()}{note[1:]}." for note in (self._note_on_jobs, self._note_on_sessions) if note)
        if self._table.is_full:
            notes.append(f"Only {LEASES_MAX} leases are listed.")
        return notes

    async def run(self) -> None:
        """Follow one node after another, until cancelled or refused."""
        self._has_slept = True
        while not self.refusal:
            try:
                if (source := self._choose()) is not None:
                    await self._follow(source)
                else:
                    await self._list_without_majority()
            except LeaseRefused as error:
                if self._own_prefix and not self.prefix:
                    self.prefix = self._own_prefix
                else:
                    self.refusal = str(error)
            except LeaderLeaseError as error:
                self.failure = str(error)
                await asyncio.sleep(RETRY_S)
            await asyncio.sleep(CHECK_S)

    def _choose(self) -> Probe | None:
        """Return the node to follow, once a majority answers or every endpoint has been tried."""
        steady = [probe for probe in self._probes if probe.has_majority]
        source = min(steady, key=lambda probe: probe.steady_since_s, default=None)
        if source is None or source.last is None:
            return None
        has_witnesses = len(steady) >= majority(source.last.members_total)
        return source if has_witnesses or all(probe.is_tried for probe in self._probes) else None

    def _others(self, status: NodeStatus) -> list[Client]:
        """Return a session at each other node of the cluster that answers."""
        others = {
            other.member: probe.client
            for probe in self._probes
            if (other := probe.status) is not None and probe.client is not None
            if other.cluster == status.cluster and other.member != status.member
        }
        return list(others.values())

    def _witnesses(self, status: NodeStatus) -> list[Client]:
        """Return the sessions at other nodes that make a majority together with this one, as far as there are any."""
        return self._others(status)[: majority(status.members_total) - 1]

    async def _list_without_majority(self) -> None:
        """List what the nodes without a majority know, whenever another one answers. They learn nothing new."""
        alone = {probe.client: probe.status for probe in self._probes if probe.client and not probe.has_majority}
        for client, status in alone.items():
            if status is not None and client not in self._asked_in_outage:
                await self._list(client, status.cluster, self._others(status), is_outage=True)
                self._asked_in_outage = {client, *(self._asked_in_outage & alone.keys())}

    async def _follow(self, probe: Probe) -> None:
        client, status, since_s = probe.client, probe.last, probe.steady_since_s
        assert client is not None
        assert status is not None
        self._asked_in_outage.clear()

        async def list_repeatedly() -> None:
            while True:
                began_s = time.monotonic()
                self._needs_list.clear()
                witnesses = self._witnesses(status) if self._listed is None else ()
                own = await self._list(client, status.cluster, witnesses)
                self._listed = (probe, since_s)
                self._has_slept = False
                self.failure = ""
                took_s = time.monotonic() - began_s
                await self._list_candidates(own, self._others(status))
                await self._pause(took_s)

        # The watch starts first, so that no change falls between it and the list.
        tasks = [asyncio.create_task(self._watch(client)), asyncio.create_task(list_repeatedly())]
        try:
            while _is_steady(probe, since_s):
                if self.is_current:
                    self.current_at_ms = round(time.time() * 1_000)
                done, _ = await asyncio.wait(tasks, timeout=CHECK_S)
                for task in done:
                    task.result()
        finally:
            self._listed = None
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _pause(self, took_s: float) -> None:
        """Wait until the next list is due. That is soon if the watch may have missed a change."""
        await asyncio.sleep(LIST_PAUSE_MIN_S)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(LIST_PAUSE_MAX_S, LIST_PAUSE_FACTOR * took_s) - LIST_PAUSE_MIN_S):
                await self._needs_list.wait()

    async def _watch(self, client: Client) -> None:
        async for change in client.watch(f"{self.prefix}*", recent=True):
            if change.kind == "resync":
                self._needs_list.set()
            known = self._table.rows.get(change.name) or Row(change.name)
            # The list has the initial state, with more detail.
            if change.kind != "state" and rows.progress(change) >= (known.term, not known.holder):
                self._table.put(rows.changed(known, change))

    async def _list(
        self, client: Client, cluster: str, witnesses: Sequence[Client] = (), *, is_outage: bool = False
    ) -> list[LeaseInfo]:
        """Update the table, and return the node's own list."""
        table = self._table
        if self._cluster not in ("", cluster):
            for name in list(table.rows):
                table.remove(name)
        version = table.version
        listed = await self._recent(client, is_outage=is_outage)
        now_ms = round(time.time() * 1_000)
        infos: dict[str, LeaseInfo | None] = {info.name: info for info in listed}
        others = (self._recent(one, is_outage=is_outage) for one in witnesses)
        lists = await asyncio.gather(*(_within(listing, WITNESS_TIMEOUT_S) for listing in others))
        for other in chain.from_iterable(lists):
            own = infos.get(other.name)
            if own is None or rows.progress(own) < rows.progress(other):
                infos[other.name] = other
                self._needs_list.set()
        specs, (jobs, sets_of_jobs) = await asyncio.gather(self._read_declarations(client), self._count_jobs(client))
        sets = await _count_parts(client, specs, is_outage=is_outage)
        sets |= {name: replace(sets.get(name, one), job_keys=one.job_keys) for name, one in sets_of_jobs.items()}
        behind = [name for name, info in infos.items() if self._is_behind(name, info, version)]
        reads_max = 0 if is_outage else READS_MAX
        for name in behind[:reads_max]:
            infos[name] = await client.get(name)
        if kept := set(behind[reads_max:]):
            self._needs_list.set()
        if not is_outage:
            completed, self._note_on_sessions = await with_sessions(client, list(filter(None, infos.values())))
            infos |= {info.name: info for info in completed}
        elif not self._has_slept:
            # A term that the outage has ended is no news, and a node may no longer name its holder.
            kept |= {name for name, row in table.rows.items() if not rows.is_news(infos.get(name), row)}
            sets |= {name: row.parts for name, row in table.rows.items() if row.parts is not None}
        for name in sorted(table.rows.keys() | infos.keys() | specs.keys() | jobs.keys() | sets.keys()):
            known, info, spec = table.rows.get(name), infos.get(name), specs.get(name)
            if known is not None and (name in kept or table.version_of(name) > version):
                table.put(rows.with_settings(known, info, spec, sets.get(name), jobs.get(name)))
            elif info is not None or spec is not None or name in jobs or name in sets:
                row = rows.listed(name, info, known, now_ms=now_ms)
                table.put(rows.with_settings(row, info, spec, sets.get(name), jobs.get(name)))
            elif known is not None:
                table.remove(name)
        self._cluster = cluster
        return listed

    async def _list_candidates(self, own: list[LeaseInfo], others: Sequence[Client]) -> None:
        lists = await asyncio.gather(*(_within(list_awaited(one, self.prefix), CANDIDATES_TIMEOUT_S) for one in others))
        waiting: defaultdict[str, list[str]] = defaultdict(list)
        for info in chain(own, *lists):
            if info.candidates:
                waiting[info.name] += info.candidates
        for row in list(self._table.rows.values()):
            if (names := tuple(sorted(waiting.get(row.name, ())))) != row.waiting:
                self._table.put(replace(row, waiting=names))

    def _is_behind(self, name: str, info: LeaseInfo | None, version: int) -> bool:
        known = self._table.rows.get(name)
        if known is None or info is None or self._table.version_of(name) > version:
            return False
        if info.last_held is not None:
            # The outage may have ended that term. A node that has restarted since knows less about it than the table.
            return (info.term, info.last_held.age_ms is not None) <= (known.term, False)
        return rows.progress(info) < (known.term, not known.holder)

    async def _recent(self, client: Client, *, is_outage: bool) -> list[LeaseInfo]:
        """List the leases without the vacant ones that are only on disk. They could crowd out those that are held."""
        listed = await client.list(self.prefix, recent=True)
        return [as_last_known(info) for info in listed] if is_outage else listed

    async def _read_declarations(self, client: Client) -> dict[str, Spec]:
        if not self._refusal_of_declarations:
            try:
                return await client.declared(self.prefix)
            except LeaseRefused as error:
                self._refusal_of_declarations = str(error)
        return {}

    async def _count_jobs(self, client: Client) -> tuple[dict[str, JobCounts], dict[str, SetRow]]:
        """Return the counts for each row with jobs, and the sets among them: a pod cannot list declarations."""
        listing = await read_jobs(client, self.prefix, with_added=True)
        self._note_on_jobs = listing.note
        results: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for name, job in listing.jobs.items():
            results[split_part(name)[0]]["ahead" if job.is_ahead else job.result] += 1
        counts = {
            name: JobCounts(total=one.total(), failed=one[FAILED], unfinished=one[UNFINISHED], ahead=one["ahead"])
            for name, one in results.items()
        }
        keys: defaultdict[str, list[str]] = defaultdict(list)
        for parent, key in map(split_part, sorted(listing.jobs.keys() | listing.added.keys())):
            if key:
                keys[parent].append(key)
        return counts, {name: SetRow(0, job_keys=tuple(names)) for name, names in keys.items()}


async def _within(listing: Awaitable[list[LeaseInfo]], timeout_s: float) -> list[LeaseInfo]:
    """Return another node's list, or no leases if that node does not give it in time."""
    with contextlib.suppress(LeaderLeaseError, TimeoutError):
        async with asyncio.timeout(timeout_s):
            return await listing
    return []


async def _count_parts(client: Client, specs: dict[str, Spec], *, is_outage: bool) -> dict[str, SetRow]:
    """Return a summary of each set. Shards come first, because their count can show a fault."""
    found = {name: SetRow(spec.shards) for name, spec in specs.items() if spec.is_set}
    names = sorted(found, key=lambda name: specs[name].keys)[:SETS_MAX]

    async def count(name: str) -> None:
        finds_stall = specs[name].shards > 0 and not is_outage
        parts = await read_parts(client, name, specs[name], finds_stall=finds_stall, is_outage=is_outage)
        keys = (
            KeyRow(split_part(info.name)[1], rows.leader_of(info), info.term, info.acquired_at_ms)
            for info in parts.first_keys
        )
        found[name] = SetRow(
            shards=specs[name].shards,
            held=parts.held,
            owners=tuple(parts.ranked()),
            has_more=parts.has_more,
            by_shard=parts.by_shard,
            keys=tuple(keys),
            stall=parts.stall.reason if parts.stall is not None else "",
            seen_ms=rows.seen_ms(parts.last_held, round(time.time() * 1_000)),
        )

    for first in range(0, len(names), SETS_AT_ONCE_MAX):
        await asyncio.gather(*map(count, names[first : first + SETS_AT_ONCE_MAX]))
    return found


def _is_steady(probe: Probe, since_s: float) -> bool:
    return probe.has_majority and probe.steady_since_s == since_s
