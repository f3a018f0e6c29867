"""The scenarios: the work that every system does. Each returns its figures by name."""

import contextlib
import os
import signal
import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from leaderlease.cli.bench import scenarios
from leaderlease.cli.bench.raw_load import quantile
from leaderlease.cli.bench.scenarios import Argument, Bench, Load, Sizes, fresh
from peers.systems import SYSTEMS, Kubernetes, LeaderLease, Redis, System, ZooKeeper

QUEUE_MS: Final = 150
"""How long a candidate waits before the release. etcd needs up to 100 ms before it serves a new watch."""
CRASH_MS: Final = 2000
"""etcd grants no shorter lease."""
WRAPPED_MS: Final = 60_000
"""So long that an expiry cannot pass for a release."""
SESSION_MS: Final = 9000
"""All clients renew after a third of this, which is the time for which the CPU is measured."""
RIVAL_CLIENTS: Final = 6
"""How many clients take turns on one key."""
SHARED_CLIENTS: Final = 3
"""How many clients the tasks share: one for each server."""
REST_MS: Final = 100
"""The time from a release to the next acquire, in which cores go to sleep and caches get cold."""
LEASES_EACH: Final = 100
APPLICATION: Final = ("sh", "-c", "echo $$; exec cat")
"""It prints its process id, and runs until it is killed or the benchmark ends."""

Figures = dict[str, float]


class Amounts(NamedTuple):
    """How much work there is. ``seconds`` is the length of a measurement; the scenarios take shares of it."""

    clients: int
    renewers: int
    sessions: int
    trials: int
    seconds: float
    java_warm_up_s: float


def amounts(scale: int) -> Amounts:
    """Return the work for ``--scale``, which multiplies clients and trials. 0 only checks that everything works."""
    if not scale:
        return Amounts(clients=6, renewers=3, sessions=6, trials=1, seconds=0.5, java_warm_up_s=1.0)
    return Amounts(
        clients=100 * scale,
        renewers=30 * scale,
        sessions=1000 * scale,
        trials=7 * scale,
        seconds=3.0,
        java_warm_up_s=15.0,
    )


class Trial(Bench, contextlib.ExitStack):
    """One scenario at running servers. Its first endpoint is the leader, and no generator outlives it."""

    def __init__(self, system: System, work: Amounts) -> None:
        sizes = Sizes(crash_trials=work.trials, crash_ms=CRASH_MS)
        Bench.__init__(self, system.endpoints(), None, sizes, system.generator)
        contextlib.ExitStack.__init__(self)
        self.system = system
        self.work = work

    def start(self, kind: str, **arguments: Argument) -> Load:
        if self.system.tls:
            arguments["ca"] = str(self.system.tls.ca)
        load = super().start(kind, **arguments)
        self.callback(load.kill)
        return load


