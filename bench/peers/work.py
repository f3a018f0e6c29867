"""The work that every system does, row by row."""

import time
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from leaderlease.load import scenarios
from leaderlease.load.scenarios import Bench, Sizes, fresh
from peers.systems import Redis, System, ZooKeeper


class Row(NamedTuple):
    """One figure. ``text`` can name fields of ``Sizes``; the system ``without`` cannot do this work."""

    text: str
    unit: str
    measure: Callable[[Bench, System], float]
    without: str = ""


def sizes(scale: int) -> Sizes:
    """Return the amount of work: ``scale`` multiplies clients, leases and repetitions."""
    return Sizes(
        acquires=500 * scale,
        handovers=40 * scale,
        cycle_clients=100 * scale,
        cycle_s=3.0,
        renew_sessions=30 * scale,
        renew_leases=100,
        renew_s=2.0,
        crash_trials=7 * scale,
        crash_ms=2000,  # etcd grants no shorter lease
        node_kill_clients=6 * scale,
    )


def cycles(bench: Bench, seconds: float) -> float:
    """Return acquires and releases per second."""
    return _rate(bench.run("cycles", prefix=fresh("cycle"), clients=bench.sizes.cycle_clients, seconds=seconds))


def _renewals(bench: Bench, leases: int) -> float:
    sessions = bench.sizes.renew_sessions
    seconds = bench.sizes.renew_s
    return _rate(
        bench.run("renewals", prefix=fresh("renew"), sessions=sessions, leases=leases, seconds=seconds, pace=leases)
    )


def _rate(result: dict[str, Any]) -> float:
    if result.get("failures"):
        raise SystemExit(f"{result['failures']} requests failed, so the figure would mean nothing")
    return float(result["per_second"])


def _pause(bench: Bench, system: System) -> float:
    load = bench.start("steady", prefix=fresh("steady"), clients=bench.sizes.node_kill_clients, held=0)
    try:
        load.wait_for("ready")
        time.sleep(bench.sizes.node_kill_s / 2)
        system.kill_one()
        time.sleep(bench.sizes.node_kill_s)
        return float(max(load.result()["pauses_ms"].values()))
    finally:
        load.kill()


ROWS: Final = (
    Row("Acquire and release, {cycle_clients} clients", "per s", lambda bench, _: cycles(bench, bench.sizes.cycle_s)),
    Row("Acquire, one client, p50", "ms", lambda bench, _: scenarios.acquire(bench)["p50"]),
    Row("Handover, p50", "ms", lambda bench, _: scenarios.release(bench)["p50"]),
    Row(
        "Holder of a {crash_ms:,} ms lease killed, p50",
        "ms",
        lambda bench, _: scenarios.crash(bench)["p50"] + bench.sizes.crash_ms,
    ),
    Row("Renewals, {renew_sessions} clients with one lease each", "per s", lambda bench, _: _renewals(bench, 1)),
    Row(
        "Renewals, {renew_sessions} clients with {renew_leases} leases each",
        "per s",
        lambda bench, _: _renewals(bench, bench.sizes.renew_leases),
        without=ZooKeeper.name,
    ),
    Row("Peak memory of the largest server", "MiB", lambda _, system: system.peak_mib()),
    Row("Server killed, longest pause", "ms", _pause, without=Redis.name),  # Last: the server stays down.
)
