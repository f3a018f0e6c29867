"""Describes how to reach the operator's own nodes from outside the cluster, for ``status.access`` of the LeaderQuorum.

- The names come from the nodes' StatefulSet, so they are those that the nodes were given.
- Everybody who may read the LeaderQuorum sees the result. So it contains no secret.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.client.transport.endpoints import PORT_DEFAULT
from leaderlease.controller.kube.quorum_status import Access
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.quorums.nodes import container_settings, pod_selector

_ACCOUNTS: Final = ("LEADERLEASE_VIEWER_ACCOUNT", "LEADERLEASE_ADMINISTRATOR_ACCOUNT")


def access_of(stateful_set: Json, *, ca: str | None, audience: str) -> Access | None:
    """Return the value of ``status.access``, or None while the CA is unknown.

    Args:
        stateful_set: The nodes' StatefulSet.
        ca: The result of ``read_ca_bundle``. It is empty until the file has been read, and None without TLS.
        audience: The audience of the tokens that the nodes accept, or empty if they accept none.
    """
    if ca == "":
        return None
    metadata = stateful_set["metadata"]
    settings = container_settings(stateful_set)
    port = (settings.get("LEADERLEASE_LISTEN_CLIENT") or "").rpartition(":")[2]
    access = Access(
        namespace=metadata["namespace"],
        stateful_set=metadata["name"],
        pod_selector=pod_selector(stateful_set),
        port=int(port) if port.isdecimal() else PORT_DEFAULT,
        ca=ca or "",
    )
    prefix = f"{metadata['namespace']}/"
    accounts = [settings.get(variable) or "" for variable in _ACCOUNTS]
    if not (audience and all(account.startswith(prefix) for account in accounts)):
        return access
    viewer, administrator = (account.removeprefix(prefix) for account in accounts)
    return replace(access, audience=audience, viewer=viewer, administrator=administrator)
