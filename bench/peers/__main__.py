"""Measures the systems in turn, saves the results after each scenario, and prints the tables."""

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click
import msgspec

from leaderlease.cli.bench.command import RUNS_MAX, machine
from leaderlease.local.quorum import die_with_parent
from peers import chart, report
from peers.profiles import PROBE, PROFILES
from peers.report import Outcome, Results
from peers.systems import BUILT, RIVALS, SYSTEMS, LeaderLease

SCALE_MAX: Final = 10


def turns(systems: Sequence[str], profiles: Sequence[str], run: int) -> list[tuple[str, str]]:
    """Return the profile and the system of each turn of a run.

    The systems of the ratios come first, and directly follow each other. Another one of them begins each run.
    """
    compared = [name for name in systems if name == LeaderLease.name or name in RIVALS]
    others = [name for name in systems if name not in compared]
    first = run % max(1, len(compared))
    groups = ([*compared[first:], *compared[:first]], others)
    return [(profile, name) for group in groups for profile in profiles for name in group]


def measure(profile: str, system: str, scale: int) -> Iterator[Outcome]:
    """Yield an outcome for every scenario of one turn, even if the measuring process fails."""
    left = [PROBE, *PROFILES[profile].scenarios(system)]
    # Not in /tmp, which is often in memory, where fsync costs nothing.
    with tempfile.TemporaryDirectory(dir=BUILT) as home:
        command = [
            *PROFILES[profile].launcher,
            sys.executable,
            "-m",
            "peers.measure",
            profile,
            system,
            str(scale),
            home,
        ]
        try:
            with subprocess.Popen(command, stdout=subprocess.PIPE, preexec_fn=die_with_parent()) as process:
                assert process.stdout is not None
                for line in process.stdout:
                    outcome = msgspec.json.decode(line, type=Outcome)
                    left.remove(outcome.scenario)
                    yield outcome
            reason = f"{Path(command[0]).name} exited with code {process.returncode}"
        except OSError as error:
            reason = str(error)
    for scenario in left:
        yield Outcome(profile=profile, system=system, scenario=scenario, result=reason)


@click.command()
@click.argument("systems", nargs=-1, type=click.Choice(list(SYSTEMS), case_sensitive=False))
@click.option("--profile", "profiles", multiple=True, type=click.Choice(list(PROFILES)), help="Default: all.")
@click.option("--runs", type=click.IntRange(1, RUNS_MAX), default=3, help="Runs of each system.")
@click.option(
    "--scale", type=click.IntRange(0, SCALE_MAX), default=1, help="Multiplies the work; 0 only checks that it works."
)
@click.option(
    "--json",
    "path",
    type=click.Path(dir_okay=False, path_type=Path),
    required=True,
    help="The file for all figures. The tables (.md) and the chart (.svg) are written beside it.",
)
def main(systems: tuple[str, ...], profiles: tuple[str, ...], runs: int, scale: int, path: Path) -> None:
    """Compare the named systems, or all. The exit code is 1 if a scenario failed."""
    results = Results(
        machine=machine(),
        runs=runs,
        scale=scale,
        systems=[name for name in SYSTEMS if name in systems or not systems],
        profiles=[name for name in PROFILES if name in profiles or not profiles],
    )
    tables, picture = path.with_suffix(".md"), path.with_suffix(".svg")
    BUILT.mkdir(parents=True, exist_ok=True)
    start = time.monotonic()
    for run in range(runs):
        for profile, system in turns(results.systems, results.profiles, run):
            for outcome in measure(profile, system, scale):
                results.outcomes.append(outcome)
                path.write_bytes(msgspec.json.format(msgspec.json.encode(results)) + b"\n")
                tables.write_text(report.markdown(results))
                picture.write_text(chart.svg(results), encoding="utf-8")
                click.echo(f"{time.monotonic() - start:4.0f} s, run {run + 1}: {report.describe(outcome)}", err=True)
    click.echo(f"\nThe tables are also in {tables}, the chart in {picture}, and all figures in {path}.\n", err=True)
    click.echo(report.markdown(results), nl=False)
    if failed := [report.describe(outcome) for outcome in results.outcomes if isinstance(outcome.result, str)]:
        raise click.ClickException("\n".join(["these scenarios failed:", *failed]))


if __name__ == "__main__":
    main()
