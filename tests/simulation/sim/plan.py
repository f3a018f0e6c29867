"""The parameters of a simulator run, derived only from its seed so that the seed reproduces the run.

Each kind of fault is enabled in about half of the runs (swarm testing), because a run without crashes reaches states
that crashes would prevent. A ``Cut`` shrinks a failing run by removing parts of the plan and keeping the rest
unchanged.
"""

import random
from dataclasses import dataclass, field

from leaderlease.paxos.lease import RHO_PPM_DEFAULT, RHO_PPM_WITHOUT_RAW_CLOCK
from leaderlease.wire.session import Spec
from simulation.sim.network import Weather

FAULTS = (
    "kill",
    "kill_soon",
    "power",
    "outage",
    "rollout",
    "pause_node",
    "suspend_node",
    "isolate",
    "one_way",
    "split",
    "swizzle",
    "cut_client",
    "slow_link",
    "slow_disk",
    "fsync_error",
    "full_disk",
    "reset",
    "kill_client",
    "pause_client",
    "suspend_client",
    "bad_disk",
    "old_disk",
    "haste",
    "flap",
    "stranger",
    "noise",
    "cut_link",
    "restart_unchosen",
)
"""Every kind of fault; ``faults.py`` has a function for each."""
FAULT_SHARE = 0.4
"""The fraction of seeds in which each of ``FAULTS`` is enabled."""
FAULTS_DRAWN_WITH_PLAN = 26
"""Each further kind has its own random generator, so adding one changes only the seeds in which it is enabled."""
STORMS = (
    "minority",
    "minority_and_pause",
    "minority_and_stall",
    "minority_and_stall_and_pause",
    "all_nodes_pause",
    "holder_pauses",
    "rolling_restart",
    "restart_then_minority",
    "missed_grants_then_minority",
)
"""Combined faults; ``storms.py`` has a method for each. A run has either these or ``FAULTS``."""
STORM_DIGIT = 5
"""Seeds that end in this digit use the combined faults in ``STORMS``."""
CALLS = ("question", "write_and_leave", "give_up")
"""The client actions that exist for the sake of their answers. See ``answers.py``."""
DEEDS = (
    "release_for_another",
    "ask_elsewhere",
    "cancel",
    "slow_disks",
    "move_while_asked",
    "poll",
    "poll_stale_node",
    "redeclare",
    "redeclare_in_ballot",
    *CALLS,
    "change_members",
)
"""Client actions other than holding leases. ``changes.py`` implements the last one, and ``deeds.py`` the others."""
CHANGES = ("replace", "add", "remove", "move", "resize", "race", "sleep", "compact", "recover")
"""The kinds of membership change."""
MACHINES_MIN = 5
"""The minimum number of node machines in a run with membership changes."""
DEED_SHARE = 0.2
"""The fraction of seeds in which each of ``DEEDS`` is enabled."""
UNCONTENDED_SHARE = 0.2
"""The fraction of seeds in which each lease has one regular client. Waiting candidates hide the paths without them."""
SHELVING_FROM = 500
SHELVING_DIGITS = (0, 1, 2)
"""From that seed on, vacant leases leave memory in the seeds that end in these digits. Most of them change members."""
AMBUSH_FROM = 500
AMBUSH_EVERY = 20
"""From that seed on, the last of every so many seeds has the faults of ``ambushes.py``."""
CALLS_FROM = 500
CALLS_DIGIT = 7
"""From that seed on, the seeds that end in this digit have few faults and many calls."""
SLOW_FROM = 500
SLOW_EVERY = 20
SLOW_REST = 14
"""From that seed on, one of every so many has nodes that are far apart, and may have slow disks."""
DURATIONS_MS = (100, 150, 300, 300, 500, 1_000, 1_000, 2_000, 3_000)


