"""Finds the names that a misspelt name may stand for."""

import difflib
import heapq
from collections.abc import Collection, Iterable
from typing import Final

from leaderlease.base.parsing.names import split_part

SIMILARITY_MIN: Final = 0.7
"""The least difflib ratio of two names that count as similar. Two swapped letters out of four give 0.75."""
SIMILAR_MAX: Final = 3
COMPARED_MAX: Final = 16
"""How many words are compared with one word in full. That takes cubic time, and tenants choose the words."""
MISSING_MAX: Final = 4
"""For how many of a pod's missing leases similar names are searched. One annotation can name tens of thousands."""


def similar_words(word: str, words: Iterable[str]) -> list[str]:
    """Return the words that resemble ``word``, the closest first."""
    of_like_length = {one for one in words if len(word) <= 2 * len(one)}
    matcher = difflib.SequenceMatcher(b=word if of_like_length else "")

    def shared_letters(other: str) -> tuple[float, str]:
        matcher.set_seq1(other)
        return matcher.quick_ratio(), other

    nearest = heapq.nlargest(COMPARED_MAX, of_like_length, key=shared_letters)
    return difflib.get_close_matches(word, nearest, SIMILAR_MAX, SIMILARITY_MIN) if nearest else []


def similar_leases(name: str, names: Collection[str]) -> list[str]:
    """Return similar names in the same namespace, then the same name in other namespaces.

    A job comes first if ``name`` only lacks its set.

    The parts are compared separately. Otherwise all leases of a namespace with a long name would be similar.
    """
    namespace, _, short = name.partition("/")
    parts = {other for other in names if split_part(other)[1]}
    jobs = sorted(other for other in parts if other.startswith(f"{namespace}/") and split_part(other)[1] == short)
    others = [other.partition("/")[::2] for other in set(names) - parts if other != name]
    here = similar_words(short, (other for space, other in others if space == namespace))
    spaces = sorted(space for space, other in others if other == short)
    spaces = list(dict.fromkeys((*similar_words(namespace, spaces), *spaces)))
    similar = [*jobs, *(f"{namespace}/{other}" for other in here), *(f"{space}/{short}" for space in spaces)]
    return similar[:SIMILAR_MAX]
