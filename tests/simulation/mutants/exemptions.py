"""Reads ``exemptions.toml``, which allows harmless mutants to survive when no rule in ``equivalence.py`` matches."""

import tomllib
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from simulation.mutants.edits import Kind


class Site(NamedTuple):
    """A function and a kind of mutation. Surviving mutants are counted for each such pair."""

    place: str
    kind: Kind


def listed_name(module: str, place: str) -> str:
    """Return a function's key in ``exemptions.toml``.

    The key omits the file name, so it stays valid when the function moves within its package.
    """
    return f"{module.partition('/')[0]}:{place}"


def parse(text: str) -> Counter[Site]:
    """Parse the exemptions, and return the total number of mutants that may survive per function and mutation kind."""
    counts: Counter[Site] = Counter()
    for places in tomllib.loads(text).values():
        for place, kinds in places.items():
            counts.update({Site(place, Kind(kind)): count for kind, count in kinds.items()})
    return counts


EXEMPT = parse(Path(__file__).with_suffix(".toml").read_text())