@dataclass(frozen=True)
class Lease:
    """The parameters of one lease in a simulator run."""

    name: str
    duration_ms: int | None
    lock_delay_ms: int = 0
    renew_deadline_ms: int = 0
    retry_period_ms: int = 0

    def spec(self, duration_ms: int | None) -> Spec:
        """Return the lease's declaration with the given duration."""
        deadline_ms, period_ms = self.renew_deadline_ms, self.retry_period_ms
        return Spec(duration_ms, self.lock_delay_ms, renew_deadline_ms=deadline_ms, retry_period_ms=period_ms)


@dataclass(frozen=True)
class Shelving:
    """The lowered limits of a run in which nodes move vacant leases to their disks. See ``vacancies.py``.

    Attributes:
        kept: The number of unused vacant leases that a node keeps in memory.
        page: The number of records in one read.
        stored: The number of vacant leases with which the first disks start.
    """

    kept: int
    sweep_ms: int
    expired_kept_ms: int
    page: int
    digest_ms: int
    stored: int


@dataclass(frozen=True)
class Cut:
    """The parts to remove from a seed's plan. By default, nothing is removed.

    Attributes:
        without: The kinds of fault to disable.
        only: The numbers of the faults to keep, or None for all.
        active_ms: The latest time at which the faults stop.
        clients: The maximum number of clients.
        leases: The leases to keep, or None for all.
    """

    without: tuple[str, ...] = ()
    only: tuple[int, ...] | None = None
    active_ms: float | None = None
    clients: int | None = None
    leases: tuple[str, ...] | None = None

    def variables(self) -> str:
        """Return the ``make sim`` variables that remove the same parts of the plan as this ``Cut``."""
        parts = [
            f"WITHOUT={','.join(self.without)}" if self.without else "",
            f"ONLY={','.join(map(str, self.only)) or 0}" if self.only is not None else "",
            f"ACTIVE_MS={self.active_ms:.3f}" if self.active_ms is not None else "",
            f"CLIENTS={self.clients}" if self.clients is not None else "",
            f"LEASES={','.join(self.leases)}" if self.leases is not None else "",
        ]
        return " ".join(part for part in parts if part)


NOTHING = Cut()


@dataclass
class Plan:
    """The sizes, network conditions, clocks, disks, faults and load of one run."""

    seed: int
    nodes: int
    clients: int
    leases: list[Lease]
    weather: Weather
    rho_ppm: int
    rates: dict[str, tuple[float, float, float]]
    fsync_ms: float
    faults: tuple[str, ...]
    fault_every_ms: float
    active_ms: float
    is_declared: bool
    auto_declare: bool
    hold_ms: float
    patience: float
    handovers: float
    reads_every_ms: float
    drawn: tuple[str, ...] = ()
    deeds: tuple[str, ...] = ()
    only: tuple[int, ...] | None = None
    hosts: list[str] = field(default_factory=list)
    changes: tuple[str, ...] = ()
    spare: int = 0
    """How many of the ``nodes`` machines have no member at first."""
    interruptions: float = 0.0
    """The base probability that a node crashes or is partitioned at each step of a membership change."""
    replace_after_ms: int = 0
    has_storms: bool = False
    is_uncontended: bool = False
    """Whether each lease has one regular client until the faults end. Other clients only poll it."""
    shelving: Shelving | None = None
    has_ambushes: bool = False
    has_calls: bool = False

    @property
    def node_names(self) -> list[str]:
        """The node names: n0, n1 and so on."""
        return [f"n{number}" for number in range(self.nodes)]

    @property
    def client_names(self) -> list[str]:
        """The client names: c0, c1 and so on."""
        return [f"c{number}" for number in range(self.clients)]

    def describe(self) -> str:
        """Return a short, human-readable summary of the plan."""
        leases = ", ".join(f"{one.name} {one.duration_ms or 'never'}" for one in self.leases[:4])
        weather = self.weather
        return (
            f"{self.nodes} nodes, {self.clients} clients, {len(self.leases)} leases ({leases}), "
            f"{'uncontended, ' if self.is_uncontended else ''}{'ambushes, ' if self.has_ambushes else ''}"
            f"{self.active_ms / 1000:.0f} s, {'datagrams' if weather.is_datagram else 'streams'} "
            f"{weather.latency_ms + weather.far_ms:g} ms, fsync {self.fsync_ms:g} ms, rho {self.rho_ppm} ppm, "
            f"a fault every {self.fault_every_ms:.0f} ms of: {' '.join(self.faults) or 'none'}, "
            f"besides: {' '.join(self.deeds + self.changes) or 'nothing'}"
            f"{f', {self.shelving}' if self.shelving else ''}"
        )


