"""``leaderlease bench``: benchmarks a quorum and compares the results with the performance targets."""

import json
import os
import platform
import statistics
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from leaderlease.base.event_loop import choose_loop
from leaderlease.cli.bench import scenarios as basic
from leaderlease.cli.bench.members import MEMBER_SCENARIOS
from leaderlease.cli.bench.scenarios import QUICK, Bench, Sizes, fsync_ms
from leaderlease.cli.bench.sessions import sessions, tls_options
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.errors import ConfigError
from leaderlease.local.quorum import LocalQuorum
from leaderlease.version import __version__

SCENARIOS: Final = {**basic.SCENARIOS, "sessions": sessions, **MEMBER_SCENARIOS}
LOCAL_ONLY: Final = basic.LOCAL_ONLY.union(MEMBER_SCENARIOS, ["sessions"])
RUNS_MAX: Final = 100
Found = dict[str, list[Mapping[str, float]]]
"""The results of all runs, by scenario."""


class Row(msgspec.Struct, frozen=True):
    """One row of the benchmark results table.

    Attributes:
        scenario: The scenario name.
        field: The key of this measurement in the scenario's result.
        text: The row label.
        aim: The target value, or None if the row is only informational.
        is_at_least: Whether the target is a minimum rather than a maximum.
    """

    scenario: str
    field: str
    text: str
    unit: str
    aim: float | None
    is_at_least: bool = False

    def is_met(self, value: float) -> bool:
        """Return whether this value meets the target."""
        return self.aim is None or (value >= self.aim if self.is_at_least else value <= self.aim)


ROWS: Final = (
    Row("acquire", "p50", "acquire, 1 client, p50", "ms", 1.0),
    Row("acquire", "p99", "acquire, 1 client, p99", "ms", 5.0),
    Row("prepared", "p50", "acquire, prepared vacancy, p50", "ms", 0.7),
    Row("prepared", "p99", "acquire, prepared vacancy, p99", "ms", 5.0),
    Row("cycles", "per_second", "acquire + release, 100 clients", "/s", 10_000, is_at_least=True),
    Row("cycles", "p50", "  its acquire, p50", "ms", None),
    Row("cycles", "p99", "  its acquire, p99", "ms", None),
    Row("cycles", "cpu_s_per_1000", "  CPU of all nodes per 1000", "s", None),
    Row("cycles", "load_cpu_s_per_1000", "  CPU of the load generator per 1000", "s", None),
    Row("cycles", "failures", "  acquires refused", "", 0),
    Row("renewals", "per_second", "renewals", "leases/s", 60_000, is_at_least=True),
    Row("renewals", "cpu_s_per_1000", "  CPU of all nodes per 1000", "s", 0.05),
    Row("renewals", "half_p99", "  p99 at 30 000 leases/s", "ms", 20.0),
    Row("renewals", "failures", "  leases not renewed", "", 0),
    Row("crash", "p50", "crash of the holder, on top of 1 s, p50", "ms", 80.0),
    Row("crash", "p99", "crash of the holder, on top of 1 s, p99", "ms", 250.0),
    Row("release", "p50", "release to next holder, p50", "ms", 5.0),
    Row("release", "p99", "release to next holder, p99", "ms", 20.0),
    Row("node-kill", "lost", "node killed: leases lost", "", 0),
    Row("node-kill", "failed", "node killed: acquires failed", "", 0),
    Row("node-kill", "pause_others", "node killed: pause, clients of others", "ms", 100.0),
    Row("node-kill", "pause_own", "node killed: pause, its own clients", "ms", 500.0),
    Row("capacity", "node_mib", "node with 10 000 leases", "MiB", 60.0),
    Row("capacity", "client_mib", "client process with one lease", "MiB", 30.0),
    Row("capacity", "scrape_ms", "scrape of 10 000 leases", "ms", 200.0),
    Row("idle", "node_percent", "node with 100 leases of 3 s, idle", "% of a core", 1.0),
    Row("idle", "many_percent", "  each held by a session of its own", "% of a core", None),
    Row("sessions", "node_mib", "node with 10 000 TLS sessions, peak", "MiB", 400.0),
    Row("sessions", "node_percent", "  each renews a lease of 15 s", "% of a core", None),
    Row("sessions", "slowest_ms", "  slowest renewal", "ms", None),
    Row("sessions", "repeated", "  acquires repeated", "", None),
    Row("sessions", "lost", "  leases lost", "", 0),
    Row("change", "pause", "change of members: longest pause", "ms", 250.0),
    Row("change", "lost", "  of 10 000 leases of 1 s, lost", "", 0),
    Row("change", "failed", "  acquires failed", "", 0),
    Row("catch-up", "seconds", "learner copies 100 000 registers", "s", 30.0),
    Row("catch-up", "slowed_percent", "  clients slowed by", "%", 10.0),
    Row("start", "seconds", "start with 200 000 registers", "s", 5.0),
    Row("vacant", "start", "start with 1 000 000 vacant leases", "s", 10.0),
    Row("vacant", "peak_mib", "  most memory of a node", "MiB", 150.0),
    Row("vacant", "pause", "  longest pause while a watch reads them", "ms", 50.0),
    Row("compact", "seconds", "compaction of 1 000 000 leases", "s", 60.0),
    Row("compact", "left", "  not dropped, at all nodes", "", 0),
    Row("compact", "peak_mib", "  most memory of a node", "MiB", None),
    Row("compact", "pause", "  longest pause", "ms", 250.0),
    Row("compact", "lost", "  of 10 000 held leases, lost", "", 0),
    Row("compact", "failed", "  acquires failed meanwhile", "", 0),
)


