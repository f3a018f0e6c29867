"""The live table in ``leaderlease dev``, which shows the current state of every lease."""

import asyncio
import contextlib
import time
from collections.abc import Iterable, Sequence
from typing import Final

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from leaderlease.base.parsing.values import printable_line
from leaderlease.cli.layout import shorten_middle
from leaderlease.cli.sets import held_parts, read_sets
from leaderlease.client.sdk import Client, NodeClient
from leaderlease.errors import LeaderLeaseError
from leaderlease.local.quorum import LocalNode, LocalQuorum
from leaderlease.wire.session import LeaseInfo

PERIOD_S: Final = 0.25
"""Minimum interval between redraws of the table."""
LOAD_SHARE: Final = 10
"""To limit load on the nodes, the delay between polls is at least this many times the duration of the last poll."""
ANSWER_TIMEOUT_S: Final = 1.0
CONNECT_WAIT_S: Final = 5.0
BAR_CELLS: Final = 12
TERM_DIGITS: Final = 6
REMAINING_CELLS: Final = BAR_CELLS + len(" 3600.0 s")
PADDING: Final = 3
SHARE_MIN: Final = 8
"""Widths in characters."""
OTHER_LINES: Final = 12
"""Terminal lines reserved for output other than lease rows."""
ROWS_MIN: Final = 5


async def show_board(console: Console, quorum: LocalQuorum) -> None:
    """Poll every node and redraw the lease table, until cancelled. Other output to ``console`` appears above it."""
    async with contextlib.AsyncExitStack() as stack:
        clients = []
        for node in quorum.nodes:
            client = NodeClient(node.endpoint, name="dev", wait=CONNECT_WAIT_S, timeout=ANSWER_TIMEOUT_S)
            clients.append(await stack.enter_async_context(client))
        live = stack.enter_context(Live(console=console, transient=True, auto_refresh=False))
        while True:
            began_s = time.monotonic()
            leases = merge(await asyncio.gather(*map(_read, clients)))
            took_s = time.monotonic() - began_s
            live.update(_draw(console, quorum, leases), refresh=True)
            await asyncio.sleep(max(PERIOD_S, LOAD_SHARE * took_s))


def _draw(console: Console, quorum: LocalQuorum, leases: list[LeaseInfo]) -> Group:
    nodes = Text("   ").join(_node(node) for node in quorum.nodes)
    return Group("", nodes, table_of(leases, max(ROWS_MIN, console.height - OTHER_LINES), console.width))


async def _read(client: Client) -> list[LeaseInfo]:
    """Return the leases and held parts known to one node, or an empty list if the node is unreachable."""
    if not client.endpoint:
        return []
    try:
        found = await client.list(recent=True)
        for name, spec in (await read_sets(client, "")).items():
            found += await held_parts(client, name, spec)
        return found
    except LeaderLeaseError:
        return []


def merge(views: Iterable[Sequence[LeaseInfo]]) -> list[LeaseInfo]:
    """Merge the lease lists from several nodes, keeping each lease's newest state and combining its candidates."""
    newest: dict[str, LeaseInfo] = {}
    candidates: dict[str, list[str]] = {}
    for info in (info for view in views for info in view):
        candidates.setdefault(info.name, []).extend(info.candidates)
        best = newest.get(info.name)
        if best is None or _age_key(info) > _age_key(best):
            newest[info.name] = info
    return [
        LeaseInfo(
            name=i.name,
            state=i.state,
            holder=i.holder,
            term=i.term,
            duration_ms=i.duration_ms,
            remaining_ms=i.remaining_ms,
            acquired_at_ms=i.acquired_at_ms,
            candidates=tuple(candidates[name]),
        )
        for name, i in sorted(newest.items())
    ]


def _age_key(info: LeaseInfo) -> tuple[int, bool, float]:
    remaining_ms = float("inf") if info.remaining_ms is None else info.remaining_ms
    return info.term, info.holder is not None, remaining_ms


def _node(node: LocalNode) -> Text:
    style = "green" if node.is_running else "red"
    return Text.assemble(("● ", style), node.name, (f" {node.endpoint}", "bright_black"))


def table_of(leases: list[LeaseInfo], rows_max: int, width: int) -> Table:
    """Build the lease table. The name columns share the remaining width, so that every column stays visible."""
    digits = max([TERM_DIGITS, *(len(str(info.term)) for info in leases[:rows_max])])
    share = max(SHARE_MIN, (width - digits - REMAINING_CELLS - 4 * PADDING) // 3)
    table = Table(box=None, pad_edge=False, header_style="bold", padding=(0, PADDING, 0, 0))
    table.add_column("LEASE", overflow="ellipsis", no_wrap=True, max_width=share)
    table.add_column("LEADER", overflow="ellipsis", no_wrap=True, max_width=share)
    table.add_column("TERM", justify="right", no_wrap=True, min_width=digits)
    table.add_column("REMAINING", no_wrap=True, min_width=REMAINING_CELLS)
    table.add_column("CANDIDATES", overflow="ellipsis", no_wrap=True, max_width=share)
    for info in leases[:rows_max]:
        leader = Text("nobody", "bright_black")
        if info.holder is not None:
            leader = Text(shorten_middle(printable_line(info.holder.name), share), "bold")
        candidates = Text(printable_line(", ".join(info.candidates)))
        table.add_row(shorten_middle(info.name, share), leader, str(info.term), _remaining(info), candidates)
    if not leases:
        table.add_row(Text("no lease has been requested yet", "bright_black"))
    elif len(leases) > rows_max:
        table.add_row(Text(f"and {len(leases) - rows_max} more", "bright_black"))
    return table


def _remaining(info: LeaseInfo) -> Text:
    if info.holder is None:
        return Text("-", "bright_black")
    if info.remaining_ms is None or info.duration_ms is None:
        return Text("never ends")
    cells = min(BAR_CELLS, round(BAR_CELLS * info.remaining_ms / info.duration_ms))
    style = "green" if cells > BAR_CELLS / 3 else "yellow"
    rest = ("─" * (BAR_CELLS - cells), "bright_black")
    return Text.assemble(("━" * cells, style), rest, f" {info.remaining_ms / 1000:.1f} s")
