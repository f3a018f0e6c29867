"""Pure functions that fit a table to the terminal width without dropping any columns.

Shrinkable columns are narrowed first. If the table is still too wide, it is split into blocks, each of which repeats
the key column. Names are truncated only as a last resort. They are truncated in the middle, because a workload's pod
names differ only in their suffix.
"""

from collections.abc import Sequence
from typing import Final

from rich.cells import cell_len

GAP: Final = 2
"""The number of spaces between columns."""
SHORTENED_MIN: Final = 9
"""The minimum width of a truncated column, which fits the first group of a UUID plus an ellipsis."""
ELLIPSIS: Final = "…"


def blocks(
    wanted: Sequence[int], width: int, *, shrinking: Sequence[int], key: int, together: int
) -> list[dict[int, int]]:
    """Split a table into blocks that fit the terminal, and return each block's column widths by column index.

    Args:
        wanted: The width of each column's longest cell.
        width: The terminal width.
        shrinking: The indexes of the columns to narrow first.
        key: The index of the column that identifies a row.
        together: The number of leading columns that must stay in the first block.
    """
    least = [min(full, SHORTENED_MIN) if column in shrinking else full for column, full in enumerate(wanted)]
    groups = [list(range(together))]
    for column in range(together, len(wanted)):
        if _total([least[one] for one in (*groups[-1], column)]) > width:
            groups.append([key])
        groups[-1].append(column)
    return [_fitted({column: wanted[column] for column in group}, width, shrinking) for group in groups]


def _fitted(widths: dict[int, int], width: int, shrinking: Sequence[int]) -> dict[int, int]:
    """Repeatedly narrow the widest column until the block fits or every column is at its minimum width."""
    while _total(list(widths.values())) > width:
        wide = [column for column, size in widths.items() if size > SHORTENED_MIN]
        if not wide:
            break
        widths[max(wide, key=lambda column: (column in shrinking, widths[column]))] -= 1
    return widths


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + GAP * (len(widths) - 1)


def shorten_end(text: str, width: int) -> str:
    """Truncate text to ``width`` terminal cells, replacing the end with an ellipsis if necessary."""
    return text if cell_len(text) <= width else _beginning(text, width - 1) + ELLIPSIS


def shorten_middle(text: str, width: int) -> str:
    """Truncate text to ``width`` terminal cells, replacing the middle with an ellipsis if necessary."""
    if cell_len(text) <= width:
        return text
    end = _beginning(text[::-1], width // 2)[::-1]
    return _beginning(text, width - 1 - cell_len(end)) + ELLIPSIS + end


def _beginning(text: str, width: int) -> str:
    text = text[:width]
    while cell_len(text) > width:
        text = text[:-1]
    return text
