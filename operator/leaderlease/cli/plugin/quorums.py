"""Finds the quorum that a command is about, and reads from its LeaderQuorum how to reach the nodes."""

import sys
from typing import Any, Final

import msgspec

from leaderlease.cli.plugin.kubectl import Forbidden, Kubectl, NoQuorum, NotFound, Unavailable
from leaderlease.controller.kube.quorum_status import Access, quorum_status
from leaderlease.errors import ConfigError

DEFAULT: Final = "default"
LEASES: Final = "leaderleases.leaderlease.dev"
QUORUMS: Final = "leaderquorums.leaderlease.dev"
RECORD_LABEL: Final = "leaderlease.dev/record-of"
"""Marks the LeaderQuorums that are only the operator's records, and have no nodes."""


class LeaderQuorum(msgspec.Struct, frozen=True):
    """A quorum that can be reached through forwarded ports. ``size`` is its last known number of members."""

    name: str
    size: int
    access: Access


async def read_quorum(kubectl: Kubectl, name: str) -> LeaderQuorum:
    """Read a LeaderQuorum.

    Raises:
        KubectlError: It cannot be read, or does not say how to reach its nodes.
    """
    try:
        return quorum_of(await kubectl.json("get", "--", QUORUMS, name))
    except NotFound:
        raise NoQuorum(f"there is no LeaderQuorum {name}; `kubectl get leaderquorums` lists them") from None


def quorum_of(body: dict[str, Any]) -> LeaderQuorum:
    """Return the quorum that a LeaderQuorum describes.

    Raises:
        Unavailable: The object does not say how to reach the nodes.
    """
    name = body["metadata"]["name"]
    status = quorum_status(body)
    if status.access is None:
        raise Unavailable(
            f"the LeaderQuorum {name} does not say how to reach its nodes (status.access): they are external, or the "
            "operator has not started. Run `leaderlease` in a node's container, or with --endpoints "
            "(see `leaderlease help kubectl`)"
        )
    return LeaderQuorum(name, status.total or 0, status.access)


async def choose_quorum(kubectl: Kubectl, *, namespace: str = "", lease: str = "") -> str:
    """Return the name of the quorum for one lease, for the leases of a namespace, or for neither.

    It is the quorum that the LeaderLeases name, if they agree. Otherwise it is ``default``, or the only one.

    Raises:
        ConfigError: There are several quorums, and none of these rules chooses one.
        KubectlError: There is no quorum, or they cannot be listed.
    """
    if lease and (named := await _named_quorums(kubectl, namespace, lease)):
        return named[0]
    try:
        listed = await kubectl.json("get", f"--selector=!{RECORD_LABEL}", QUORUMS)
    except Forbidden:
        # The right to get this one is enough. Without it, the next step names the missing right.
        return DEFAULT
    names = sorted(body["metadata"]["name"] for body in listed["items"])
    if not names:
        raise Unavailable("LeaderLease is not installed in this cluster: there is no LeaderQuorum; check --context")
    if len(names) == 1:
        return str(names[0])
    if namespace and not lease and len(named := await _named_quorums(kubectl, namespace)) == 1:
        return named[0]
    if DEFAULT not in names:
        raise ConfigError(f"--quorum is required, because there are several quorums: {', '.join(names)}")
    others = ", ".join(name for name in names if name != DEFAULT)
    print(f"using the quorum {DEFAULT}; --quorum chooses another: {others}", file=sys.stderr)
    return DEFAULT


async def _named_quorums(kubectl: Kubectl, namespace: str, *lease: str) -> list[str]:
    """Return the quorums that one LeaderLease or all of a namespace name, as far as the user may read them."""
    try:
        found = await kubectl.json("get", f"--namespace={namespace}", "--", LEASES, *lease)
    except Forbidden, NotFound:
        return []
    return sorted({body.get("spec", {}).get("quorum", DEFAULT) for body in found.get("items", [found])})