@click.command()
@click.argument(
    "scenarios", nargs=-1, type=click.Choice(list(SCENARIOS), case_sensitive=False), metavar="[SCENARIO]..."
)
@click.option(
    "--endpoints",
    envvar="LEADERLEASE_ENDPOINTS",
    default="",
    show_envvar=True,
    help="host:port,... of a running quorum.  [default: start one on this machine]",
)
@click.option(
    "--runs",
    type=click.IntRange(1, RUNS_MAX),
    default=1,
    show_default=True,
    help="Runs of each scenario; the report shows the median.",
)
@click.option("--quick", is_flag=True, help="Run each scenario briefly to check that it works; do not use the figures.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"], case_sensitive=False),
    default="table",
    show_default=True,
    help="Format of the standard output.",
)
@click.option(
    "--json",
    "json_path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the report as JSON to this file.",
)
def bench(
    scenarios: tuple[str, ...], endpoints: str, runs: int, quick: bool, output: str, json_path: Path | None
) -> None:
    """Benchmark a quorum. If no SCENARIO is given, run all scenarios.

    The scenarios acquire, prepared, cycles, renewals, release and crash work with any quorum. The scenarios capacity,
    idle, node-kill, sessions, change, catch-up, start, vacant and compact require a local quorum.
    """
    sizes = QUICK if quick else Sizes()
    wanted = [name for name in SCENARIOS if not scenarios or name in scenarios]
    if endpoints:
        targets = [str(endpoint) for endpoint in parse_endpoints(endpoints)]
        skipped = [name for name in wanted if name in LOCAL_ONLY]
        if skipped:
            _print_progress(f"skipped, because they need a local quorum: {', '.join(skipped)}")
        there = Bench(targets, None, sizes)
        wanted = [name for name in wanted if name not in LOCAL_ONLY]
        report = _report(_measure(wanted, runs, lambda name: SCENARIOS[name](there)), runs, quick)
    elif sys.platform != "linux":
        raise ConfigError("bench: measuring a local quorum requires Linux; name a running quorum with --endpoints")
    else:
        with tempfile.TemporaryDirectory(prefix="leaderlease-bench-") as directory:
            disk = fsync_ms(Path(directory))
        found = _measure(wanted, runs, lambda name: _run_on_new_quorum(name, sizes))
        report = {**_report(found, runs, quick), "fsync_ms": disk}
    text = json.dumps(report, indent=2)
    if json_path is not None:
        json_path.parent.mkdir(parents=True, exist_ok=True)
        json_path.write_text(text + "\n")
    if output == "json":
        click.echo(text)
    else:
        _print_table(report)


