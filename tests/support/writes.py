"""A test matrix of the operator's API writes and the obstacles, such as quotas, that can affect each write.

``apiserver/test_obstacles.py`` tests the writes for a tenant's objects, and ``test_obstacles_nodes.py`` tests those for
the installation's objects. ``test_seals.py`` tests those for a replaced Lease.
"""

from typing import NamedTuple

QUOTA, POLICY, MUTATION = "quota", "policy", "mutation"
MANAGER, DELETION, RESTORE = "another manager", "deletion", "restore"
ALL = (QUOTA, POLICY, MUTATION, MANAGER, DELETION, RESTORE)


class Row(NamedTuple):
    """One kind of write that the operator sends to the API server.

    Attributes:
        resource: The resource, in RBAC notation.
        verbs: The RBAC verbs that the write needs.
        actions: The names of the operator's action classes.
        obstacles: The obstacles that apply. For example, quotas limit only creation, and a deletion cannot be mutated.
    """

    resource: str
    verbs: tuple[str, ...]
    actions: tuple[str, ...]
    obstacles: tuple[str, ...]


_CHILD = (("create", "patch"), ("Apply", "Merge"), ALL)
TENANT = {
    "service": Row("services", *_CHILD),
    "slice": Row("endpointslices", *_CHILD),
    "mirror": Row("leases", *_CHILD),
    "roles": Row("pods", ("patch",), ("Label",), (POLICY, MUTATION, MANAGER)),
    "events": Row("events", ("create",), ("Post",), (POLICY, MUTATION, DELETION)),  # quotas do not count Events
    "status": Row("leaderleases/status", ("patch",), ("PatchStatus",), (POLICY, MUTATION, MANAGER, RESTORE)),
}
STRAYS = {
    "service": Row("services", ("delete",), ("Delete",), (POLICY,)),
    "slice": Row("endpointslices", ("delete",), ("Delete",), (POLICY,)),
    "mirror": Row("leases", ("delete",), ("Delete",), (POLICY,)),
}
SEALS = {
    "seal": Row("leases", ("create", "patch"), (), (POLICY, MUTATION, MANAGER, DELETION)),
    "finalizer": Row("leaderleases", ("patch",), (), (POLICY, MANAGER)),
}
"""The writes for ``replaces``, which are requests of the package ``seals`` and not actions."""
REQUESTS = {"transfer": Row("leaderleases", ("patch",), ("Merge",), (POLICY, MANAGER, RESTORE))}
"""The removal of a request for a handover, which ``test_team.py`` tests."""
INSTALLATION = {
    "quorum": Row(
        "leaderquorums", ("create", "patch"), ("Apply", "Merge"), (POLICY, MUTATION, MANAGER, DELETION, RESTORE)
    ),
    "record": Row("leaderquorums", ("create", "patch"), ("Apply", "Merge"), (POLICY, MUTATION, MANAGER, DELETION)),
    "quorum status": Row("leaderquorums/status", ("patch",), ("PatchStatus",), (POLICY, MUTATION, MANAGER)),
    "clusters": Row("configmaps", ("create", "patch"), ("Apply", "Merge"), ALL),
    "scale": Row("statefulsets/scale", ("patch",), ("Scale",), (POLICY, MUTATION, MANAGER)),
    "ownership": Row("statefulsets", ("patch",), ("Merge",), (POLICY,)),
    "eviction": Row("pods/eviction", ("create",), ("Evict",), (POLICY,)),
    "restart": Row("pods", ("delete",), ("Evict",), (POLICY,)),
    "authorities": Row("pods", ("patch",), ("Annotate",), (POLICY, MUTATION, MANAGER)),
}


def cells(rows: dict[str, Row], *obstacles: str) -> list[tuple[str, str]]:
    """Return a (write name, obstacle) test case for each write in ``rows`` and each given obstacle that affects it."""
    return [(name, one) for name, row in rows.items() for one in row.obstacles if one in obstacles]


def meeting(rows: dict[str, Row], obstacle: str) -> list[str]:
    """Return the names of the API writes in ``rows`` that ``obstacle`` can affect."""
    return [name for name, _ in cells(rows, obstacle)]
