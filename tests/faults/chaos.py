"""Runs real nodes and candidates through a schedule of overlapping faults that is generated from a seed.

The schedule is deterministic, but process timing varies between runs. ``test_chaos.py`` is the entry point: ``make
chaos MINUTES=5 SEED=7``.
"""

import asyncio
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import leaderlease
from faults.faults import KINDS, LEASES, Field, Kind, Steps, Which
from leaderlease.base.parsing.times import parse_duration
from leaderlease.client.sdk import NodeClient
from leaderlease.wire.session import LeaseInfo
from support.breaking import WallClock, tmpfs
from support.checkers import history as facts
from support.checkers.belief import check_belief
from support.checkers.history import Event
from support.checkers.linear import check_linearizable
from support.checkers.progress import check_progress
from support.checkers.reports import check_agreement, check_honesty, late_grants
from support.checkers.terms import check_durability, check_fence, check_tokens
from support.network import Network
from support.plot import Picture, Span, Track
from support.processes import Holder, Node, Quorum, boot_ms
from support.waiting import until

LOCK = "chaos/lock"
"""A permanent lock whose holder is never killed."""
CANDIDATES = 3
"""The number of candidates per lease, each on its own machine."""
IN_USE = 0.8
"""The probability that a run uses a given kind of fault. The mix varies because one fault can mask another."""
WEIGHTS = (1, 3, 9)
PAUSE_S = (0.05, 1.5)
"""The range of delays between the starts of two faults."""
CALM_S = 6.0
"""The recovery time between faults, which ensures that the availability guarantee applies to the next fault."""
BURST_S = 15.0
"""How long faults overlap before a recovery time. Without it, some schedules never leave a majority."""
FIVE_NODES = 0.25
"""The fraction of runs that use five nodes instead of three."""
AT_ONCE = {3: (1, 2, 3), 5: (2, 3, 4)}
"""The possible limits on concurrent faults, by cluster size. Each run picks one at random."""
PROGRESS_BOUND_MS, PROGRESS_MAX_S = 15_000.0, 180.0
"""The recovery time allowed after the faults, in addition to the lease duration.

Nodes must start, and peers and clients must reconnect (2 s each for the idle timeout and the backoff).
"""
ALONE_S, ALONE_TRIES = 3.0, 5
"""How long and how many times a fault type that had no effect is retried in isolation before the run fails."""
OBSERVE_PERIOD_S = 0.05
DISK_SIZE = "8m"
"""The disk size, chosen to be smaller than a full-size log, which would delay the detection of a full disk."""
OFF_MS = 60_000.0


@dataclass(frozen=True)
class Planned:
    """A scheduled fault. No concurrent fault may affect the resources in ``touches``."""

    begin_s: float
    end_s: float
    kind: Kind
    target: Any
    touches: frozenset[str]
    beats: int

    def may_overlap(self, other: Planned) -> bool:
        """Return whether the two faults can be active at the same time."""
        ends_first = min(self, other, key=lambda fault: fault.end_s)
        return not self.touches & other.touches and not ends_first.kind.needs_calm

    def moments(self) -> list[float]:
        """Return the times of the fault's steps, evenly spaced between its start and end."""
        return [self.begin_s + (self.end_s - self.begin_s) * beat / self.beats for beat in range(self.beats + 1)]


@dataclass(frozen=True)
class Carried:
    """A fault that has been injected, with its target and time span."""

    kind: Kind
    target: Any
    span: Span

    @property
    def times_ms(self) -> tuple[float, float]:
        """The start and end times of the fault."""
        return self.span.begin_ms, self.span.end_ms


@dataclass(frozen=True)
class Schedule:
    """The cluster size and the faults generated from a seed."""

    seed: int
    nodes: int
    faults: list[Planned]

    @property
    def kinds(self) -> list[Kind]:
        """The kinds of fault in this schedule."""
        names = {fault.kind.name for fault in self.faults}
        return [kind for kind in KINDS if kind.name in names]

    @property
    def candidates(self) -> list[Which]:
        """The lease and machine of every candidate."""
        return [(lease, machine) for lease in LEASES for machine in range(CANDIDATES)]


