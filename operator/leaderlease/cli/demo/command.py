"""``leaderlease demo``: runs and verifies an election, two crashes and a handover, using real processes.

- The demo shows only observed results. The timings are reported by the processes, and the final table is built from a
  watch on the lease.
- The demo leaves no process or file behind, regardless of how it exits.
"""

import asyncio
import contextlib
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Final

import click

from leaderlease.base.parsing.times import parse_duration
from leaderlease.base.parsing.values import refuse
from leaderlease.cli.demo.candidates import CandidateProcess, Cast, DemoFailed
from leaderlease.cli.terminal import Narrator
from leaderlease.client.sdk import Client
from leaderlease.errors import LeaderLeaseError
from leaderlease.local.foreground import Stopped, run_until_stopped
from leaderlease.local.quorum import LocalNode, LocalQuorum
from leaderlease.wire.session import Transition

LEASE: Final = "shop/billing"
IDENTITIES: Final = ("alice", "bob", "charlie")
NODES: Final = 3
STEP_TIMEOUT_S: Final = 10.0
"""The timeout for each demo step. Steps normally finish much sooner."""
POLL_S: Final = 0.05
PACE_S: Final = 0.6
"""The delay after each step, which gives the viewer time to read. It is skipped when output is piped."""
HINTS: Final = (
    ("leaderlease dev", "a quorum to play with; it prints commands to paste"),
    ("leaderlease bench", "how fast all this is on your machine"),
    ("leaderlease --help", "all commands; leaderlease help shows the manual"),
)


@click.command()
@click.option("--duration", default="1s", show_default=True, help="How long the lease lasts after its last renewal.")
@click.option("--svg", type=click.Path(path_type=Path, dir_okay=False), hidden=True, help="Record a picture.")
def demo(duration: str, svg: Path | None) -> int:
    """Demonstrate an election and a failover on this machine.

    The demo takes about ten seconds and leaves no files or processes behind. It exits with code 0 if every step was
    verified.
    """
    duration_ms = parse_duration(duration, "--duration")
    if duration_ms is None or not 500 <= duration_ms <= 10_000:
        refuse("--duration", duration, "from 500ms to 10s")
    narrator = Narrator(svg)
    try:
        run_until_stopped(_play(narrator, duration_ms / 1000))
    except Stopped as stopped:
        narrator.console.print("\ninterrupted; every process was ended")
        return stopped.exit_code
    narrator.close()
    return 0


async def _play(narrator: Narrator, duration_s: float) -> None:
    with tempfile.TemporaryDirectory(prefix="leaderlease-demo-") as folder:
        quorum = LocalQuorum(Path(folder), NODES)
        cast = Cast(Path(folder), LEASE, f"{duration_s * 1000:g}ms", quorum.endpoints)
        try:
            await Story(narrator, quorum, cast, duration_s).tell()
        finally:
            await cast.close()
            for node in quorum.nodes:
                quorum.kill(node)


