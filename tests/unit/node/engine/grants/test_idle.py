"""Tests for the memory use of idle leases (S10). Objects are counted so that results are the same on any machine."""

import gc
from collections import Counter
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any

from msgspec import Struct

from support.core import holder
from support.nodes import Cluster

NAMES = 50
NO_DATA = (type, FunctionType, BuiltinFunctionType, CodeType, ModuleType)


def _kept(root: Any) -> Counter[str]:
    """Count the objects reachable from ``root``, by type."""
    seen: dict[int, Any] = {}
    more = [root]
    while more:
        one = more.pop()
        if id(one) in seen or isinstance(one, NO_DATA):
            continue
        seen[id(one)] = one
        more += gc.get_referents(one)
        if isinstance(one, Struct):
            # The garbage collector reports no referents for structs that it does not track.
            more += [getattr(one, field) for field in one.__struct_fields__]
    return Counter(type(one).__name__ for one in seen.values())


def test_s10_idle_lease_retains_only_a_few_small_objects() -> None:
    """Each lease is acquired and released, and its next ballot is prepared. No attempt, queue or session may remain."""
    cluster = Cluster()
    client = cluster[1].client()

    def use(first: int) -> Counter[str]:
        for number in range(first, first + NAMES):
            who, name = holder(f"pod-{number}"), f"shop/lease-{number}"
            client.acquire(who, name=name)
            cluster.run()
            client.release(who, name=name)
            cluster.run()
        client.inbox.clear()
        cluster.run(5_000)
        return _kept(cluster)

    before = use(0)
    assert len(cluster[1].leases.next_ballots) == NAMES
    more = use(NAMES) - before
    each = {kind: count / NAMES for kind, count in more.items() if count >= NAMES}
    # Each of the three nodes keeps a register, its disk record and the watch history. The serving node also keeps a
    # prepared ballot.
    assert set(each) <= {
        "Register",
        "Record",
        "Ballot",
        "Value",
        "Holder",
        "bytes",
        "str",
        "int",
        "tuple",
        "View",
        "Transition",
        "list",
        "Prepared",
    }
    assert sum(each.values()) <= 52
