"""Run the simulator on one seed with tracing, on a range of seeds, or on new seeds for a given time.

    python tests/simulation/sim/swarm.py --seed 51                 print the message trace and the result
    python tests/simulation/sim/swarm.py --seeds 0:500             run a range of seeds
    python tests/simulation/sim/swarm.py --minutes 2               run new seeds; shrink and print failures

Exits with 1 if any seed failed.
"""

import argparse
import os
import re
import secrets
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from multiprocessing import get_context
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
if str(TESTS) not in sys.path:
    sys.path.insert(0, str(TESTS))

from simulation.sim.events import EVENTS  # noqa: E402  (after the path is set)
from simulation.sim.plan import CHANGES, DEEDS, FAULTS, NOTHING, STORMS, Cut, make_plan  # noqa: E402
from simulation.sim.world import Result, World  # noqa: E402

STORE = TESTS.parent / "build" / "sim"
"""Where the traces of failed seeds are kept."""
SHRINKS_MAX = 150
"""The maximum number of runs spent on shrinking one failing seed."""
TAIL_LINES_MAX = 400
"""The number of lines kept from the end of a failure's trace."""


def run_seed(seed: int, cut: Cut = NOTHING, trace: Callable[[str], None] | None = None) -> Result:
    """Run the simulation for one seed."""
    return World(make_plan(seed, cut), trace).run()


def run_all(seeds: Iterable[int], until: float = float("inf"), workers: int | None = None) -> Iterator[Result]:
    """Run seeds on all cores and yield the results, until the seeds or the time run out."""
    workers = workers or os.cpu_count() or 1

    def wanted() -> Iterator[int]:
        for seed in seeds:
            if time.monotonic() >= until:
                return
            yield seed

    if workers == 1:
        yield from map(run_seed, wanted())
        return
    # Fresh interpreters: a run must not depend on what its parent has imported or drawn.
    with get_context("spawn").Pool(workers) as pool:
        pending = []
        for seed in wanted():
            pending.append(pool.apply_async(run_seed, (seed,)))
            while len(pending) >= 4 * workers:
                yield pending.pop(0).get()
        for result in pending:
            yield result.get()


class Shrinker:
    """Shrinks a failing run by removing time, leases, clients and faults that the failure does not need.

    Args:
        failed: The result of the failing run.
    """

    def __init__(self, failed: Result) -> None:
        self.seed = failed.seed
        self.runs = 0
        self.cut, self.result = NOTHING, failed
        self._kind = failed.violation.partition(":")[0]

    def run(self) -> Cut:
        """Return the ``Cut`` that gives the smallest failing run found within ``SHRINKS_MAX`` attempts."""
        self._end_sooner()
        leases = make_plan(self.seed).leases
        named = tuple(lease.name for lease in leases if re.search(rf"{lease.name}\b", self.result.violation))
        if len(leases) > 1 and named:
            self._try(replace(self.cut, leases=named[:1]))
        for deed in make_plan(self.seed, self.cut).deeds:
            self._try(replace(self.cut, without=(*self.cut.without, deed)))
        for clients in range(1, make_plan(self.seed, self.cut).clients):
            if self._try(replace(self.cut, clients=clients)):
                break
        self._leave_faults_out()
        self._end_sooner()
        return self.cut

    def _try(self, cut: Cut) -> bool:
        if self.runs >= SHRINKS_MAX:
            return False
        self.runs += 1
        result = run_seed(self.seed, cut)
        if result.violation.partition(":")[0] != self._kind:
            return False
        self.cut, self.result = cut, result
        return True

    def _end_sooner(self) -> None:
        """Shorten the period in which faults are injected.

        If the run failed during that period, end the period just after the failure. Otherwise, keep halving the period
        while the run still fails.
        """
        active_ms = make_plan(self.seed, self.cut).active_ms
        if self.result.simulated_ms < active_ms:
            self._try(replace(self.cut, active_ms=self.result.simulated_ms + 1))
            return
        while active_ms > 1_000 and self._try(replace(self.cut, active_ms=active_ms / 2)):
            active_ms /= 2

    def _leave_faults_out(self) -> None:
        """Remove progressively smaller chunks of faults (Zeller's delta debugging)."""
        chunk = len(self.result.faults)
        while chunk:
            kept = self.result.faults
            for start in range(0, len(kept), chunk):
                dropped = set(kept[start : start + chunk])
                self._try(replace(self.cut, only=tuple(one for one in self.result.faults if one not in dropped)))
            chunk //= 2


