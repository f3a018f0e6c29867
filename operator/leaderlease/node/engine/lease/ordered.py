"""An immutable sorted collection of tuples that is cheap to update, for use in the lease state machine.

The items are stored in short sorted chunks called runs. An update copies only the affected run and the list of runs.
All other runs are shared with the original collection.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterator
from itertools import chain, filterfalse, islice
from operator import itemgetter
from typing import Any, Final

RUN_ITEMS: Final = 128
"""Length of a new run. A run is split at twice this length."""
REBUILD_SHARE: Final = 16
"""If more than 1/REBUILD_SHARE of the items change, all runs are rebuilt, because that is cheaper."""

Item = tuple[Any, ...]
Runs = tuple[tuple[Item, ...], ...]
"""The collection: no run is empty, and no two items are equal."""

_last = itemgetter(-1)


def starting_at(runs: Runs, first: Item) -> Iterator[Item]:
    """Return the items that are greater than or equal to ``first``, in ascending order."""
    at = bisect_left(runs, first, key=_last)
    if at == len(runs):
        return iter(())
    return chain(runs[at][bisect_left(runs[at], first) :], chain.from_iterable(islice(runs, at + 1, None)))


def find(runs: Runs, first: Item) -> Item | None:
    """Return the smallest item that is greater than or equal to ``first``, or None if there is no such item."""
    at = bisect_left(runs, first, key=_last)
    return runs[at][bisect_left(runs[at], first)] if at < len(runs) else None


def changed(runs: Runs, removed: Collection[Item], added: Collection[Item]) -> Runs:
    """Return a new collection with the ``removed`` items deleted and the ``added`` items inserted.

    Every item in ``removed`` must be present in ``runs``.
    """
    if len(runs) <= 1 or (len(removed) + len(added)) * REBUILD_SHARE > len(runs) * RUN_ITEMS:
        kept = filterfalse(set(removed).__contains__, chain.from_iterable(runs)) if runs else ()
        items = [*kept, *added]
        items.sort()
        if len(items) <= RUN_ITEMS:
            return (tuple(items),) if items else ()
        return tuple(tuple(items[start : start + RUN_ITEMS]) for start in range(0, len(items), RUN_ITEMS))
    edited = list(runs)
    for item in removed:
        at = bisect_left(edited, item, key=_last)
        run = edited[at]
        place = bisect_left(run, item)
        edited[at : at + 1] = (run[:place] + run[place + 1 :],) if len(run) > 1 else ()
    for item in added:
        at = max(0, min(bisect_left(edited, item, key=_last), len(edited) - 1))
        run = edited[at] if edited else ()
        place = bisect_left(run, item)
        run = (*run[:place], item, *run[place:])
        edited[at : at + 1] = (run,) if len(run) < 2 * RUN_ITEMS else (run[:RUN_ITEMS], run[RUN_ITEMS:])
    return tuple(edited)
