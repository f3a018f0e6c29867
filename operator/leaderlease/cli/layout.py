"""Fits a table into a terminal without dropping a column. Pure.

First, the columns that may be shortened give up their width. If that is not enough, the table continues in further
blocks, each of which repeats the column that names the row. Names are shortened last, in the middle, because the pods
of a workload differ only in the end of their names.
"""

from collections.abc import Sequence
from typing import Final

from rich.cells import cell_len

GAP: Final = 2
"""Blanks between two columns."""
SHORTENED_MIN: Final = 9
"""Minimum width of a shortened column: the first block of a uuid and an ellipsis."""
ELLIPSIS: Final = "…"


def blocks(
    wanted: Sequence[int], width: int, *, shrinking: Sequence[int], key: int, together: int
) -> list[dict[int, int]]:
    """Return the columns of each block, by index, with their widths.

    Args:
        wanted: The width of each column's longest cell.
        width: The width of the terminal.
        shrinking: The columns that are shortened first.
        key: The column that names a row.
        together: This many columns from the left stay in the first block.
    """
    least = [min(full, SHORTENED_MIN) if column in shrinking else full for column, full in enumerate(wanted)]
    groups = [list(range(together))]
    for column in range(together, len(wanted)):
        if _total([least[one] for one in (*groups[-1], column)]) > width:
            groups.append([key])
        groups[-1].append(column)
    return [_fitted({column: wanted[column] for column in group}, width, shrinking) for group in groups]


def _fitted(widths: dict[int, int], width: int, shrinking: Sequence[int]) -> dict[int, int]:
    """Narrow the widest column, one cell at a time, until the block fits or no column can be narrower."""
    while _total(list(widths.values())) > width:
        wide = [column for column, size in widths.items() if size > SHORTENED_MIN]
        if not wide:
            break
        widths[max(wide, key=lambda column: (column in shrinking, widths[column]))] -= 1
    return widths


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + GAP * (len(widths) - 1)


def shorten_end(text: str, width: int) -> str:
    """Return the text, or its beginning and an ellipsis, in at most ``width`` cells."""
    return text if cell_len(text) <= width else _beginning(text, width - 1) + ELLIPSIS


def shorten_middle(text: str, width: int) -> str:
    """Return the text, or its two ends around an ellipsis, in at most ``width`` cells."""
    if cell_len(text) <= width:
        return text
    end = _beginning(text[::-1], width // 2)[::-1]
    return _beginning(text, width - 1 - cell_len(end)) + ELLIPSIS + end


def _beginning(text: str, width: int) -> str:
    text = text[:width]
    while cell_len(text) > width:
        text = text[:-1]
    return text