def explain(failed: Result, store: Path = STORE) -> str:
    """Shrink a failed run, save its trace, and return instructions for reproducing it."""
    shrinker = Shrinker(failed)
    cut = shrinker.run()
    path = store / f"seed-{failed.seed}.txt"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(story(shrinker.result, cut))
    return (
        f"seed {failed.seed}: {failed.violation}\n"
        f"  all of it:    make sim SEED={failed.seed}\n"
        f"  made smaller: make sim SEED={failed.seed} {cut.variables()}\n"
        f"  after {shrinker.runs} runs, {len(shrinker.result.faults)} of {len(failed.faults)} faults: {path}\n"
        f"  for tests/simulation/sim/seeds.py: {failed.seed}: {shrinker.result.violation[:90]!r},"
    )


def story(failed: Result, cut: Cut) -> str:
    """Return a readable trace of a failed run, limited to the faults and the messages about the affected lease."""
    lines: list[str] = []
    try:
        run_seed(failed.seed, cut, lines.append)
    except Exception:  # the failure itself, which a traced run raises to show its origin
        lines.append(f" ! {traceback.format_exc()}")
    named = re.search(r"sim/l\d+", failed.violation)
    lease = re.compile(rf"{named[0]}\b") if named else re.compile("")
    words = "fault|admin|net|dies|starts|leaves|refuses|goes on|is stopped|is suspended|its disk|does not"
    is_told = re.compile(rf" ! | ({words})\b")
    told = [line for line in lines if is_told.search(line[:60]) or lease.search(line)]
    told = _broadcasts(told)
    left_out = len(told) - TAIL_LINES_MAX
    head = [
        f"seed {failed.seed}: {failed.violation}",
        f"make sim SEED={failed.seed} {cut.variables()}",
        f"{make_plan(failed.seed, cut).describe()}",
        f"The whole trace has {len(lines)} lines. Here: faults, and what names {named[0] if named else 'anything'}.",
        "",
    ]
    if left_out > 0:
        head += [*(line for line in told[:left_out] if " fault " in line), f"... {left_out} lines before ..."]
    return "\n".join([*head, *told[-TAIL_LINES_MAX:], ""])


def _broadcasts(lines: list[str]) -> list[str]:
    """Merge the trace lines of each broadcast into one line."""
    merged: list[str] = []
    instant, at = "", dict[str, int]()
    for line in lines:
        found = re.match(r"( *[\d.]+ \w+ *-> )(\w+) +(.*)", line)
        if found is None or found[1] != instant:
            instant, at = found[1] if found else "", {}
        if found and found[3] in at:
            place = at[found[3]]
            merged[place] = merged[place].replace(f" {found[3]}", f" {found[2]} {found[3]}")
        else:
            at[found[3] if found else ""] = len(merged)
            merged.append(line)
    return merged


