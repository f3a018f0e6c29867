"""Measures ``once_per``: ``python bench/once_per.py [--callers 100] [--tries 8] [--busy 0] [PART...]``.

Each part starts three nodes of its own on 127.0.0.1, with a set of keys whose leases last 3 s. Each caller is a
process, forked from one that has already called a job, so the figures include no imports. All have the same order of
endpoints, as the pods of a Deployment do.
"""

import argparse
import asyncio
import contextlib
import logging
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import batched
from multiprocessing.connection import Connection
from pathlib import Path
from timeit import timeit

import leaderlease
from leaderlease import blocking
from leaderlease.cli.bench.scenarios import cpu_seconds
from leaderlease.cli.bench.sessions import CA_FILE, tls_options
from leaderlease.client.jobs.schedules import parse_schedule
from leaderlease.client.queries import raise_record
from leaderlease.local.quorum import LocalQuorum, die_with_parent
from leaderlease.wire.session.job_records import JOBS_MAX, SUCCEEDED

JOBS = "bench/jobs"
DURATION = "3s"
PERIOD = "24h"
JOB_S = 1.0
LEAD_S = 0.5
"""The time in which all callers learn when the tick is."""
CALLS = 200
SETTLE_S = 5.0
WAITING_S = 20.0
CALL_MAX_S = 180.0
LISTED = (10, 10_000)
BATCH = 50
SCHEDULES = (
    (PERIOD, None),
    ("* * * * *", None),
    ("30 2 * * *", "Europe/Berlin"),
    ("@yearly", "UTC"),
    ("0 0 29 2 *", "America/New_York"),
    ("59 23 L * *", "Australia/Lord_Howe"),
    ("30 2 * 2 mon#5", "Europe/Berlin"),  # Once in 28 years.
)


@dataclass
class Outcome:
    """What one caller has seen. Times are those of ``time.monotonic``, which all processes share."""

    began_s: float | None = None
    ended_s: float | None = None
    returned_s: float = 0.0
    has_warned: bool = False


class NoteWarnings(logging.Handler):
    def __init__(self, outcome: Outcome) -> None:
        super().__init__(logging.WARNING)
        self._outcome = outcome

    def emit(self, record: logging.LogRecord) -> None:
        self._outcome.has_warned = True


@dataclass
class Site:
    quorum: LocalQuorum
    tls: tuple[None, None, Path] | None

    def job(self, work: Callable[[], None], key: str = "") -> Callable[[], None]:
        """Return a job, by default with a new key."""
        name = f"{JOBS}/{key or uuid.uuid4().hex}"
        return leaderlease.once_per(PERIOD, name, endpoints=self.quorum.endpoints, tls=self.tls)(work)


@contextlib.contextmanager
def new_site(*, has_tls: bool, has_job: bool = True, duration: str = DURATION) -> Iterator[Site]:
    with tempfile.TemporaryDirectory(prefix="leaderlease-once-per-") as name:
        folder = Path(name)
        with LocalQuorum(folder, options=tls_options(folder) if has_tls else ()) as quorum:
            site = Site(quorum, (None, None, folder / CA_FILE) if has_tls else None)
            with blocking.connect(quorum.endpoints, tls=site.tls) as client:
                client.declare(JOBS, duration=duration, keys=True)
            if has_job:
                site.job(lambda: None)()
            yield site


@contextlib.contextmanager
def busy(count: int) -> Iterator[Callable[[], None]]:
    """Yield a function after whose call ``count`` processes only use CPU time. Earlier, they would slow the forks."""
    command = ["sh", "-c", "read -r line; while :; do :; done"]
    reading, writing = os.pipe()
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, reading)
        stack.callback(os.close, writing)
        processes = [subprocess.Popen(command, stdin=reading, preexec_fn=die_with_parent()) for _ in range(count)]
        for end in (subprocess.Popen.wait, subprocess.Popen.kill):
            for process in processes:
                stack.callback(end, process)
        yield lambda: os.write(writing, b"\n" * count)


