"""Measures the systems in turn, prints the table and writes all figures as JSON."""

import contextlib
import json
import tempfile
from pathlib import Path
from typing import Final

import click
import msgspec

from leaderlease.cli.bench import RUNS_MAX, machine
from leaderlease.errors import LeaderLeaseError
from leaderlease.load.scenarios import Bench, Sizes, fsync_ms
from peers import report, work
from peers.systems import BUILT, SYSTEMS, ZooKeeper

SCALE_MAX: Final = 10
WARM_UP_S: Final = 1.0
JAVA_WARM_UP_S: Final = 20.0
"""Java compiles while it runs."""


def measure(name: str, sizes: Sizes) -> tuple[str, dict[work.Row, float]]:
    """Start new servers, and return their version and the figure of each row."""
    with contextlib.ExitStack() as stack:
        # Not in /tmp, which is often in memory, where fsync costs nothing.
        system = SYSTEMS[name](Path(stack.enter_context(tempfile.TemporaryDirectory(dir=BUILT))), stack)
        system.start()
        bench = Bench(system.endpoints, None, sizes, system.generator)
        work.cycles(bench, JAVA_WARM_UP_S if name == ZooKeeper.name else WARM_UP_S)
        return system.version, {row: row.measure(bench, system) for row in work.ROWS if row.without != name}


@click.command()
@click.argument("systems", nargs=-1, type=click.Choice(list(SYSTEMS), case_sensitive=False))
@click.option("--runs", type=click.IntRange(1, RUNS_MAX), default=3, help="Runs of each system.")
@click.option("--scale", type=click.IntRange(1, SCALE_MAX), default=1, help="Multiplies the work.")
@click.option("--json", "path", type=click.Path(dir_okay=False, path_type=Path), required=True)
def main(systems: tuple[str, ...], runs: int, scale: int, path: Path) -> None:
    """Compare the named systems, or all."""
    names = [name for name in SYSTEMS if name in systems or not systems]
    sizes = work.sizes(scale)
    versions: dict[str, str] = {}
    conditions = {"machine": machine(), "fsync_ms": fsync_ms(BUILT), "scale": scale, "versions": versions}
    found: dict[work.Row, dict[str, list[float]]] = {row: {} for row in work.ROWS}
    for run in range(runs):
        first = run % len(names)
        for name in [*names[first:], *names[:first]]:
            click.echo(f"run {run + 1} of {runs}: {name}", err=True)
            try:
                versions[name], figures = measure(name, sizes)
            except LeaderLeaseError as error:
                raise click.ClickException(f"{name}: {error}") from error
            for row, figure in figures.items():
                found[row].setdefault(name, []).append(figure)
    fields = msgspec.structs.asdict(sizes)
    rows = [report.compare(row.text.format_map(fields), row.unit, found[row]) for row in work.ROWS]
    path.write_text(json.dumps({**conditions, "rows": [row._asdict() for row in rows]}, indent=2) + "\n")
    click.echo(report.table(rows, names))
    click.echo(f"\nRatio: LeaderLease divided by the best system with a quorum. Machine, versions and runs: {path}")


if __name__ == "__main__":
    main()
