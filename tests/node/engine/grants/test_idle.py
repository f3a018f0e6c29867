"""What a node keeps of leases that nobody holds or wants (S10): objects are counted, so every machine agrees."""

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
    """Count the objects that can be reached, by type."""
    seen: dict[int, Any] = {}
    more = [root]
    while more:
        one = more.pop()
        if id(one) in seen or isinstance(one, NO_DATA):
            continue
        seen[id(one)] = one
        more += gc.get_referents(one)
        if isinstance(one, Struct):
            # Those that the collector does not know have no referents for it.
            more += [getattr(one, field) for field in one.__struct_fields__]
    return Counter(type(one).__name__ for one in seen.values())


def test_s10_a_lease_without_holder_and_candidates_costs_a_few_plain_objects() -> None:
    """Each name was held, released, and prepared for whoever comes next; no ballot, queue or session is left of it."""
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
    assert len(cluster[1].leases.prepared.prepared) == NAMES
    more = use(NAMES) - before
    each = {kind: count / NAMES for kind, count in more.items() if count >= NAMES}
    # Three nodes with their disks: a register and what watchers may ask for; the one that served it is prepared.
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
        "Lease",
        "Prepared",
    }
    assert sum(each.values()) <= 45
