"""Medians, spread and ratios of what was measured."""

import statistics
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from peers.systems import QUORUM_PEERS, LeaderLease


class Comparison(NamedTuple):
    """One row: the figure of each run by system, and LeaderLease's median divided by that of the best quorum peer."""

    text: str
    unit: str
    runs: Mapping[str, Sequence[float]]
    medians: Mapping[str, float]
    best_peer: str | None
    ratio: float | None


def compare(text: str, unit: str, runs: Mapping[str, Sequence[float]]) -> Comparison:
    """Compare the systems. The highest rate is the best, and the lowest of anything else."""
    medians = {name: statistics.median(values) for name, values in runs.items()}
    peers = sorted(medians.keys() & set(QUORUM_PEERS), key=medians.__getitem__, reverse=unit == "per s")
    if not peers or LeaderLease.name not in medians:
        return Comparison(text=text, unit=unit, runs=runs, medians=medians, best_peer=None, ratio=None)
    return Comparison(
        text=text,
        unit=unit,
        runs=runs,
        medians=medians,
        best_peer=peers[0],
        ratio=medians[LeaderLease.name] / medians[peers[0]],
    )


def table(rows: Sequence[Comparison], systems: Sequence[str]) -> str:
    """Return a Markdown table whose columns also line up in a terminal."""
    lines = [["Median (lowest to highest)", *systems, "Ratio"]]
    for row in rows:
        ratio = "" if row.ratio is None else f"{_number(row.ratio, 2)} × {row.best_peer}"
        lines.append([f"{row.text} ({row.unit})", *(_cell(row, name) for name in systems), ratio])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    lines.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, line, widths))} |" for line in lines)


def _cell(row: Comparison, system: str) -> str:
    if system not in row.runs:
        return "n/a"
    values = row.runs[system]
    spread = f" ({_number(min(values))}–{_number(max(values))})" if len(values) > 1 else ""
    return _number(row.medians[system]) + spread


def _number(value: float, digits: int = 3) -> str:
    return f"{float(f'{value:.{digits}g}'):,.10g}"
