"""The faults that the chaos tests inject.

Each fault is a generator that runs one step per ``yield``. It returns the number of effects it had, such as paused
processes, dropped packets or failed writes.
"""

import random
import signal
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Any

from faults import changes
from leaderlease.errors import DiskFailed
from leaderlease.node.storage.ownership import HEARTBEAT_S, PROOF_S
from leaderlease.paxos.lease import RHO_PPM_DEFAULT
from support.breaking import FSYNC, Tracer, WallClock, clock_rate, fill
from support.network import Network
from support.processes import Holder, Node, Quorum, boot_ms
from support.waiting import PATIENCE_S, POLL_S

Steps = Generator[None, None, int]
Which = tuple[str, int]
"""Identifies a candidate by lease name and machine index."""

LEASES = {"chaos/short": "300ms", "chaos/second": "1s", "chaos/long": "3s"}
HOLD_S = ("0.2", "2.5")
"""The minimum and maximum time for which a holder works before it releases the lease."""

MOMENT_S = (0.05, 3.0)
WHILE_S = (1.0, 3.0)
"""Ranges of fault durations. ``WHILE_S`` is long enough for some data to be written and sent."""
LONG_S = (3.0, 6.0)
ONCE = (1, 1)
OFTEN = (3, 8)
STEADILY = (10, 20)
"""The minimum and maximum number of steps in a fault."""
LOSSY_SHARE = 0.15
SLOW_US = 150_000
STALLED_US = 900_000
"""The delay added to each fsync."""
STEPS = ("+400d", "-400d", "+3h", "-20m", "+0.9s")
RATE_PPM = int(0.9 * RHO_PPM_DEFAULT)


@dataclass
class Field:
    """The system under test, into which faults are injected.

    Attributes:
        disks: A separate file system for each node.
        clocks: The wall clock of each machine.
        holders: All processes started for each candidate, oldest first, by lease and machine.
        seed: The seed for the candidates' random choices.
        off: The number of grants whose timestamp was off by minutes, which shows that clock steps took effect.
    """

    quorum: Quorum
    network: Network
    disks: list[Path]
    clocks: list[WallClock]
    seed: int
    holders: dict[Which, list[Holder]] = field(default_factory=dict)
    off: int = 0

    @property
    def nodes(self) -> list[Node]:
        """The nodes of all machines, in order."""
        return self.quorum.nodes

    def launch(self, *nodes: Node) -> None:
        """Restart nodes that have exited."""
        for node in nodes:
            assert not node.is_running
            self.quorum.launch(node)

    def hold(self, which: Which) -> None:
        """Start or restart a candidate that repeatedly acquires the lease, writes for a while, and releases it."""
        lease, machine = which
        lives = self.holders.setdefault(which, [])
        seed = random.Random(f"{self.seed} {which} {len(lives)}").getrandbits(32)
        resource = self.quorum.folder / f"{lease.replace('/', '-')}.writes.jsonl"
        options = ("--duration", LEASES[lease], "--hold", *HOLD_S, "--seed", str(seed), "--resource", str(resource))
        lives.append(self.quorum.hold(lease, *options, at=machine))


class Harm(Enum):
    """The impact of a fault, as declared to the availability checker.

    - MEASURED: Nothing is declared, because node exits, pauses and slow disks are measured directly.
    - LEAVES: The node is asked to stop, or its disk fails.
    - PAIR: Two machines may be unable to reach each other.
    - MACHINES: One machine may be partitioned from the other machines.
    - CABLE: One machine may lose all connectivity, even to the process that holds leases throughout the run.
    - REPLACED: One member is replaced.
    - RESIZED: Two members are removed and added back.
    """

    MEASURED = auto()
    LEAVES = auto()
    PAIR = auto()
    MACHINES = auto()
    CABLE = auto()
    REPLACED = auto()
    RESIZED = auto()


