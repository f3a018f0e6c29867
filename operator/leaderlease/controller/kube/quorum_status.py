"""The status of a LeaderQuorum.

The classes mirror ``status`` in ``manifests/crd/leaderquorums.yaml``, which describes each field, and a test compares
the two.
"""

from typing import Annotated

import msgspec

from leaderlease.controller.kube.conditions import Status
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.status import StatusPart, Time, read_status

Account = Annotated[str, msgspec.Meta(pattern=r"^(?!-)")]
"""The name of a ServiceAccount. It must not look like a flag, because ``kubectl create token`` accepts no ``--``."""


class Access(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """``status.access``. The fields with defaults are absent without TLS, or without tokens.

    It is not a ``StatusPart``, so it is read whole or not at all. If only an unreadable ``ca`` counted as absent, the
    plugin would connect without TLS.
    """

    namespace: str
    stateful_set: str
    pod_selector: str
    port: int
    ca: str = ""
    audience: str = ""
    viewer: Account = ""
    administrator: Account = ""


class MemberStatus(StatusPart, frozen=True):
    """An item of ``status.members``."""

    name: str
    uid: str | None = None
    health: str = ""
    role: str = ""
    role_time: Time = ""
    progress_percent: int | None = None
    version: str = ""
    incarnation: int | None = None


class QuorumStatus(Status, frozen=True):
    """A LeaderQuorum's ``status``."""

    cluster_uid: str | None = msgspec.field(default=None, name="clusterUID")
    epoch: int | None = None
    healthy: int | None = None
    total: int | None = None
    node_failures_tolerated: int | None = None
    failures_tolerated: int | None = None
    summary: str = ""
    progress: str = ""
    ballot_highest: int | None = None
    access: Access | None = None
    members: list[MemberStatus] | None = None


def quorum_status(body: Json | None) -> QuorumStatus:
    """Return all that can be read of the status of a LeaderQuorum. It is empty if the object is missing or new."""
    return read_status(body, QuorumStatus)
