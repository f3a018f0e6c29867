"""What ``kubectl leaderlease why`` repeats from the conditions of a lease that is held."""

from typing import Any
from unittest.mock import Mock

import pytest

from leaderlease.cli.plugin.kubectl import Forbidden
from leaderlease.cli.plugin.quorums import LEASES
from leaderlease.cli.plugin.why import explain_in_cluster
from support.observations import done, held, observed


@pytest.mark.parametrize(
    ("kind", "reason", "is_noted"),
    [
        ("TermsRepeat", "QuorumWentBack", True),
        ("LeaderNotReady", "SharesLease", True),
        ("LeaderNotReady", "PodNotReady", False),
    ],
)
async def test_why_notes_what_only_the_operator_can_know(kind: str, reason: str, is_noted: bool) -> None:
    seen = done(observed(held()))
    seen.body["status"]["conditions"].append({"type": kind, "status": "True", "reason": reason, "message": "look here"})
    pod = {"metadata": {"namespace": "shop", "name": "billing-0", "uid": seen.history.holder.pod_uid}}

    async def read(*words: str) -> Any:
        return {"items": [seen.body] if LEASES in words else [pod]}

    kubectl, connect = Mock(json=read, flags=()), Mock(side_effect=Forbidden("no access to the nodes"))
    explanation = await explain_in_cluster(kubectl, seen.name, connect)
    assert (explanation.reason, "look here" in explanation.notes) == ("Held", is_noted)