def _leases(draw: random.Random) -> list[Lease]:
    many = draw.random() < 0.08
    count = draw.choice([60, 120, 300]) if many else draw.choice([1, 1, 1, 2, 3, 5])
    leases = []
    for number in range(count):
        duration_ms = draw.choice(DURATIONS_MS) if not many else draw.choice([1_000, 3_000])
        is_permanent = draw.random() < 0.12
        delay_ms = draw.choice([50, 200, 1_000]) if draw.random() < 0.15 else 0
        leases.append(Lease(f"sim/l{number}", None if is_permanent else duration_ms, 0 if is_permanent else delay_ms))
    return leases


def _weather(draw: random.Random, shortest_ms: int) -> Weather:
    # Latency spikes last up to 1.5 lease durations, because late messages are more dangerous than lost ones.
    latency_ms = draw.choice([0.1, 0.3, 1.0, 1.0, 3.0, min(20.0, shortest_ms / 12)])
    is_datagram = draw.random() < 0.5
    return Weather(
        latency_ms=latency_ms,
        spike=draw.choice([0.0, 0.001, 0.02, 0.1]),
        spike_ms=shortest_ms * draw.choice([0.1, 0.5, 1.5]),
        is_datagram=is_datagram,
        loss=draw.choice([0.0, 0.02, 0.1, 0.3]) if is_datagram else 0.0,
        doubled=draw.choice([0.0, 0.02, 0.2, 0.5]) if is_datagram else 0.0,
        cut=draw.choice([0.0, 0.1]),
    )


def _rates(draw: random.Random, hosts: list[str], rho: float) -> dict[str, tuple[float, float, float]]:
    """Pick each host's clock rates, often at the limits of the allowed drift. A holder's two clocks may differ."""
    rates = {}
    kind = draw.choice(["true", "ends", "ends", "spread"])
    for host in hosts:
        if kind == "true":
            raw = boot = 1.0
        elif kind == "ends":
            raw = 1 + rho * draw.choice([-1, 1])
            boot = raw if draw.random() < 0.6 else 1 + rho * draw.choice([-1, 1])
        else:
            raw, boot = 1 + rho * draw.uniform(-1, 1), 1 + rho * draw.uniform(-1, 1)
        # The timer clock only determines when checks run, and chrony may slew it by 10%.
        mono = raw * (1 + draw.choice([0.0, 0.0005, -0.0005, 0.05, -0.05]))
        rates[host] = (raw, boot, mono)
    return rates


def _is_on(kind: str, seed: int, share: float = DEED_SHARE) -> bool:
    """Return whether a kind of client action or fault is enabled for ``seed``.

    Each kind has its own random generator, so adding a kind does not affect the others.
    """
    return random.Random(f"{kind} {seed}").random() < share


def _add_changes(plan: Plan, cut: Cut) -> None:
    """Add random membership changes to the plan."""
    draw = random.Random(f"members {plan.seed}")
    more = [f"n{number}" for number in range(plan.nodes, MACHINES_MIN)]
    plan.hosts += more
    plan.rates |= _rates(draw, more, plan.rho_ppm / 1e6)
    plan.nodes += len(more)
    plan.spare = plan.nodes - draw.choice([1, 3, 3, 3, 5])
    plan.changes = tuple(kind for kind in draw.sample(CHANGES, draw.choice([2, 3, 5])) if kind not in cut.without)
    plan.interruptions = draw.choice([0.0, 0.03, 0.1, 0.2])
    plan.replace_after_ms = draw.choice([0, 500])
    # The administrator decides which disks are lost. Without random faults a run gets through more changes.
    is_calm = draw.random() < 0.3
    plan.faults = tuple(fault for fault in plan.faults if fault not in ("bad_disk", "old_disk") and not is_calm)