def percentiles(places: Sequence[Sequence[float]]) -> Figures:
    """Summarize latencies from several places. Each counts equally, although a fast place has more samples."""
    count = min(map(len, places))
    pooled = [place[i * len(place) // count] for place in places for i in range(count)]
    return {
        "p50": quantile(pooled, 0.5),
        "p90": quantile(pooled, 0.9),
        "p99": quantile(pooled, 0.99),
        "first_p50": quantile(places[0], 0.5),
        "samples": len(pooled),
    }


def warm_up(trial: Trial) -> Figures:
    """Java compiles while it runs."""
    work = trial.work
    return _library(trial, work.java_warm_up_s if trial.system.name == ZooKeeper.name else work.seconds / 6)


def _library(trial: Trial, seconds: float, *, clients: int | None = None) -> Figures:
    """Acquire and release in many tasks. By default, each has a client of its own."""
    tasks = trial.work.clients
    result = trial.run("library", prefix=fresh("cycle"), tasks=tasks, clients=clients or tasks, seconds=seconds)
    return {**_rate(result), **percentiles(result["took_ms"]), "peak_mib": trial.system.memory_mib("VmHWM")}


def _turns(trial: Trial) -> Figures:
    result = trial.run("turns", prefix=fresh("turn"), clients=RIVAL_CLIENTS, seconds=trial.work.seconds / 2)
    return {**_rate(result), **percentiles(result["took_ms"])}


def _protocol(trial: Trial) -> Figures:
    return _rate(trial.run("cycles", prefix=fresh("cycle"), clients=trial.work.clients, seconds=trial.work.seconds))


def _latency(trial: Trial, kind: str, share: float, **arguments: Argument) -> Figures:
    return percentiles(trial.run(kind, prefix=fresh(kind), seconds=share * trial.work.seconds, **arguments)["took_ms"])


def _renewals(trial: Trial, leases: int) -> Figures:
    work = trial.work
    size = {"sessions": work.renewers, "leases": leases, "seconds": work.seconds / 2}
    return _rate(trial.run("renewals", prefix=fresh("renew"), pace=10 * leases, **size))


def _rate(result: Mapping[str, Any]) -> Figures:
    if result.get("failures"):
        raise RuntimeError(f"{result['failures']} requests failed, so the figure would mean nothing")
    return {"per_second": result["per_second"]}


def _killed_application(trial: Trial) -> Figures:
    names = [f"bench/{fresh('wrapped')}" for _ in range(trial.work.trials)]
    wrappers = [trial.start("wrapper", name=name, duration_ms=WRAPPED_MS, command=APPLICATION) for name in names]
    pids = [_read_pid(wrapper) for wrapper in wrappers]
    followers = [*trial.endpoints[1:], *trial.endpoints[:1]]
    waiting = trial.start("candidates", endpoints=followers, names=names, duration_ms=WRAPPED_MS)
    waiting.wait_for("ready")
    killed = {}
    for name, pid in zip(names, pids, strict=True):
        time.sleep(QUEUE_MS / 1000)
        killed[name] = time.monotonic()
        os.kill(pid, signal.SIGKILL)
    granted = waiting.result()["granted"]
    return {"p50": statistics.median(1000 * (granted[name] - killed[name]) for name in names)}


def _read_pid(wrapper: Load) -> int:
    assert wrapper.process.stdout is not None
    line = wrapper.process.stdout.readline()
    if not line:
        wrapper.wait_for("")  # It has exited, so this raises its error.
    return int(line)


def _sessions(trial: Trial) -> Figures:
    load = trial.start("sessions", prefix=fresh("session"), sessions=trial.work.sessions, duration_ms=SESSION_MS)
    load.wait_for("ready")
    time.sleep(trial.work.seconds / 6)
    start = time.monotonic()
    before_s = trial.system.cpu_s()
    time.sleep(SESSION_MS / 3000)
    cpu_percent = 100 * (trial.system.cpu_s() - before_s) / (time.monotonic() - start)
    mib = trial.system.memory_mib("VmRSS")
    load.result()
    return {"cpu_percent": cpu_percent, "mib": mib}


def _pause(trial: Trial, fault: Callable[[], object]) -> Figures:
    load = trial.start("failover", prefix=fresh("failover"), clients=6)
    load.wait_for("ready")
    time.sleep(trial.work.seconds / 6)
    fault()
    time.sleep(trial.work.seconds / 2)
    return {"longest": max(load.result()["pauses_ms"])}


class Scenario(NamedTuple):
    """One measurement.

    Attributes:
        without: The systems that cannot do this work.
        has_tls: Whether it runs on the servers with TLS.
        is_delayed: Whether it also runs with delays, which matter little where timeouts or the CPU decide.
    """

    measure: Callable[[Trial], Figures]
    without: Sequence[str] = ()
    has_tls: bool = False
    is_delayed: bool = False


SCENARIOS: Final[Mapping[str, Scenario]] = {
    "protocol": Scenario(_protocol, without=[name for name in SYSTEMS if name != LeaderLease.name], is_delayed=True),
    "library": Scenario(lambda trial: _library(trial, trial.work.seconds), is_delayed=True),
    "shared": Scenario(lambda trial: _library(trial, trial.work.seconds, clients=SHARED_CLIENTS), is_delayed=True),
    "again": Scenario(lambda trial: _latency(trial, "again", 1), is_delayed=True),
    "rested": Scenario(lambda trial: _latency(trial, "again", 2, rest_ms=REST_MS), is_delayed=True),
    "new": Scenario(lambda trial: _latency(trial, "new", 1 / 2), is_delayed=True),
    "handover": Scenario(lambda trial: _latency(trial, "handovers", 1, queue_ms=QUEUE_MS), is_delayed=True),
    "turns": Scenario(_turns, is_delayed=True),
    "holder": Scenario(lambda trial: {"p50": scenarios.crash(trial)["p50"] + CRASH_MS}),
    "application": Scenario(_killed_application),
    "renewals": Scenario(lambda trial: _renewals(trial, 1), is_delayed=True),
    "batches": Scenario(lambda trial: _renewals(trial, LEASES_EACH), without=(ZooKeeper.name, Kubernetes.name)),
    "sessions": Scenario(_sessions, without=(Kubernetes.name,)),
    "frozen": Scenario(
        lambda trial: _pause(trial, lambda: trial.callback(trial.system.freeze_one())), without=(Redis.name,)
    ),
    "killed": Scenario(lambda trial: _pause(trial, trial.system.kill_one), without=(Redis.name,)),
    "tls-library": Scenario(
        lambda trial: _library(trial, trial.work.seconds), without=(Kubernetes.name,), has_tls=True
    ),
    "tls-again": Scenario(lambda trial: _latency(trial, "again", 1 / 2), without=(Kubernetes.name,), has_tls=True),
}
"""In the order in which they run. "killed" is the last on its servers, because one stays down."""
