"""The main rows of the comparison as an SVG chart: a bar for each median, and a line for its range."""

import math
import statistics
from collections.abc import Iterator
from html import escape
from typing import Final

from peers.profiles import PROFILES
from peers.report import RATE, Cell, Results, Row, cell_of, cell_text, row_text, rows_of, runs_text
from peers.systems import RIVALS, LeaderLease

SHOWN: Final = (
    ("again", "p50"),
    ("new", "p50"),
    ("handover", "p50"),
    ("library", "per_second"),
    ("killed", "longest"),
    ("frozen", "longest"),
)
"""The scenario and figure of each panel. LeaderLease uses its SDK in all of them, as the others use their libraries."""

COLUMNS: Final = 2
MARGIN_PX: Final = 16
PANEL_PX: Final = 430
NAME_PX: Final = 90
BAR_MAX_PX: Final = 170
LINE_PX: Final = 20

# The chart has its own background, because the theme of a page can differ from that of the browser.
STYLE: Final = """
svg { font: 12px sans-serif; color: #1f2328 }
text { fill: currentColor }
path { stroke: currentColor }
.title { font-weight: bold }
.background { fill: #ffffff }
.own { fill: #54aeff }
.rival { fill: #afb8c1 }
@media (prefers-color-scheme: dark) {
  svg { color: #e6edf3 }
  .background { fill: #0d1117 }
  .own { fill: #1f6feb }
  .rival { fill: #59636e }
}
"""


def svg(results: Results) -> str:
    """Return a chart of LeaderLease and its rivals. Each panel has its own scale, which begins at zero."""
    systems = [name for name in results.systems if name in (LeaderLease.name, *RIVALS)]
    panels = [
        (profile, row)
        for shown in SHOWN
        for profile in results.profiles
        for row in rows_of(profile)
        if (row.scenario_of(LeaderLease.name), row.figure) == shown
    ]
    panel_height = (len(systems) + 3) * LINE_PX
    top = MARGIN_PX + 2 * LINE_PX
    width = MARGIN_PX + COLUMNS * PANEL_PX
    height = top + math.ceil(len(panels) / COLUMNS) * panel_height
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}">',
        f"<style>{STYLE}</style>",
        '<rect class="background" width="100%" height="100%" rx="6"/>',
        f'<text x="{MARGIN_PX}" y="{LINE_PX + 4}">{escape(runs_text(results))}</text>',
    ]
    for number, (profile, row) in enumerate(panels):
        down, across = divmod(number, COLUMNS)
        lines.append(f'<g transform="translate({MARGIN_PX + across * PANEL_PX} {top + down * panel_height})">')
        lines += _panel(results, systems, profile=profile, row=row)
        lines.append("</g>")
    return "\n".join([*lines, "</svg>\n"])


def _panel(results: Results, systems: list[str], *, profile: str, row: Row) -> Iterator[str]:
    cells = {system: cell_of(results, profile, system, row) for system in systems}
    highest = max((value for cell in cells.values() for value in cell.values), default=0)
    better = "higher" if row.unit == RATE else "lower"
    yield f'<text class="title">{escape(row_text(results, row))}</text>'
    yield f'<text y="{LINE_PX - 4}">{PROFILES[profile].title}; {better} is better</text>'
    for line, (system, cell) in enumerate(cells.items(), start=2):
        yield f'<g transform="translate({NAME_PX} {line * LINE_PX})">'
        yield from _bar(system, cell, px_per_unit=BAR_MAX_PX / highest if highest else 0)
        yield "</g>"


def _bar(system: str, cell: Cell, *, px_per_unit: float) -> Iterator[str]:
    lengths = [value * px_per_unit for value in cell.values]
    yield f'<text x="{-NAME_PX}">{system}</text>'
    if lengths:
        kind = "own" if system == LeaderLease.name else "rival"
        yield f'<rect class="{kind}" y="-11" width="{statistics.median(lengths):.1f}" height="14"/>'
        yield f'<path d="M{min(lengths):.1f} -8 v8 m0 -4 H{max(lengths):.1f} m0 -4 v8"/>'
    yield f'<text x="{max(lengths, default=0) + 6:.1f}">{cell_text(cell)}</text>'