def plan(seed: int, seconds: float) -> Schedule:
    """Generate a schedule that uses each selected kind of fault once, then picks kinds at random by weight."""
    chance = random.Random(seed)
    nodes = 5 if chance.random() < FIVE_NODES else 3
    at_once = chance.choice(AT_ONCE[nodes])
    schedule = Schedule(seed, nodes, [])
    kinds = [kind for kind in KINDS if chance.random() < IN_USE] or list(KINDS)
    weights = [chance.choice(WEIGHTS) for _ in kinds]
    first = chance.sample(kinds, len(kinds))
    at_s, burst_end_s = 0.0, BURST_S
    while at_s < seconds:
        active = [fault for fault in schedule.faults if fault.end_s >= at_s]
        kind = first[-1] if first else chance.choices(kinds, weights)[0]
        target, touches = _target(chance, kind, schedule)
        span_s, beats = chance.uniform(*kind.span_s), chance.randint(*kind.beats)
        drawn = Planned(at_s, at_s + span_s, kind, target, touches, beats)
        if len(active) < at_once and all(drawn.may_overlap(fault) for fault in active):
            del first[-1:]
            schedule.faults.append(drawn)
        at_s += chance.uniform(*PAUSE_S)
        if at_s > burst_end_s:
            at_s = max(at_s, *(fault.end_s + CALM_S for fault in schedule.faults))
            burst_end_s = at_s + BURST_S
    return schedule


def plan_one_by_one(seed: int) -> Schedule:
    """Generate a three-node schedule that runs every kind of fault once, with recovery time in between."""
    chance = random.Random(seed)
    schedule = Schedule(seed, 3, [])
    at_s = CALM_S
    for kind in chance.sample(KINDS, len(KINDS)):
        target, touches = _target(chance, kind, schedule)
        schedule.faults.append(Planned(at_s, at_s + kind.span_s[1], kind, target, touches, kind.beats[1]))
        at_s += kind.span_s[1] + CALM_S
    return schedule


def _target(chance: random.Random, kind: Kind, schedule: Schedule) -> tuple[Any, frozenset[str]]:
    """Pick a random target for a fault, and return it with the names of the affected resources."""
    number = chance.randrange(schedule.nodes)
    match kind.target:
        case "nodes":
            return number, frozenset(f"node {i}" for i in range(schedule.nodes))
        case "pair":
            one, other = chance.sample(range(schedule.nodes), 2)
            return (one, other), frozenset((f"machine {one}", f"machine {other}"))
        case "holder":
            which = chance.choice(schedule.candidates)
            return which, frozenset((f"holder {which}",))
    return number, frozenset((f"{kind.target} {number}",))


