"""Limits what ``status.access`` can make the plugin do with the user's rights.

Whoever may write the status of a LeaderQuorum chooses a ServiceAccount, an audience and the pods that get the token.
The user may be a cluster administrator, who can request any token.

- The accounts have the names that the chart gives them beside the nodes' StatefulSet.
- No pod gets a token that the API server accepts.
- Only the pods of that StatefulSet get a token. They are in the namespace of the accounts.
"""

import base64
import re
from typing import Final

import msgspec

from leaderlease.base.parsing.values import printable_line
from leaderlease.cli.plugin.kubectl import Kubectl, KubectlError, Unavailable
from leaderlease.cli.plugin.quorums import LeaderQuorum
from leaderlease.controller.kube.quorum_status import Access

AUDIENCE_DEFAULT: Final = "leaderlease"
"""The chart's audience. It is not compared with those of the API server, which would cost each command a token."""
TOKEN_DURATION: Final = "10m"
"""The shortest lifetime that the API server grants."""


class _Claims(msgspec.Struct):
    aud: list[str]


def account_name(access: Access, role: str) -> str:
    """Return the name that the chart gives to the ServiceAccount and the Role ``viewer`` or ``administrator``."""
    return f"{access.stateful_set.removesuffix('-node')}-{role}"


def is_node_pod(access: Access, name: str) -> bool:
    """Return whether a pod has a name that the nodes' StatefulSet gives."""
    return re.fullmatch(rf"{re.escape(access.stateful_set)}-[0-9]+", name) is not None


async def check_token(kubectl: Kubectl, quorum: LeaderQuorum, account: str) -> None:
    """Check that a token of ``account`` may be sent to the nodes of a quorum.

    Raises:
        Unavailable: It may not.
        KubectlError: The audiences of the API server could not be read.
    """
    access = quorum.access
    for role, named in (("viewer", access.viewer), ("administrator", access.administrator)):
        if named and named != (expected := account_name(access, role)):
            raise _refusal(quorum, role, named, f"must be {expected}, as in the chart")
    if not account or access.audience == AUDIENCE_DEFAULT:
        return
    if not access.audience or access.audience in await _api_audiences(kubectl, access.namespace, account):
        allowed = "must be an audience that the API server does not accept (the chart's auth.audience)"
        raise _refusal(quorum, "audience", access.audience, allowed)


async def _api_audiences(kubectl: Kubectl, namespace: str, account: str) -> list[str]:
    """Return the audiences that the API server accepts.

    No API lists them, but a token that is requested without an audience has all of them. This one is sent nowhere.
    """
    token = await kubectl.run("create", "token", f"--namespace={namespace}", f"--duration={TOKEN_DURATION}", account)
    try:
        return msgspec.json.decode(base64.urlsafe_b64decode(token.split(b".")[1] + b"=="), type=_Claims).aud
    except IndexError, ValueError:
        raise KubectlError("`kubectl create token` did not print a token; check which kubectl is in PATH") from None


def _refusal(quorum: LeaderQuorum, field: str, value: str, allowed: str) -> Unavailable:
    return Unavailable(
        printable_line(
            f"status.access.{field} of the LeaderQuorum {quorum.name} is {value!r}, but {allowed}. The plugin has sent "
            "no token. If the installation is unchanged, find out who wrote this status; `leaderlease help kubectl` "
            "says how to work without the plugin"
        )
    )