@dataclass(frozen=True)
class Kind:
    """One kind of fault.

    Attributes:
        name: The display name.
        target: The type of target: "node", "nodes" (all), "machine" (its link), "pair", "clock" or "holder".
        run: Injects and heals the fault: (field, target, beats) -> steps.
        span_s: The range of times between the first step and the last.
        beats: The range for the number of intervals between steps.
        needs_calm: Whether the last step waits for the quorum. If so, no other fault may outlast this one.
    """

    name: str
    target: str
    run: Callable[[Field, Any, int], Steps]
    span_s: tuple[float, float] = MOMENT_S
    beats: tuple[int, int] = ONCE
    needs_calm: bool = False
    harm: Harm = Harm.MEASURED


# --- processes -------------------------------------------------------------------------------------------------------


def kill_node(f: Field, i: int, beats: int) -> Steps:
    """Kill a node with SIGKILL and restart it. Unsent messages are lost, but unsynced writes are not."""
    f.nodes[i].kill()
    yield
    f.launch(f.nodes[i])
    return 1


def restart_node(f: Field, i: int, beats: int) -> Steps:
    """Stop a node gracefully with SIGTERM and restart it."""
    node = f.nodes[i]
    node.signal(signal.SIGTERM)
    yield
    # A node that has just started may not have installed its SIGTERM handler yet.
    assert node.exit_code() in (0, -signal.SIGTERM), node.tail()
    f.launch(node)
    return 1


def _go_on(f: Field, i: int, stopped_ms: float) -> None:
    """Resume a paused node. If the pause was so long that the node might exit, restart the node instead."""
    if boot_ms() - stopped_ms > 1_000 * (PROOF_S - 1.5 * HEARTBEAT_S):
        f.nodes[i].kill()
        f.launch(f.nodes[i])
    else:
        f.nodes[i].go_on()


def stop_node(f: Field, i: int, beats: int) -> Steps:
    """Pause a node with SIGSTOP, leaving its connections open."""
    f.nodes[i].pause()
    stopped_ms = boot_ms()
    yield
    _go_on(f, i, stopped_ms)
    return 1


def stutter(f: Field, i: int, beats: int) -> Steps:
    """Pause and resume a node repeatedly to simulate an overloaded machine."""
    stopped_ms = boot_ms()
    for beat in range(beats):
        if beat % 2 == 0:
            f.nodes[i].pause()
            stopped_ms = boot_ms()
        else:
            _go_on(f, i, stopped_ms)
        yield
    if beats % 2:
        _go_on(f, i, stopped_ms)
    return (beats + 1) // 2


def storm(f: Field, i: int, beats: int) -> Steps:
    """Kill and restart a node repeatedly, including during its startup."""
    for _ in range(beats):
        f.nodes[i].kill()
        f.launch(f.nodes[i])
        yield
    return beats


def kill_all(f: Field, i: int, beats: int) -> Steps:
    """Kill all nodes at the same time and restart them from their disks."""
    for node in f.nodes:
        node.kill()
    yield
    f.launch(*f.nodes)
    return len(f.nodes)


def kill_holder(f: Field, which: Which, beats: int) -> Steps:
    """Kill and restart a holder. The killed process counts as the holder until its lease expires."""
    f.holders[which][-1].kill()
    yield
    f.hold(which)
    return 1


def stop_holder(f: Field, which: Which, beats: int) -> Steps:
    """Pause a holder. After resuming, the holder must detect the expiry of its lease without contacting a node."""
    f.holders[which][-1].pause()
    yield
    f.holders[which][-1].go_on()
    return 1


# --- network ---------------------------------------------------------------------------------------------------------


def _cut(f: Field, pairs: list[tuple[int, int]], share: float = 1.0) -> Steps:
    f.network.count()
    before = sum(f.network.dropped[pair] for pair in pairs)
    for source, target in pairs:
        f.network.cut_one_way([source], [target], share)
    yield
    for source, target in pairs:
        f.network.mend([source], [target])
    return sum(f.network.dropped[pair] for pair in pairs) - before


