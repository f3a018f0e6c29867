"""Measures ``Jobs``: ``python bench/jobs.py [--slower 1] [PART...]``.

Each number of jobs gets three nodes of its own on 127.0.0.1, with TLS, and three replicas. A replica is a process with
the default ``concurrency``, whose jobs only note when they start.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from checkouts import cpu_s, memory, millicores, spread
from once_per import JOBS, Site, new_site

from leaderlease.local.quorum import die_with_parent

REPLICAS = 3
DURATION = "30s"
TICKS = {10: (2, 8), 1_000: (18, 4)}
"""For each number of jobs, the seconds between two ticks, and how many ticks are measured."""
QUIET_S = 0.5
QUIET_MILLICORES = 20
"""Replicas that use less than this for ``QUIET_S`` have read the records of all their jobs."""
SETTLE_MAX_S = 60
REST_S = 5
"""As long as a replica sleeps before it reads the clock again, so that each run contains the same work."""
REST_RUNS = 3
REPLICA = """
import json, sys, time
from functools import partial
import leaderlease

def note(number, run):
    starts.append((number, run.period, time.time()))

name, zone, *schedules = sys.argv[1:]
jobs, starts = leaderlease.Jobs(), []
for number, schedule in enumerate(schedules):
    jobs.add(schedule, f"{name}/tenant-{number}", partial(note, number), timezone=zone or None)
print(flush=True)
jobs.run()
print(json.dumps(starts))
"""
Process = subprocess.Popen[bytes]


class Start(NamedTuple):
    """One start of a job. Times are Unix times."""

    job: int
    tick_s: int
    at_s: float


@contextlib.contextmanager
def replicas_at(site: Site, schedules: Sequence[str], zone: str = "") -> Iterator[list[Process]]:
    """Yield the replicas when they are at rest. Each has one job for each schedule."""
    assert site.tls is not None
    connection = {"LEADERLEASE_ENDPOINTS": ",".join(site.quorum.endpoints), "LEADERLEASE_TLS_CA": str(site.tls[2])}
    command = [sys.executable, "-c", REPLICA, JOBS, zone, *schedules]
    with contextlib.ExitStack() as stack:
        replicas = []
        for _ in range(REPLICAS):
            process = Process(
                command, env=os.environ | connection, stdout=subprocess.PIPE, preexec_fn=die_with_parent()
            )
            replicas.append(stack.enter_context(process))
            stack.callback(process.kill)
        for process in replicas:
            process.stdout.readline()
        deadline = time.monotonic() + SETTLE_MAX_S
        while max(millicores(dict(enumerate(replicas)), QUIET_S).values()) > QUIET_MILLICORES:
            if time.monotonic() > deadline:
                sys.exit(f"the replicas have not come to rest within {SETTLE_MAX_S} s; on busy cores, use --slower")
        yield replicas


def nodes_of(site: Site) -> list[Process]:
    return [node.process for node in site.quorum.nodes]


def mib(processes: Sequence[Process]) -> float:
    """Return the mean RSS."""
    return sum(memory(process)["VmRSS"] for process in processes) / len(processes)


def delays_ms(starts: Sequence[Start], *, count: int, tick_s: int) -> tuple[float, float]:
    """Return the time from a tick to its first and its last start. Exit unless each job has started once, after it."""
    own = [start for start in starts if start.tick_s == tick_s]
    times = Counter(start.job for start in own)
    if repeated := sum(number > 1 for number in times.values()):
        sys.exit(f"{repeated} of {count:,} jobs have started more than once for one tick")
    if missed := count - len(times):
        sys.exit(f"{missed} of {count:,} jobs have missed a tick; on busy cores, use --slower")
    delays = [1000 * (start.at_s - tick_s) for start in own]
    if min(delays) < 0:
        sys.exit(f"a job has started {-min(delays):.1f} ms before its tick")
    return min(delays), max(delays)


def _measure_ticks(count: int, *, period_s: int, ticks: int) -> None:
    with (
        new_site(has_tls=True, has_job=False, duration=DURATION) as site,
        replicas_at(site, [f"{period_s}s"] * count) as replicas,
    ):
        first_s = (int(time.time()) // period_s + 1) * period_s
        ticks_s = range(first_s, first_s + ticks * period_s, period_s)
        groups = {"all replicas": replicas, "all nodes": nodes_of(site)}
        time.sleep(max(0.0, first_s - QUIET_S - time.time()))
        before_s = {who: sum(map(cpu_s, group)) for who, group in groups.items()}
        time.sleep(ticks_s.stop - QUIET_S - time.time())
        used = (f"{who} {1000 * (sum(map(cpu_s, groups[who])) - was_s) / ticks:.0f}" for who, was_s in before_s.items())
        costs = f"CPU of a period, ms: {', '.join(used)}; RSS, MiB: replica {mib(replicas):.1f}, "
        costs += f"node {mib(nodes_of(site)):.1f}"
        for process in replicas:
            process.terminate()
        starts = [Start(*one) for process in replicas for one in json.load(process.stdout)]
    firsts, lasts = zip(*(delays_ms(starts, count=count, tick_s=tick_s) for tick_s in ticks_s), strict=True)
    print(f"{count:,} jobs, from the tick to the first start, ms: {spread(firsts)}; to the last: {spread(lasts)}")
    print(f"{count:,} jobs, {costs}; load average {os.getloadavg()[0]:.1f}")


def ticks(options: argparse.Namespace) -> None:
    """Let all jobs have the same ticks."""
    for count, (period_s, number) in TICKS.items():
        _measure_ticks(count, period_s=period_s * options.slower, ticks=number)


def rest(options: argparse.Namespace) -> None:
    """Let daily jobs wait for their ticks, beside nodes without replicas. All are measured in the same seconds."""
    far_hour = (time.gmtime().tm_hour + 12) % 24
    with contextlib.ExitStack() as stack:
        nodes, replicas = {}, {}
        for count in (0, *TICKS):
            site = stack.enter_context(new_site(has_tls=True, has_job=False, duration=DURATION))
            nodes[count] = nodes_of(site)
            if count:
                schedules = [f"{number % 60} {far_hour} * * *" for number in range(count)]
                replicas[count] = stack.enter_context(replicas_at(site, schedules, "Europe/Berlin"))
        processes = {process: process for group in (*nodes.values(), *replicas.values()) for process in group}
        runs = [millicores(processes, REST_S) for _ in range(REST_RUNS)]
        print(f"no jobs, each node: {spread([run[one] for run in runs for one in nodes[0]])} millicores")
        for count, group in replicas.items():
            used = [run[process] for run in runs for process in group]
            added = [sum(map(run.get, nodes[count])) - sum(map(run.get, nodes[0])) for run in runs]
            added_mib = mib(nodes[count]) - mib(nodes[0])
            print(
                f"{count:,} daily jobs, each replica: {spread(used)} millicores, RSS {mib(group):.1f} MiB; "
                f"added at all nodes: {spread(added)} millicores, and at each {added_mib:.1f} MiB"
            )


PARTS = {"ticks": ticks, "rest": rest}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", choices=PARTS, help="default: all")
    parser.add_argument("--slower", type=int, default=1, help="multiplies the time between two ticks")
    options = parser.parse_args()
    if options.slower < 1:
        parser.error(f"--slower: invalid value {options.slower}: must be at least 1")
    sys.stdout.reconfigure(line_buffering=True)
    for part in options.parts or PARTS:
        PARTS[part](options)


if __name__ == "__main__":
    main()