def _add_storms(plan: Plan, cut: Cut) -> None:
    """Change the plan to use only faults, network conditions and load under which holders must keep their leases."""
    draw = random.Random(f"storms {plan.seed}")
    duration_ms = draw.choice([1_000, 3_000, 3_000])
    declared = draw.choice([(0, 0), (0, 0), (duration_ms * 2 // 3, duration_ms // 6)])
    count = draw.choice([4, 4, 6, 6, 12, 12, 12, 80])
    plan.has_storms = True
    plan.leases = [Lease(f"sim/l{number}", duration_ms, 0, *declared) for number in range(count)]
    plan.clients = min(plan.clients, 3)
    plan.weather = Weather(latency_ms=draw.choice([0.1, 0.3, 1.0]) * duration_ms / 3_000, cut=plan.weather.cut)
    plan.rho_ppm = RHO_PPM_DEFAULT
    plan.rates = _rates(draw, plan.hosts, RHO_PPM_DEFAULT / 1e6)
    plan.fsync_ms = min(plan.fsync_ms, duration_ms / 300)
    plan.drawn = tuple(draw.sample(STORMS, draw.choice([2, 4, len(STORMS)])))
    plan.faults = tuple(storm for storm in plan.drawn if storm not in cut.without)
    plan.deeds = tuple(deed for deed in plan.deeds if deed == "change_members")
    plan.changes = tuple(kind for kind in plan.changes if kind != "recover")
    plan.interruptions = 0.0
    plan.active_ms = (15_000.0 + 15 * duration_ms) * (1 if count < 20 and not plan.changes else 0.5)
    plan.hold_ms = duration_ms * draw.choice([5.0, 50.0, 50.0])
    plan.patience, plan.reads_every_ms = 1.0, 2_000.0


def _add_shelving(plan: Plan) -> None:
    """Make the nodes keep at most one unused vacant lease in memory."""
    draw = random.Random(f"shelves {plan.seed}")
    plan.shelving = Shelving(
        kept=draw.choice([0, 0, 1]),
        sweep_ms=draw.choice([20, 100, 300]),
        expired_kept_ms=draw.choice([0, 0, 300]),
        page=draw.choice([2, 4, 16]),
        digest_ms=draw.choice([700, 2_000]),
        stored=draw.choice([0, 3, 12]),
    )
    # A declared lease stays in memory.
    plan.is_declared, plan.auto_declare = plan.is_declared and draw.random() < 0.15, True


def _shelve(plan: Plan, cut: Cut) -> None:
    """Make vacant leases leave memory, and favor changes of members and compactions."""
    draw = random.Random(f"shelving {plan.seed}")
    plan.leases = plan.leases[:12]
    if draw.random() < 0.6 and "change_members" not in plan.deeds + cut.without:
        plan.deeds += ("change_members",)
        _add_changes(plan, cut)
    if plan.changes and "compact" not in cut.without:
        plan.changes += ("compact",)
    _add_shelving(plan)


def _add_ambushes(plan: Plan, cut: Cut) -> None:
    """Make the plan small and quick, so that many grants meet many changes of members."""
    draw = random.Random(f"ambush plan {plan.seed}")
    plan.has_ambushes, plan.is_uncontended = True, False
    plan.leases = [Lease("sim/l0", draw.choice([150, 300]))]
    plan.clients = min(plan.clients, draw.choice([2, 2, 2, 3]))
    plan.weather = Weather(latency_ms=draw.choice([0.3, 1.0]), is_datagram=True, cut=plan.weather.cut)
    plan.fsync_ms = draw.choice([0.5, 2.0, 10.0])
    if not plan.changes:
        _add_changes(plan, cut)
    plan.deeds = tuple({"change_members"} - {*cut.without})
    plan.changes = tuple(kind for kind in ("compact", "move", *["sway"] * 18) if kind not in cut.without)
    plan.spare, plan.interruptions = plan.nodes - draw.choice([3, 3, 3, 5]), 0.0
    plan.faults = tuple(fault for fault in plan.faults if fault in ("kill", "reset"))
    plan.active_ms, plan.hold_ms, plan.patience, plan.reads_every_ms = 10_000.0, 150.0, 1.0, 2_000.0
    if draw.random() < 0.2:
        _add_shelving(plan)


def _add_calls(plan: Plan, cut: Cut) -> None:
    """Make the plan small and quick, with permanent locks, so that many calls fail and what they leave stays."""
    draw = random.Random(f"calls plan {plan.seed}")
    plan.has_calls, plan.is_uncontended = True, False
    plan.leases = [Lease("sim/l0", None), Lease("sim/l1", draw.choice([None, 3_000])), Lease("sim/l2", 3_000)]
    plan.clients = min(plan.clients, 4)
    plan.weather = Weather(latency_ms=draw.choice([0.3, 1.0, 3.0]), cut=plan.weather.cut)
    plan.fsync_ms = draw.choice([0.5, 2.0, 10.0])
    plan.deeds = tuple(deed for deed in CALLS if draw.random() < 0.7 and deed not in cut.without)
    plan.nodes, plan.changes, plan.spare = min(plan.nodes, draw.choice([3, 3, 3, 5])), (), 0
    plan.drawn = tuple(draw.sample(("cut_link", "restart_unchosen", "kill", "kill_client", "pause_node"), 2))
    plan.faults = tuple(fault for fault in plan.drawn if fault not in cut.without)
    plan.active_ms, plan.fault_every_ms, plan.hold_ms = 10_000.0, 1_500.0, 1_000.0


def _add_slowness(plan: Plan, cut: Cut) -> None:
    """Put the nodes far apart, with the shortest leases that the manual allows for that, and with few faults."""
    draw = random.Random(f"slow plan {plan.seed}")
    far_ms = draw.choice([40, 150, 400])
    plan.weather = Weather(latency_ms=1.0, cut=plan.weather.cut, far_ms=far_ms)
    plan.fsync_ms = draw.choice([2.0, 200.0, 600.0])
    duration_ms = max(1_000, 10 * 2 * far_ms)
    plan.leases = [Lease("sim/l0", duration_ms), Lease("sim/l1", draw.choice([None, 2 * duration_ms]))]
    plan.is_uncontended = False
    plan.deeds = tuple(deed for deed in plan.deeds if deed in CALLS)
    plan.nodes, plan.changes, plan.spare = min(plan.nodes, 5), (), 0
    plan.drawn = tuple(draw.sample(("cut_link", "kill", "kill_client", "pause_node", "reset"), 2))
    plan.faults = tuple(fault for fault in plan.drawn if fault not in cut.without)
    plan.active_ms, plan.fault_every_ms, plan.hold_ms = 10_000.0 + 4 * duration_ms, 2.0 * duration_ms, duration_ms / 2


def make_plan(seed: int, cut: Cut = NOTHING, *, may_have_storms: bool = True) -> Plan:
    """Generate the plan for a seed and apply ``cut`` to it."""
    draw = random.Random(f"plan {seed}")
    leases = _leases(draw)
    shortest_ms = min((one.duration_ms for one in leases if one.duration_ms is not None), default=1_000)
    nodes = draw.choice([3, 3, 3, 3, 5, 5, 7])
    clients = draw.choice([2, 3, 3, 4, 6])
    hosts = [f"n{number}" for number in range(nodes)] + [f"c{number}" for number in range(clients)] + ["op"]
    rho_ppm = draw.choice([RHO_PPM_DEFAULT, RHO_PPM_DEFAULT, RHO_PPM_WITHOUT_RAW_CLOCK])
    weather = _weather(draw, shortest_ms)
    rates = _rates(draw, hosts, rho_ppm / 1e6)
    fsync_ms = draw.choice([0.05, 0.5, 2.0, 10.0, min(60.0, shortest_ms * 0.2)])
    faults = tuple(fault for fault in FAULTS[:FAULTS_DRAWN_WITH_PLAN] if draw.random() < FAULT_SHARE)
    faults += tuple(fault for fault in FAULTS[FAULTS_DRAWN_WITH_PLAN:] if _is_on(fault, seed, FAULT_SHARE))
    seconds = draw.choice([6, 10, 15, 25]) if len(leases) < 20 else 6 if len(leases) < 200 else 3
    plan = Plan(
        seed=seed,
        nodes=nodes,
        clients=clients,
        leases=leases,
        weather=weather,
        rho_ppm=rho_ppm,
        rates=rates,
        fsync_ms=fsync_ms,
        faults=tuple(fault for fault in faults if fault not in cut.without),
        drawn=faults,
        deeds=tuple(deed for deed in DEEDS if deed not in cut.without and _is_on(deed, seed)),
        only=cut.only,
        fault_every_ms=draw.choice([0.5, 1.0, 3.0]) * max(300.0, shortest_ms),
        active_ms=seconds * 1_000.0,
        is_declared=draw.random() < 0.6,
        auto_declare=True,
        hold_ms=shortest_ms * draw.choice([0.2, 1.0, 3.0, 10.0]),
        patience=draw.choice([0.5, 0.9, 1.0]),
        handovers=draw.choice([0.0, 0.2, 0.8]),
        reads_every_ms=draw.choice([100.0, 500.0, 2_000.0]),
        hosts=hosts,
    )
    if "change_members" in plan.deeds:
        _add_changes(plan, cut)
    if seed % 10 == STORM_DIGIT and may_have_storms:
        _add_storms(plan, cut)
    elif random.Random(f"uncontended {seed}").random() < UNCONTENDED_SHARE:
        plan.is_uncontended = True
        plan.deeds += tuple({"poll_stale_node"} - {*plan.deeds, *cut.without})
    if seed >= SHELVING_FROM and seed % 10 in SHELVING_DIGITS:
        _shelve(plan, cut)
    if seed >= AMBUSH_FROM and (seed + 1) % AMBUSH_EVERY == 0:
        _add_ambushes(plan, cut)
    if seed >= CALLS_FROM and seed % 10 == CALLS_DIGIT:
        _add_calls(plan, cut)
    if seed >= SLOW_FROM and seed % SLOW_EVERY == SLOW_REST:
        _add_slowness(plan, cut)
    if plan.is_declared:
        plan.auto_declare = draw.random() < 0.5
    if cut.active_ms is not None:
        plan.active_ms = min(plan.active_ms, cut.active_ms)
    if cut.clients is not None:
        plan.clients = min(plan.clients, cut.clients)
    if cut.leases is not None:
        plan.leases = [lease for lease in plan.leases if lease.name in cut.leases]
    return plan


def plan_of_changes(seed: int, changes: tuple[str, ...], interruptions: float) -> Plan:
    """Return a small plan that performs the given membership changes and has no faults except interrupting them."""
    cut = Cut(without=FAULTS + DEEDS, active_ms=6_000.0, clients=3, leases=("sim/l0", "sim/l1"))
    plan = make_plan(seed, cut, may_have_storms=False)
    _add_changes(plan, cut)
    plan.is_uncontended = False
    plan.deeds, plan.changes, plan.interruptions = ("change_members",), changes, interruptions
    return plan


def plan_of_vacancies(seed: int, changes: tuple[str, ...], interruptions: float) -> Plan:
    """Return a plan as ``plan_of_changes`` does, in which vacant leases leave memory."""
    plan = plan_of_changes(seed, changes, interruptions)
    _add_shelving(plan)
    return plan
