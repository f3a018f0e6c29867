"""Medians, spread and ratios of what was measured, as Markdown for docs/performance.md and bench/README.md."""

import statistics
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from peers.profiles import PROBE, PROFILES
from peers.systems import RIVALS, LeaderLease
from peers.work import CRASH_MS, LEASES_EACH, REST_MS, RIVAL_CLIENTS, SCENARIOS, SHARED_CLIENTS, Figures, amounts

RATE: Final = "per s"


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """One run of one scenario. ``result`` has its figures, or the reason why it failed."""

    profile: str
    system: str
    scenario: str
    result: Figures | str
    version: str = ""


class Results(msgspec.Struct, frozen=True, kw_only=True):
    """What was asked for, and the outcomes so far."""

    machine: dict[str, Any]
    runs: int
    scale: int
    systems: list[str]
    profiles: list[str]
    outcomes: list[Outcome] = []


class Row(NamedTuple):
    """One figure of a scenario. ``text`` can name fields of ``Amounts``; ``own`` is LeaderLease's other scenario."""

    text: str
    unit: str
    scenario: str
    figure: str
    own: str = ""

    def scenario_of(self, system: str) -> str:
        return self.own if self.own and system == LeaderLease.name else self.scenario


ROWS: Final = (
    Row("Acquire again, p50", "ms", "again", "p50"),
    Row("Acquire again, p99", "ms", "again", "p99"),
    Row("Acquire again at the leader, p50", "ms", "again", "first_p50"),
    Row(f"Acquire again after {REST_MS} ms of rest, p50", "ms", "rested", "p50"),
    Row("Acquire a new name, p50", "ms", "new", "p50"),
    Row("Handover, p50", "ms", "handover", "p50"),
    Row("Handover, p90", "ms", "handover", "p90"),
    Row(f"{RIVAL_CLIENTS} clients take turns on one key", RATE, "turns", "per_second"),
    Row("Wait for that key, p99", "ms", "turns", "p99"),
    Row("Acquire and release, {clients:,} clients", RATE, "library", "per_second", own="protocol"),
    Row("Acquire and release, {clients:,} clients, SDK", RATE, "library", "per_second"),
    Row("Acquire under that load, p99", "ms", "library", "p99"),
    Row("Peak memory of the largest server under that load", "MiB", "library", "peak_mib"),
    Row(f"Acquire and release, {{clients:,}} tasks share {SHARED_CLIENTS} clients, SDK", RATE, "shared", "per_second"),
    Row("Renewals, {renewers} clients with one lease each", RATE, "renewals", "per_second"),
    Row(f"Renewals, {{renewers}} clients with {LEASES_EACH} leases each", RATE, "batches", "per_second"),
    Row(f"Holder of a {CRASH_MS:,} ms lease killed, p50", "ms", "holder", "p50"),
    Row("Application killed under a wrapper, p50", "ms", "application", "p50"),
    Row("Server killed, longest pause", "ms", "killed", "longest"),
    Row("Server frozen, longest pause", "ms", "frozen", "longest"),
    Row("{sessions:,} sessions, memory of the largest server", "MiB", "sessions", "mib"),
    Row("{sessions:,} sessions, CPU of all servers", "% of a core", "sessions", "cpu_percent"),
    Row("TLS: acquire again, p50", "ms", "tls-again", "p50"),
    Row("TLS: acquire and release, {clients:,} clients, SDK", RATE, "tls-library", "per_second"),
)


class Cell(NamedTuple):
    """The figures of one system in one row, by run. ``gap`` says why there are none, or too few."""

    values: Sequence[float]
    gap: str = ""


def ratio(unit: str, cells: Mapping[str, Cell]) -> tuple[float, str] | None:
    """Divide LeaderLease's median by that of the better rival: the highest rate, or the lowest of anything else.

    There is no ratio while a figure is missing or a run has failed, because the missing one could be the best.
    """
    able = {name: cells[name] for name in (LeaderLease.name, *RIVALS) if name in cells and cells[name].gap != "n/a"}
    if LeaderLease.name not in able or len(able) < 2 or any(cell.gap for cell in able.values()):
        return None
    medians = {name: statistics.median(cell.values) for name, cell in able.items()}
    own = medians.pop(LeaderLease.name)
    best = (max if unit == RATE else min)(medians, key=medians.__getitem__)
    return (own / medians[best], best) if medians[best] else None


