"""Changes that need no test, each with its reason. Most are equivalent to the code; the reason says if one is not.

An entry is (place, the old line, one or more new lines), as ``general.py`` prints them. ``test_table.py`` checks that
the old lines are still in the code. Each module of this folder has one table, with the module's name in capitals.
"""

import importlib
import pkgutil

EQUIVALENT: tuple[tuple[str, tuple[tuple[str, ...], ...]], ...] = tuple(
    entry
    for module in pkgutil.iter_modules(__path__)
    for entry in getattr(importlib.import_module(f"{__name__}.{module.name}"), module.name.upper())
)