def isolate(f: Field, i: int, beats: int) -> Steps:
    """Partition one machine from all others in both directions."""
    others = [other for other in range(len(f.nodes)) if other != i]
    return _cut(f, [*((i, other) for other in others), *((other, i) for other in others)])


def cut_pair(f: Field, pair: tuple[int, int], beats: int) -> Steps:
    """Partition two machines from each other. Both can still reach the rest."""
    return _cut(f, [pair, pair[::-1]])


def deafen(f: Field, pair: tuple[int, int], beats: int) -> Steps:
    """Drop the traffic from one machine to another, in that direction only."""
    return _cut(f, [pair])


def mute(f: Field, i: int, beats: int) -> Steps:
    """Drop the outgoing traffic of one machine to all others, but not its incoming traffic."""
    return _cut(f, [(i, other) for other in range(len(f.nodes)) if other != i])


def lose_some(f: Field, i: int, beats: int) -> Steps:
    """Drop a random fraction of a machine's incoming and outgoing packets."""
    others = [other for other in range(len(f.nodes)) if other != i]
    return _cut(f, [*((i, other) for other in others), *((other, i) for other in others)], LOSSY_SHARE)


def flap(f: Field, i: int, beats: int) -> Steps:
    """Take a machine's link down and up repeatedly."""
    before = f.network.unplugged(i)
    for beat in range(beats):
        if beat % 2 == 0:
            f.network.unplug(i)
        else:
            f.network.plug(i)
        yield
    f.network.plug(i)
    return f.network.unplugged(i) - before


def slow_link(f: Field, i: int, beats: int) -> Steps:
    """Throttle a machine's link so that packets queue up and are dropped when the queue is full."""
    f.network.slow_down(i)
    yield
    return f.network.speed_up(i)


# --- disks -----------------------------------------------------------------------------------------------------------


def _trace(f: Field, i: int, calls: str, injection: str) -> Generator[None, None, Tracer]:
    tracer = Tracer(f.nodes[i], calls, injection, f.quorum.folder / f"strace-{i}.log")
    try:
        yield
    finally:
        tracer.detach()
    return tracer


def fail_call(f: Field, i: int, beats: int, calls: str, injection: str) -> Steps:
    """Make a disk system call fail. The node must exit with the ``DiskFailed`` code on the first failure (R9)."""
    node = f.nodes[i]
    tracer = yield from _trace(f, i, calls, injection)
    if tracer.count:
        assert node.exit_code() == DiskFailed.exit_code, node.tail()
        f.launch(node)
    return tracer.count


def fill_disk(f: Field, i: int, beats: int) -> Steps:
    """Fill a node's disk, then free the space and restart the node.

    If the node wrote nothing while the disk was full, it shuts down normally.
    """
    node = f.nodes[i]
    filler = fill(f.disks[i])
    yield
    filler.unlink()
    if node.is_running:
        node.signal(signal.SIGTERM)
    code = node.exit_code()
    assert code in (0, -signal.SIGTERM, DiskFailed.exit_code), node.tail()
    f.launch(node)
    return int(code == DiskFailed.exit_code)


def slow_disk(f: Field, i: int, beats: int, delay_us: int) -> Steps:
    """Delay each fsync by ``delay_us``."""
    tracer = yield from _trace(f, i, FSYNC, f"delay_enter={delay_us}")
    return tracer.count


# --- clocks ----------------------------------------------------------------------------------------------------------


def step_wall_clock(f: Field, i: int, beats: int) -> Steps:
    """Step a wall clock forward and backward. This must affect only displayed timestamps."""
    before = f.off
    for beat in range(beats):
        f.clocks[i].set(STEPS[(i + beat) % len(STEPS)])
        yield
    f.clocks[i].set("+0")
    return f.off - before