class Chaos:
    """Executes a fault schedule.

    Attributes:
        counts: The number of faults started, by kind.
        effects: The number of observed effects, such as dropped packets, by kind.
        spans: The time span of each fault, for the plot.
        carried: Each span with its kind and target, for checking the availability guarantee.
    """

    def __init__(self, field: Field, schedule: Schedule) -> None:
        self._field = field
        self.schedule = schedule
        self.counts: Counter[str] = Counter()
        self.effects: Counter[str] = Counter()
        self.spans: list[Span] = []
        self.carried: list[Carried] = []

    def run(self) -> None:
        """Inject and heal all scheduled faults. If a kind of fault had no effect, retry it in isolation."""
        self._carry_out(self.schedule.faults)
        chance = random.Random(self.schedule.seed)
        for kind in self.schedule.kinds:
            for _ in range(ALONE_TRIES):
                if not self.effects[kind.name]:
                    self._field.quorum.wait_ready()
                    target, touches = _target(chance, kind, self.schedule)
                    self._carry_out([Planned(0.0, ALONE_S, kind, target, touches, kind.beats[1])])

    def _carry_out(self, faults: Sequence[Planned]) -> None:
        """Run each step at its scheduled time, or as soon as the preceding steps have finished."""
        moments = sorted((at_s, number) for number, fault in enumerate(faults) for at_s in fault.moments())
        running: dict[int, tuple[Steps, Span]] = {}
        start_s = time.monotonic()
        try:
            for at_s, number in moments:
                time.sleep(max(0.0, start_s + at_s - time.monotonic()))
                if number not in running:
                    running[number] = self._begin(faults[number])
                self._step(faults[number].kind, *running[number])
                if faults[number].kind.needs_calm and at_s == faults[number].moments()[-1]:
                    # Shift the schedule so that a slow membership change does not shorten later faults.
                    start_s = time.monotonic() - at_s
        finally:
            for steps, _ in running.values():
                steps.close()

    def _begin(self, fault: Planned) -> tuple[Steps, Span]:
        self.counts[fault.kind.name] += 1
        span = Span(fault.kind.name, sorted(fault.touches), boot_ms())
        self.spans.append(span)
        self.carried.append(Carried(fault.kind, fault.target, span))
        return fault.kind.run(self._field, fault.target, fault.beats), span

    def _step(self, kind: Kind, steps: Steps, span: Span) -> None:
        try:
            next(steps)
        except StopIteration as end:
            self.effects[kind.name] += end.value
            span.end_ms = boot_ms()


# --- nodes, candidates and observers ---


@contextmanager
def built(folder: Path, schedule: Schedule) -> Iterator[Field]:
    """Create machines with their own disks and wall clocks, start the nodes, and clean up on exit."""
    with ExitStack() as stack:
        network = Network(schedule.nodes)
        stack.callback(network.close)
        disks = [folder / f"disk-{i}" for i in range(schedule.nodes)]
        for disk in disks:
            stack.enter_context(tmpfs(disk, DISK_SIZE))
        clocks = [WallClock(folder / f"clock-{i}", delay_s=1) for i in range(schedule.nodes)]
        for place, clock in zip(network.places, clocks, strict=True):
            place.environment |= clock.environment
        quorum = Quorum(
            folder, places=network.places, own=network.own, is_on_hosts=True, options=("--bootstrap", "--join")
        )
        stack.callback(quorum.close)
        for node, disk in zip(quorum.nodes, disks, strict=True):
            node.data = disk / "data"
        quorum.start()
        yield Field(quorum, network, disks, clocks, schedule.seed)


def start_candidates(field: Field, schedule: Schedule) -> None:
    """Start the regular candidates, one nonblocking candidate, and the holder of the permanent lock."""
    for which in schedule.candidates:
        field.hold(which)
    field.quorum.hold("chaos/second", "--duration", "1s", "--hold", "0", "0.5", "--ask", at=2)
    field.quorum.hold(LOCK, "--duration", "never", at=1).wait(facts.Kind.BELIEVE)


class Observer(threading.Thread):
    """Polls one node for the holder of each lease."""

    def __init__(self, node: Node, field: Field) -> None:
        super().__init__(daemon=True)
        self.events: list[Event] = []
        self.stop = threading.Event()
        self._node = node
        self._field = field
        self._seen: set[tuple[str, int]] = set()

    def run(self) -> None:
        self._node.place.enter()
        asyncio.run(self._watch())

    async def _watch(self) -> None:
        async with NodeClient(self._node.endpoint, timeout=1.0, wait=60.0) as client:
            while not self.stop.is_set():
                for lease in (*LEASES, LOCK):
                    began_ms = boot_ms()
                    with suppress(leaderlease.LeaderLeaseError):
                        self._note(began_ms, await client.get(lease))
                await asyncio.sleep(OBSERVE_PERIOD_S)

    def _note(self, began_ms: float, found: LeaseInfo | None) -> None:
        if found is None or found.state != "held" or found.holder is None:
            return
        self.events.append(
            Event(
                at_ms=boot_ms(),
                kind=facts.Kind.CHOSEN,
                lease=found.name,
                nonce=found.holder.nonce,
                term=found.term,
                node=self._node.name,
                began_ms=began_ms,
            )
        )
        if (found.name, found.term) not in self._seen:
            self._seen.add((found.name, found.term))
            self._field.off += abs(found.acquired_at_ms - time.time() * 1000) > OFF_MS