def _call(site: Site, key: str, job_s: float, parent: Connection, bind: Callable[[], None]) -> None:
    bind()
    outcome = Outcome()
    logging.getLogger("leaderlease").addHandler(NoteWarnings(outcome))

    def work() -> None:
        outcome.began_s = time.monotonic()
        time.sleep(job_s)
        leaderlease.current_run().check()
        outcome.ended_s = time.monotonic()

    job = site.job(work, key)
    parent.send(None)
    time.sleep(max(0.0, parent.recv() - time.monotonic()))
    job()
    outcome.returned_s = time.monotonic()
    parent.send(outcome)
    parent.recv()  # An exit would take CPU time from the other callers.


@contextlib.contextmanager
def calling(site: Site, callers: int, job_s: float) -> Iterator[tuple[float, Callable[[], list[Outcome]]]]:
    """Let processes call one job at the same instant. Yield that instant, and a function that waits for them."""
    context, key = multiprocessing.get_context("fork"), uuid.uuid4().hex
    pipes: list[Connection] = []

    def receive_all() -> list[Outcome]:
        deadline = time.monotonic() + job_s + CALL_MAX_S
        if not all(pipe.poll(max(0.0, deadline - time.monotonic())) for pipe in pipes):
            raise TimeoutError(f"a caller has not answered within {job_s + CALL_MAX_S:g} s")
        return [pipe.recv() for pipe in pipes]

    with contextlib.ExitStack() as stack:
        for _ in range(callers):
            ours, theirs = context.Pipe()
            pipes.append(stack.enter_context(ours))
            with theirs:
                process = context.Process(target=_call, args=(site, key, job_s, theirs, die_with_parent()))
                process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
        receive_all()
        tick_s = time.monotonic() + LEAD_S
        for pipe in pipes:
            pipe.send(tick_s)
        yield tick_s, receive_all


def spread(values: Sequence[float]) -> str:
    return f"median {statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def crowd(options: argparse.Namespace) -> None:
    """Let all callers call at the same instant, with TLS."""
    starts_s, returns_s = [], []
    with new_site(has_tls=True) as site:
        for _ in range(options.tries):
            with contextlib.ExitStack() as load:
                start_load = load.enter_context(busy(options.busy))
                with calling(site, options.callers, JOB_S) as (tick_s, wait):
                    start_load()
                    outcomes = wait()
                    load.close()
            began_s = [one.began_s for one in outcomes if one.began_s is not None]
            ended_s = [one.ended_s for one in outcomes if one.ended_s is not None]
            if len(ended_s) != 1:
                sys.exit(f"the job has finished {len(ended_s)} times")
            starts_s.append(min(began_s) - tick_s)
            returns_s.append(max(one.returned_s for one in outcomes) - ended_s[0])
            warned = sum(one.has_warned for one in outcomes)
            print(
                f"starts {len(began_s)}, first after {starts_s[-1]:.2f} s; last return {returns_s[-1]:.2f} s after the "
                f"end; callers that warned {warned}; load average {os.getloadavg()[0]:.1f}"
            )
    print(f"from the tick to the job's start, s: {spread(starts_s)}")
    print(f"from the job's end to the last return, s: {spread(returns_s)}")


def cost(options: argparse.Namespace) -> None:
    """Call empty jobs one after the other: first when they are due, and then when they are done."""
    for has_tls in (False, True):
        with new_site(has_tls=has_tls) as site:
            jobs = [site.job(lambda: None) for _ in range(CALLS)]
            for kind in ("runs the job", "is skipped"):
                caller_s, nodes_s = time.process_time(), cpu_seconds(site.quorum.nodes)
                for job in jobs:
                    job()
                caller_s, nodes_s = time.process_time() - caller_s, cpu_seconds(site.quorum.nodes) - nodes_s
                print(
                    f"{'with' if has_tls else 'without'} TLS, CPU of a call that {kind}, ms: "
                    f"caller {1000 * caller_s / CALLS:.1f}, all nodes {1000 * nodes_s / CALLS:.1f}"
                )


def waiting(options: argparse.Namespace) -> None:
    """Compare the nodes' CPU time during a long job, with and without callers that wait for it."""
    with new_site(has_tls=True) as site:
        for callers in (1, options.callers):
            with calling(site, callers, SETTLE_S + WAITING_S + 1) as (tick_s, wait):
                time.sleep(max(0.0, tick_s + SETTLE_S - time.monotonic()))
                before_s = cpu_seconds(site.quorum.nodes)
                time.sleep(WAITING_S)
                share = (cpu_seconds(site.quorum.nodes) - before_s) / WAITING_S
                wait()
            print(f"{callers - 1} callers wait: CPU of all nodes, % of a core: {100 * share:.1f}")