def change_rate(f: Field, i: int, beats: int, ppm: int) -> Steps:
    """Restart a node with all its clocks running fast or slow by less than ρ, then restart it normally."""
    node = f.nodes[i]
    node.kill()
    node.environment = clock_rate(ppm)
    f.launch(node)
    yield
    assert node.process is not None
    is_wrong = "libfaketime" in Path(f"/proc/{node.process.pid}/maps").read_text()
    node.kill()
    node.environment = {}
    f.launch(node)
    return int(is_wrong)


# --- members ---------------------------------------------------------------------------------------------------------


def change_members(f: Field, i: int, beats: int, change: Callable[[Quorum, Node], changes.Change]) -> Steps:
    """Run a membership change one step at a time, and kill and restart one remaining member at a random step."""
    steps = change(f.quorum, f.nodes[i])
    stays, killed_at = f.nodes[(i + 1) % len(f.nodes)], random.Random(f"{f.seed} {i} {beats}").randrange(beats)
    for beat in range(beats):
        next(steps, None)
        if beat == killed_at:
            stays.kill()
            f.launch(stays)
        yield
    deadline_s = time.monotonic() + PATIENCE_S
    for awaited in steps:
        assert time.monotonic() < deadline_s, f"the change is still waiting after {PATIENCE_S:g} s: {awaited}"
        time.sleep(POLL_S)
    return 1


def _changing(name: str, change: Callable[[Quorum, Node], changes.Change], harm: Harm) -> Kind:
    return Kind(name, "nodes", partial(change_members, change=change), LONG_S, STEADILY, needs_calm=True, harm=harm)


KINDS = (
    Kind("node killed", "node", kill_node),
    Kind("node restarted", "node", restart_node, harm=Harm.LEAVES),
    Kind("node stopped", "node", stop_node),
    Kind("node stutters", "node", stutter, beats=OFTEN),
    Kind("restart storm", "node", storm, WHILE_S, OFTEN),
    Kind("all nodes killed", "nodes", kill_all, (0.05, 0.5)),
    Kind("holder killed", "holder", kill_holder),
    Kind("holder stopped", "holder", stop_holder),
    Kind("machine isolated", "machine", isolate, WHILE_S, harm=Harm.MACHINES),
    Kind("machine mute", "machine", mute, WHILE_S, harm=Harm.MACHINES),
    Kind("pair cut", "pair", cut_pair, WHILE_S, harm=Harm.PAIR),
    Kind("one-way cut", "pair", deafen, WHILE_S, harm=Harm.PAIR),
    Kind("lossy link", "machine", lose_some, WHILE_S, harm=Harm.MACHINES),
    Kind("slow link", "machine", slow_link, WHILE_S, harm=Harm.CABLE),
    Kind("link flaps", "machine", flap, WHILE_S, OFTEN, harm=Harm.CABLE),
    Kind("slow disk", "node", partial(slow_disk, delay_us=SLOW_US), WHILE_S),
    Kind("stalled disk", "node", partial(slow_disk, delay_us=STALLED_US), WHILE_S),
    Kind("fsync fails", "node", partial(fail_call, calls=FSYNC, injection="error=EIO"), WHILE_S, harm=Harm.LEAVES),
    Kind(
        "write fails",
        "node",
        partial(fail_call, calls="pwrite64", injection="error=ENOSPC:when=2+"),
        WHILE_S,
        harm=Harm.LEAVES,
    ),
    Kind("disk full", "node", fill_disk, WHILE_S, harm=Harm.LEAVES),
    Kind("wall clock steps", "clock", step_wall_clock, LONG_S, (2, 4)),
    Kind("clock too fast", "node", partial(change_rate, ppm=RATE_PPM), LONG_S),
    Kind("clock too slow", "node", partial(change_rate, ppm=-RATE_PPM), LONG_S),
    _changing("member replaced", changes.replace, Harm.REPLACED),
    _changing("disk lost", changes.lose_disk, Harm.REPLACED),
    _changing("quorum resized", changes.resize, Harm.RESIZED),
)
"""All kinds of fault that a schedule can contain."""
