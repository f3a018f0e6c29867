"""Read ``exemptions.toml``, which counts the surviving changes that need no test although no rule covers them."""

import tomllib
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from mutants.edits import Kind


class Site(NamedTuple):
    """One kind of change in one function."""

    place: str
    kind: Kind


def listed_name(module: str, place: str) -> str:
    """Return the name of a function in the list. It omits the file, so that code can move within its package."""
    return f"{module.partition('/')[0]}:{place}"


def parse(text: str) -> Counter[Site]:
    """Return how many changes may survive at each site, summed over all reasons."""
    counts: Counter[Site] = Counter()
    for places in tomllib.loads(text).values():
        for place, kinds in places.items():
            counts.update({Site(place, Kind(kind)): count for kind, count in kinds.items()})
    return counts


EXEMPT = parse(Path(__file__).with_suffix(".toml").read_text())