def markdown(results: Results) -> str:
    """Return the conditions, and a section with a table for each profile."""
    machine = results.machine
    versions = {outcome.system: outcome.version for outcome in results.outcomes if outcome.version}
    python = f"Python {machine['python']}, {'' if machine['python_is_optimized'] else 'not '}optimized"
    named = ", ".join([*(f"{name} {versions[name]}" for name in results.systems if name in versions), python])
    parts = [f"{runs_text(results)}: {named}."]
    for profile in results.profiles:
        parts += [f"### {PROFILES[profile].title}", _conditions(results, profile), _table(results, profile)]
    return "\n\n".join(parts) + "\n"


def describe(outcome: Outcome) -> str:
    """Return a line of progress."""
    result = outcome.result
    text = result if isinstance(result, str) else ", ".join(f"{key} {_number(value)}" for key, value in result.items())
    return f"{outcome.profile}, {outcome.system}, {outcome.scenario}: {'FAILED: ' * isinstance(result, str)}{text}"


def _conditions(results: Results, profile: str) -> str:
    def measured(figure: str) -> str:
        cells = (cell_of(results, profile, system, Row("", "ms", PROBE, figure)) for system in results.systems)
        values = [value for cell in cells for value in cell.values]
        return cell_text(Cell(values, "" if values else "not measured"))

    return f"Measured before each system, in ms: round trip {measured('round_trip_ms')}, fsync {measured('fsync_ms')}."


def _table(results: Results, profile: str) -> str:
    lines = [["", *results.systems, "Ratio"], ["---"] * (len(results.systems) + 2)]
    for row in rows_of(profile):
        cells = {system: cell_of(results, profile, system, row) for system in results.systems}
        found = ratio(row.unit, cells)
        compared = f"{_number(found[0], 2)} × {found[1]}" if found else ""
        lines.append([row_text(results, row), *map(cell_text, cells.values()), compared])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def runs_text(results: Results) -> str:
    """Return the number of runs and the hardware."""
    runs = "One run" if results.runs == 1 else f"Medians of {results.runs} runs (lowest to highest)"
    return f"{runs} on {results.machine['cores']} cores ({results.machine['cpu']})"


def rows_of(profile: str) -> list[Row]:
    """Return the rows that are measured under a profile."""
    return [row for row in ROWS if SCENARIOS[row.scenario].is_delayed or not PROFILES[profile].is_delayed]


def row_text(results: Results, row: Row) -> str:
    """Return the title of a row, with its unit."""
    return f"{row.text.format_map(amounts(results.scale)._asdict())} ({row.unit})"


def cell_of(results: Results, profile: str, system: str, row: Row) -> Cell:
    """Collect the figures of one system in one row."""
    scenario = row.scenario_of(system)
    if scenario != PROBE and system in SCENARIOS[scenario].without:
        return Cell([], "n/a")
    found = [o.result for o in results.outcomes if (o.profile, o.system, o.scenario) == (profile, system, scenario)]
    values = [result[row.figure] for result in found if not isinstance(result, str)]
    if not values:
        return Cell([], "failed" if found else "not measured")
    return Cell(values, f"{len(found) - len(values)} failed" if len(values) < len(found) else "")


def cell_text(cell: Cell) -> str:
    """Return the median and the range, and the reason for any missing figure."""
    if not cell.values:
        return cell.gap
    spread = f" ({_number(min(cell.values))}–{_number(max(cell.values))})" if len(cell.values) > 1 else ""
    return _number(statistics.median(cell.values)) + spread + (f", {cell.gap}" if cell.gap else "")


def _number(value: float, digits: int = 3) -> str:
    return f"{float(f'{value:.{digits}g}'):,.10g}"