class Story:
    """The steps of the demo, in order. Each raises :class:`DemoFailed` if the expected event does not happen."""

    def __init__(self, narrator: Narrator, quorum: LocalQuorum, cast: Cast, duration_s: float) -> None:
        self._say = narrator
        self._quorum = quorum
        self._cast = cast
        self._duration_s = duration_s
        self._client: Client
        self._leader: CandidateProcess
        self._term = 0
        self._told: list[tuple[int, str]] = []
        self._seen: list[Transition] = []
        self._step = 0

    async def tell(self) -> None:
        """Run all steps of the demo."""
        self._say.title(
            "LeaderLease demo",
            f"{NODES} nodes and {len(IDENTITIES)} candidates, each in its own process",
            f"one lease, {LEASE}, that expires {self._duration_s:g} s after its last renewal",
        )
        with self._stage("A quorum starts"):
            await self._start_quorum()
        # Try the last node first. The first candidates connect to the other nodes, so the watch observes their
        # elections from a different node.
        async with Client(self._quorum.endpoints[::-1], name="demo", wait=STEP_TIMEOUT_S) as self._client:
            watching = asyncio.create_task(self._watch())
            try:
                with self._stage("A leader is elected"):
                    await self._elect()
                with self._stage("The leader is killed"):
                    await self._kill_leader()
                with self._stage("A node is killed"):
                    await self._kill_node()
                with self._stage("The lease is handed over"):
                    await self._hand_over()
                with self._stage("What a watch saw", is_shown=False):
                    await self._compare(watching)
            finally:
                watching.cancel()
                await asyncio.gather(watching, return_exceptions=True)
        self._say.hints("Try next", HINTS)

    # --- steps -----------------------------------------------------------------------------------------------

    async def _start_quorum(self) -> None:
        began_s = time.monotonic()
        with self._say.waiting(f"starting {NODES} nodes"):
            self._quorum.launch()
            await self._quorum.until_ready(STEP_TIMEOUT_S)
        where = ", ".join(self._quorum.endpoints)
        self._say.done(f"[b]{NODES} nodes are ready after {time.monotonic() - began_s:.1f} s[/b]: {where}")
        await self._pace()

    async def _elect(self) -> None:
        with self._say.waiting("the candidates start"):
            for identity in IDENTITIES:
                await self._cast.start(identity)
            leader, elected = await self._cast.expect("elected", STEP_TIMEOUT_S)
            others = [one for one in self._cast.candidates.values() if one is not leader]
            await self._wait_until_queued(others)
        self._record_leader(leader, elected.term)
        took_ms = (elected.at_s - leader.asked_at_s) * 1000
        waiting = " and ".join(one.identity for one in others)
        self._say.done(
            f"[b]{leader.identity} leads, term {elected.term}[/b]: elected {took_ms:.0f} ms after asking; "
            f"{waiting} wait"
        )
        await self._check_term(0)
        await self._pace()

    async def _kill_leader(self) -> None:
        dead, old_term = self._leader, self._term
        last = await self._cast.ask(dead, "report", "report", STEP_TIMEOUT_S)
        killed_at_s = time.monotonic()
        self._cast.kill(dead)
        self._say.print_fault(
            f"SIGKILL to {dead.identity} (process {dead.process.pid}), which releases nothing: the lease must expire"
        )
        taking_over = asyncio.create_task(self._cast.expect("elected", STEP_TIMEOUT_S + self._duration_s))
        try:
            await self._show_running_out(taking_over, dead)
            leader, elected = await taking_over
        finally:
            taking_over.cancel()
        _check(
            elected.at_s >= last.at_s + last.remaining_s,
            f"{leader.identity} became the leader while the lease of {dead.identity} was still valid",
        )
        self._record_leader(leader, elected.term)
        took_ms = (elected.at_s - killed_at_s) * 1000
        self._say.done(
            f"[b]{leader.identity} took over after {took_ms:.0f} ms, term {elected.term}[/b] "
            f"(the lease lasts {self._duration_s:g} s)"
        )
        await self._check_term(old_term)
        await self._pace()

    async def _kill_node(self) -> None:
        leader, term = self._leader, self._term
        before = await self._cast.ask(leader, "report", "report", STEP_TIMEOUT_S)
        node = next(node for node in self._quorum.nodes if node.endpoint == before.endpoint)
        assert node.process is not None
        self._quorum.kill(node)
        self._say.print_fault(
            f"SIGKILL to {node.name} (process {node.process.pid}), the node that {leader.identity} is connected to"
        )
        moved_to, waited_s = await self._keep_leading(node)
        await self._check_term(0)
        self._say.done(
            f"[b]nobody noticed: {waited_s:.1f} s later {leader.identity} still leads, still term {term}[/b]; "
            f"{moved_to.name} serves it now"
        )
        await self._pace()

    async def _hand_over(self) -> None:
        old, old_term = self._leader, self._term
        old.is_expected_to_end = True
        released = await self._cast.ask(old, "release", "released", STEP_TIMEOUT_S)
        leader, elected = await self._cast.expect("elected", STEP_TIMEOUT_S)
        took_s = elected.at_s - released.at_s
        _check(took_s >= 0, f"{leader.identity} became the leader before {old.identity} released the lease")
        _check(took_s < self._duration_s / 2, f"the handover took {took_s:.3f} s: the lease expired instead")
        self._record_leader(leader, elected.term)
        self._say.done(
            f"{old.identity} releases it, [b]{leader.identity} leads {took_s * 1000:.1f} ms later, "
            f"term {elected.term}[/b], with two of three nodes"
        )
        await self._check_term(old_term)
        await self._pace()

    async def _compare(self, watching: asyncio.Task[None]) -> None:
        async with _limit("the watch did not report the last election"):
            while not any(one.term == self._term and one.holder for one in self._seen):
                _check(not watching.done(), "the watch ended")
                await asyncio.sleep(POLL_S)
        seen = [(one.term, one.holder.name) for one in self._seen if one.holder is not None]
        _check(seen == self._told, f"the candidates reported {self._told}, but the watch saw {seen}")
        first_ms = self._seen[0].at_ms
        rows = []
        for one in self._seen:
            holder = f"[bold]{one.holder.name}[/bold]" if one.holder is not None else "[bright_black]nobody"
            rows.append((f"{(one.at_ms - first_ms) / 1000:.3f}", one.kind, str(one.term), holder))
        self._say.table("The transitions, as a watch reported them", ("seconds>", "what", "term>", "leader"), rows)

    # --- what the steps share --------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _stage(self, title: str, *, is_shown: bool = True) -> Iterator[None]:
        self._step += 1
        if is_shown:
            self._say.step(self._step, title)
        try:
            yield
        except LeaderLeaseError as error:
            raise DemoFailed(f"step {self._step} ({title.lower()}) failed: {error}") from error

    def _record_leader(self, leader: CandidateProcess, term: int) -> None:
        _check(term > self._term, f"{leader.identity} was elected with term {term} after term {self._term}")
        self._leader = leader
        self._term = term
        self._told.append((term, leader.identity))

    async def _check_term(self, old_term: int) -> None:
        """Check that the quorum accepts the current term and refuses the previous one, ``old_term``."""
        _check(bool(await self._client.verify(LEASE, self._term)), f"term {self._term} is not current")
        if old_term:
            _check(not await self._client.verify(LEASE, old_term), f"term {old_term} is still accepted")
            self._say.done(f"a majority says: term {self._term} is current, term {old_term} is [b]refused[/b]")

    async def _wait_until_queued(self, candidates: list[CandidateProcess]) -> None:
        """Wait until these candidates have requested the lease, so that they are queued when the leader is killed."""
        async with _limit("a candidate did not request the lease"):
            for candidate in candidates:
                await candidate.has_asked.wait()

    async def _show_running_out(self, until: asyncio.Task[object], dead: CandidateProcess) -> None:
        with self._say.bar() as bar:
            while not until.done():
                info = await self._client.get(LEASE)
                remaining_s = (info.remaining_ms or 0) / 1000 if info is not None and info.term == self._term else 0.0
                label = f"what is left of {dead.identity}'s lease"
                bar.show(label, remaining_s / self._duration_s, f"{remaining_s:.2f} s")
                await asyncio.wait({until}, timeout=POLL_S)

    async def _keep_leading(self, dead: LocalNode) -> tuple[LocalNode, float]:
        """Check that the leader keeps its lease for two lease durations after its node is killed.

        Returns:
            The node that the leader reconnected to, and the elapsed time in seconds.
        """
        leader = self._leader
        began_s = time.monotonic()
        with self._say.bar() as bar:
            while True:
                report = await self._cast.ask(leader, "report", "report", STEP_TIMEOUT_S)
                _check(report.term == self._term and report.remaining_s > 0, f"{leader.identity} lost the lease")
                waited_s = report.at_s - began_s
                served = next((n for n in self._quorum.nodes if n.endpoint == report.endpoint and n is not dead), None)
                if waited_s > 2 * self._duration_s and served is not None:
                    return served, waited_s
                _check(
                    waited_s < STEP_TIMEOUT_S + 2 * self._duration_s, "the session did not reconnect to another node"
                )
                label = f"{leader.identity} renews at {served.name if served else '...'}"
                bar.show(label, report.remaining_s / self._duration_s, f"{report.remaining_s:.2f} s")
                await asyncio.sleep(POLL_S)

    async def _watch(self) -> None:
        async for transition in self._client.watch(LEASE):
            self._seen.append(transition)

    async def _pace(self) -> None:
        if self._say.is_live:
            await asyncio.sleep(PACE_S)


def _check(is_so: bool, otherwise: str) -> None:
    if not is_so:
        raise DemoFailed(otherwise)


@contextlib.asynccontextmanager
async def _limit(otherwise: str) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(STEP_TIMEOUT_S):
            yield
    except TimeoutError:
        raise DemoFailed(f"{otherwise} within {STEP_TIMEOUT_S:g} s") from None
