"""Keeps the parts of a set out of lists and watches, unless their prefix begins with ``namespace/name/`` (P5).

The parts of one set are adjacent in the order of names, so a scan skips them all at once.
"""

from collections.abc import Callable, Iterator

from leaderlease.base.parsing.names import split_part
from leaderlease.paxos.register import LEASE, lease_name


def is_hidden(name: str, prefix: str) -> bool:
    """Return whether a list or watch of ``prefix`` omits a name that starts with it."""
    return name.count("/") > 1 >= prefix.count("/")


def listed(prefix: str, names_from: Callable[[str], Iterator[str]]) -> Iterator[str]:
    """Yield the names that ``prefix`` shows. ``names_from`` yields sorted names, from its argument on."""
    names = names_from(prefix)
    while (name := next(names, None)) is not None and name.startswith(prefix):
        if is_hidden(name, prefix):
            names = names_from(_after_parts(name))
        else:
            yield name


def next_key(key: str, prefix: str) -> str:
    """Return where a scan of the disk for ``prefix`` continues when it has reached ``key``."""
    name = lease_name(key)
    return LEASE + _after_parts(name) if is_hidden(name, prefix) else key


def _after_parts(name: str) -> str:
    # "0" follows "/" in ASCII.
    return split_part(name)[0] + "0"