def _run_on_new_quorum(name: str, sizes: Sizes) -> Mapping[str, float]:
    """Run one scenario on a new quorum, so that state left by earlier scenarios does not affect the results."""
    with tempfile.TemporaryDirectory(prefix="leaderlease-bench-") as folder:
        options = tls_options(Path(folder)) if name == "sessions" else ()
        with LocalQuorum(Path(folder), options=options) as quorum:
            return SCENARIOS[name](Bench(quorum.endpoints, quorum, sizes))


def _measure(wanted: Sequence[str], runs: int, run: Callable[[str], Mapping[str, float]]) -> Found:
    found: Found = {name: [] for name in wanted}
    for number in range(1, runs + 1):
        for name in wanted:
            started = time.monotonic()
            found[name].append(run(name))
            _print_progress(f"run {number} of {runs}: {name} took {time.monotonic() - started:.1f} s")
    return found


def _report(found: Found, runs: int, is_quick: bool) -> dict[str, Any]:
    return {
        "version": __version__,
        "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "runs": runs,
        "is_quick": is_quick,
        "machine": machine(),
        "rows": [_row(row, found[row.scenario]) for row in ROWS if row.scenario in found],
    }


def _row(row: Row, runs: Sequence[Mapping[str, float]]) -> dict[str, Any]:
    values = [run[row.field] for run in runs if row.field in run]
    middle = statistics.median(values) if values else None
    return {
        "scenario": row.scenario,
        "field": row.field,
        "text": row.text,
        "unit": row.unit,
        "aim": row.aim,
        "is_at_least": row.is_at_least,
        "median": middle,
        "min": min(values, default=None),
        "max": max(values, default=None),
        "is_met": None if middle is None or row.aim is None else row.is_met(middle),
    }


def machine() -> dict[str, Any]:
    """Describe the machine that runs the benchmark."""
    names = [line.partition(":")[2].strip() for line in _lines("/proc/cpuinfo") if line.startswith("model name")]
    memory = [int(line.split()[1]) for line in _lines("/proc/meminfo") if line.startswith("MemTotal")]
    return {
        "cpu": names[0] if names else platform.processor() or platform.machine(),
        "cores": os.cpu_count(),
        "memory_gib": round(memory[0] / 2**20, 1) if memory else None,
        "system": f"{platform.system()} {platform.release()}",
        "python": platform.python_version(),
        "python_is_optimized": "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or ""),
        "event_loop": choose_loop().name,
        "load_average": os.getloadavg(),
    }


def _lines(path: str) -> list[str]:
    try:
        return Path(path).read_text().splitlines()
    except OSError:
        return []


def _print_progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _print_table(report: Mapping[str, Any]) -> None:
    from rich.console import Console
    from rich.table import Table

    table = Table(box=None, pad_edge=False)
    table.add_column("")
    for heading in ("median", "min – max", "unit", "aim", ""):
        table.add_column(heading, justify="right" if heading in ("median", "min – max", "aim") else "left")
    for row in report["rows"]:
        if row["median"] is None:
            continue
        sign = "≥" if row["is_at_least"] else "≤"
        aim = "" if row["aim"] is None else f"{sign} {_number(row['aim'])}"
        verdict = {True: "[green]met[/]", False: "[red]missed[/]", None: ""}[row["is_met"]]
        if report["is_quick"]:
            verdict = ""
        spread = f"{_number(row['min'])} – {_number(row['max'])}"
        table.add_row(row["text"], _number(row["median"]), spread, row["unit"], aim, verdict)
    console = Console() if sys.stdout.isatty() else Console(width=110)
    console.print(table)
    host = report["machine"]
    disk = report.get("fsync_ms")
    fsync = f"; fdatasync of 4 KiB: p50 {disk['p50']:.2f} ms, p99 {disk['p99']:.2f} ms" if disk else ""
    console.print(
        f"\n{report['runs']} runs on {host['cores']} cores ({host['cpu']}), "
        f"Python {host['python']} with {host['event_loop']}{fsync}.",
        highlight=False,
    )
    if report["is_quick"]:
        console.print("A quick run only checks that everything works: do not use these figures.", highlight=False)


def _number(value: float) -> str:
    if value == int(value) or abs(value) >= 100:
        return f"{value:,.0f}".replace(",", " ")
    return f"{value:.3f}" if abs(value) < 0.1 else f"{value:.2f}"