def used_s(site: Site) -> float:
    """Return the CPU time of the nodes and of all commands that have ended."""
    return cpu_seconds(site.quorum.nodes) + os.times().children_user + os.times().children_system


async def add_jobs(client: leaderlease.Client, count: int) -> None:
    """Store the records of jobs that have succeeded, in sets that are as full as possible. The first is ``JOBS``."""
    store = partial(raise_record, client, start_s=int(time.time()), step=SUCCEEDED, timeout_s=CALL_MAX_S)
    for first in range(0, count, JOBS_MAX):
        name = f"{JOBS}-{first}" if first else JOBS
        await client.declare(name, duration=DURATION, keys=True)
        for keys in batched(range(min(JOBS_MAX, count - first)), BATCH, strict=False):
            await asyncio.gather(*(store(f"{name}/tenant-{key}") for key in keys))


async def _fill(site: Site, count: int) -> None:
    async with leaderlease.connect(site.quorum.endpoints, tls=site.tls) as client:
        await add_jobs(client, count)


def _list(site: Site, count: int, tries: int) -> None:
    assert site.tls is not None
    flags = ("--endpoints", ",".join(site.quorum.endpoints), "--tls-ca", str(site.tls[2]))
    commands = (("get",), ("get", JOBS), ("get", JOBS, "-o", "json"), ("why", JOBS), ("why", f"{JOBS}/tenant-1"))
    for words in commands:
        times_s, cpus_s = [], []
        for _ in range(tries):
            began_s, before_s = time.monotonic(), used_s(site)
            subprocess.run([sys.executable, "-m", "leaderlease", *words, *flags], capture_output=True, check=True)
            times_s.append(time.monotonic() - began_s)
            cpus_s.append(used_s(site) - before_s)
        print(
            f"{' '.join(words)} with {count:,} jobs, s: {spread(times_s)}; CPU of command and nodes, s: "
            f"{spread(cpus_s)}; load average {os.getloadavg()[0]:.1f}"
        )


def listing(options: argparse.Namespace) -> None:
    """Time the commands that list jobs, with TLS and including the start of Python."""
    for count in LISTED:
        with new_site(has_tls=True, has_job=False) as site:
            asyncio.run(_fill(site, count))
            _list(site, count, options.tries)


def cron(options: argparse.Namespace) -> None:
    """Time what a schedule adds to the decorator and to each call. ``run --once-per`` pays each once."""
    began_s = time.process_time()
    parse_schedule("@daily", "Europe/Paris")
    print(f"CPU of the first cron expression, with its imports, ms: {1000 * (time.process_time() - began_s):.1f}")
    for period, zone in SCHEDULES:
        cpu_s = partial(timeit, timer=time.process_time, number=CALLS)
        parse_s = cpu_s(partial(parse_schedule, period, zone))
        tick_s = cpu_s(partial(parse_schedule(period, zone).tick_at, time.time()))
        print(f"{period} in {zone}, CPU, ms: decorator {1000 * parse_s / CALLS:.2f}, call {1000 * tick_s / CALLS:.2f}")


PARTS = {"crowd": crowd, "cost": cost, "waiting": waiting, "listing": listing, "cron": cron}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; default: all")
    parser.add_argument("--callers", type=int, default=100, help="in crowd and waiting")
    parser.add_argument("--tries", type=int, default=8, help="in crowd and listing")
    parser.add_argument("--busy", type=int, default=0, help="processes that only use CPU time, in crowd")
    options = parser.parse_args()
    for part in options.parts:
        if part not in PARTS:
            parser.error(f"PART: invalid value {part!r}: must be one of: {', '.join(PARTS)}")
    for name, least in (("callers", 1), ("tries", 1), ("busy", 0)):
        if (value := getattr(options, name)) < least:
            parser.error(f"--{name}: invalid value {value}: must be at least {least}")
    sys.stdout.reconfigure(line_buffering=True)
    for part in options.parts or PARTS:
        PARTS[part](options)


if __name__ == "__main__":
    main()