@contextmanager
def observed(field: Field) -> Iterator[list[Observer]]:
    """Run an observer for every node while the context is active."""
    observers = [Observer(node, field) for node in field.nodes]
    for observer in observers:
        observer.start()
    try:
        yield observers
    finally:
        for observer in observers:
            observer.stop.set()
        for observer in observers:
            observer.join()


# --- results ---


def wait_for_progress(field: Field) -> tuple[float, float]:
    """Wait until every lease has been granted again or the time limit has passed.

    Time that a process spends waiting for a CPU extends the limit, because the guarantee excludes overloaded machines.

    Returns: The start time of the wait, and the limit in milliseconds within which leases must be granted.
    """
    healed_ms = boot_ms()
    processes = [*field.nodes, *field.quorum.holders]
    before_ms = sum(process.starved_ms() for process in processes)

    def bound_ms() -> float:
        return PROGRESS_BOUND_MS + sum(process.starved_ms() for process in processes) - before_ms

    def missing() -> set[str]:
        events = field.quorum.history()
        return LEASES.keys() - {e.lease for e in events if e.kind is facts.Kind.BELIEVE and e.at_ms > healed_ms}

    until("leases are held again", lambda: not missing() or boot_ms() > healed_ms + bound_ms(), PROGRESS_MAX_S)
    waited_s = (boot_ms() - healed_ms) / 1000
    print(
        f"{waited_s:.1f} s after the faults these are not held again: {missing() or 'none'}; bound {bound_ms():.0f} ms"
    )
    return healed_ms, bound_ms()


def nonces(lives: Sequence[Holder]) -> set[str]:
    """Return the nonces used by all processes of one candidate."""
    return {event.nonce for life in lives for event in life.history()}


def check_all(history: Sequence[Event], healed_ms: float, bound_ms: float, disks: Sequence[dict[str, int]]) -> None:
    """Run all checkers on the history of a chaos run."""
    check_belief(history)
    check_tokens(history)
    check_fence(history)
    check_agreement(history)
    check_honesty(history, may_be_late=True)
    print(f"{len(late_grants(history))} grants came too late for a candidate that another node had served")
    check_durability(history, disks)
    check_linearizable(history)
    wanted = {lease: float(parse_duration(duration) or 0) for lease, duration in LEASES.items()}
    check_progress(history, healed_ms, wanted, bound_ms)


def picture(title: str, field: Field, history: Sequence[Event], spans: Sequence[Span]) -> Picture:
    """Return a timeline plot of the holders and faults in the run."""
    tracks = [
        Track(lease, f"client {machine}", nonces(lives), f"holder {(lease, machine)}")
        for (lease, machine), lives in field.holders.items()
    ]
    known = {nonce for track in tracks for nonce in track.nonces}
    others: dict[str, set[str]] = {}
    for event in history:
        if event.kind is facts.Kind.BELIEVE and event.nonce not in known:
            others.setdefault(event.lease, set()).add(event.nonce)
    tracks += [Track(lease, "asks, never waits", found) for lease, found in others.items() if lease != LOCK]
    tracks += [Track(lease, "keeps it", found) for lease, found in others.items() if lease == LOCK]
    tracks.sort(key=lambda track: [*LEASES, LOCK].index(track.lease))
    times = [event.at_ms for event in history] or [boot_ms()]
    notes = {lease: f"ends {duration} after its last renewal" for lease, duration in LEASES.items()}
    return Picture(title, history, tracks, spans, min(times), max(times), {**notes, LOCK: "never ends"})