class Tally:
    """Statistics aggregated over many simulator runs."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.seeds: Counter[str] = Counter()
        """For each event, the number of runs in which it occurred."""
        self.failed: list[Result] = []
        self.runs = 0
        self.simulated_ms = 0.0
        self.events = 0
        self._began = time.monotonic()

    def add(self, result: Result) -> None:
        """Add the result of one run."""
        self.runs += 1
        self.counts.update(result.counts)
        self.seeds.update(name for name, count in result.counts.items() if count)
        self.simulated_ms += result.simulated_ms
        self.events += result.events
        if result.violation:
            self.failed.append(result)

    def missing(self) -> list[str]:
        """Return the expected events that did not occur in any run."""
        return [event for event in EVENTS if not self.counts[event]]

    def report(self) -> str:
        """Return a summary of the runs, including speed, coverage and failures."""
        minutes = (time.monotonic() - self._began) / 60
        hours = self.simulated_ms / 3_600_000
        rare = sorted(EVENTS, key=lambda event: self.seeds[event])[:3]
        return (
            f"{self.runs} seeds, {hours:.2f} simulated cluster-hours in {minutes:.2f} minutes: {hours / minutes:.2f} "
            f"simulated hours a minute, {self.events / minutes / 60:.0f} events a second\n"
            f"{self.counts['granted']} grants, {self.counts['operations']} operations put in order, "
            f"{len(EVENTS) - len(self.missing())} of {len(EVENTS)} named events reached; "
            f"the rarest: {', '.join(f'{event} (in {self.seeds[event]} seeds)' for event in rare)}\n"
            f"in storms, the promise covered {self.counts['ms held in storms under the promise'] / 1000:.0f} of "
            f"{self.counts['ms held in storms'] / 1000:.0f} s held\n"
            f"{len(self.failed)} seeds failed"
        )


def _show(seed: int, cut: Cut) -> int:
    print(f"seed {seed}: {make_plan(seed, cut).describe()}")
    result = run_seed(seed, cut, print)
    print(f"digest {result.digest}")
    print(f"seed {seed}: {result.violation or 'nothing is wrong'}")
    return int(bool(result.violation))


def _names(text: str) -> tuple[str, ...]:
    return tuple(name for name in text.split(",") if name)


def _cut(options: argparse.Namespace) -> Cut:
    """Return what the command line removes from the plan of its seed.

    Raises:
        ValueError: A number is malformed, or a name is unknown.
    """
    plan = make_plan(options.seed)
    without, only, leases = _names(options.without), _names(options.only), _names(options.leases)
    kinds = {*FAULTS, *STORMS, *DEEDS, *CHANGES, *plan.deeds, *plan.changes}
    for variable, names, known in ("WITHOUT", without, kinds), ("LEASES", leases, {one.name for one in plan.leases}):
        if unknown := set(names) - known:
            raise ValueError(f"{variable}: invalid value {min(unknown)!r}: must be one of {', '.join(sorted(known))}")
    if not all(map(str.isdecimal, only)):
        raise ValueError(f"ONLY: invalid value {options.only!r}: must be numbers of faults, separated by commas")
    return Cut(without, tuple(map(int, only)) or None, options.active_ms, options.clients, leases or None)


def main(arguments: list[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, help="replay one seed with its trace")
    parser.add_argument("--without", default="", help="faults to leave out of --seed, with commas")
    parser.add_argument("--only", default="", help="numbers of the faults of --seed that happen; 0 is none")
    parser.add_argument("--active-ms", type=float, help="end the faults of --seed after this simulated time")
    parser.add_argument("--clients", type=int, help="so many clients in --seed, at most")
    parser.add_argument("--leases", default="", help="leases that are left in --seed, with commas")
    parser.add_argument("--seeds", default="", help="FIRST:END")
    parser.add_argument("--minutes", type=float, help="run new seeds for so long")
    parser.add_argument("--changes", action="store_true", help="run only the seeds in which the members change")
    parser.add_argument("--storms", action="store_true", help="run only the seeds whose faults stay inside the promise")
    parser.add_argument("--vacancies", action="store_true", help="run only the seeds whose vacant leases leave memory")
    parser.add_argument("--ambushes", action="store_true", help="run only the seeds whose faults wait for steps")
    parser.add_argument("--calls", action="store_true", help="run only the seeds with few faults and many calls")
    parser.add_argument("--slow", action="store_true", help="run only the seeds whose nodes are far apart")
    parser.add_argument("--digests", action="store_true", help="print the digest of every run")
    parser.add_argument("--workers", type=int, default=0, help="processes; default: one a core")
    options = parser.parse_args(arguments)
    if options.seed is not None:
        try:
            cut = _cut(options)
        except ValueError as error:
            parser.error(str(error))
        return _show(options.seed, cut)
    if options.minutes is not None and not options.minutes > 0:
        parser.error(f"MINUTES: invalid value {options.minutes:g}: must be more than 0")
    first, _, end = options.seeds.partition(":")
    if options.minutes:
        begin = int(first) if first else secrets.randbelow(1 << 40)
        seeds, until = iter(range(begin, 1 << 62)), time.monotonic() + 60 * options.minutes
    else:
        seeds, until = iter(range(int(first or 0), int(end or 100))), float("inf")
    tally = Tally()
    wanted = (seed for seed in seeds if not options.changes or make_plan(seed).changes)
    wanted = (seed for seed in wanted if not options.storms or make_plan(seed).has_storms)
    wanted = (seed for seed in wanted if not options.vacancies or make_plan(seed).shelving)
    wanted = (seed for seed in wanted if not options.ambushes or make_plan(seed).has_ambushes)
    wanted = (seed for seed in wanted if not options.calls or make_plan(seed).has_calls)
    wanted = (seed for seed in wanted if not options.slow or make_plan(seed).weather.far_ms)
    for result in run_all(wanted, until, options.workers):
        tally.add(result)
        if options.digests:
            print(result.seed, result.digest)
        if result.violation:
            print(explain(result), flush=True)
    print(tally.report())
    if not tally.runs:
        parser.error("no seed was simulated")
    if missing := tally.missing():
        print(f"never reached: {'; '.join(missing)}")
    return int(bool(tally.failed))


if __name__ == "__main__":
    raise SystemExit(main())
