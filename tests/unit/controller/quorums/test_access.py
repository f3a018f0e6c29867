"""Tests for ``status.access`` of the LeaderQuorum."""

from typing import Any

import msgspec
import pytest
import trustme
from msgspec.structs import replace

from leaderlease.controller.actions import PatchStatus
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.quorum_status import Access
from leaderlease.controller.kube.specs import quorum_spec
from leaderlease.controller.quorums.access import access_of
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.controller.quorums.quorum_plan import plan_quorum

CA = trustme.CA().cert_pem.bytes().decode()
ACCOUNTS = {"LEADERLEASE_VIEWER_ACCOUNT": "system/viewer", "LEADERLEASE_ADMINISTRATOR_ACCOUNT": "system/boss"}
PLACE = {"namespace": "system", "statefulSet": "node", "podSelector": "app=ours,part=node", "port": 7400}
ACCESS = msgspec.convert(PLACE, Access)
NODES = NodeSet("node", 3, "one", None, 0)


def stateful_set(**variables: str) -> dict[str, Any]:
    """Return a StatefulSet whose node has these environment variables."""
    container = {"name": "node", "env": [{"name": name, "value": value} for name, value in variables.items()]}
    selector = {"matchLabels": {"part": "node", "app": "ours"}}
    spec = {"selector": selector, "template": {"spec": {"containers": [container]}}}
    return {"metadata": {"name": "node", "namespace": "system"}, "spec": spec}


def written(status: dict[str, Any], nodes: NodeSet | None) -> dict[str, Any] | None:
    """Return the status that the operator writes while no node answers, or None if it writes nothing."""
    metadata = {"name": "default", "uid": "uid", "resourceVersion": "1"}
    body = {"metadata": metadata, "spec": {"endpoints": ["node:7400"]}, "status": status}
    actions = plan_quorum(body, quorum_spec(body), QuorumView(), "2030-01-01T00:00:00.000Z", nodes)
    return next((action.status for action in actions if isinstance(action, PatchStatus)), None)


def test_access_names_the_accounts_and_the_port_that_the_nodes_were_given() -> None:
    found = access_of(stateful_set(**ACCOUNTS, LEADERLEASE_LISTEN_CLIENT="[::]:8400"), ca=CA, audience="ours")
    assert msgspec.to_builtins(found) == {
        **PLACE,
        "port": 8400,
        "ca": CA,
        "audience": "ours",
        "viewer": "viewer",
        "administrator": "boss",
    }


@pytest.mark.parametrize(
    ("variables", "audience"),
    [({}, "ours"), (ACCOUNTS, ""), ({**ACCOUNTS, "LEADERLEASE_VIEWER_ACCOUNT": "shop/viewer"}, "ours")],
    ids=["no accounts", "no tokens", "account in another namespace"],
)
def test_access_names_no_account_that_would_not_work(variables: dict[str, str], audience: str) -> None:
    assert access_of(stateful_set(**variables), ca=None, audience=audience) == ACCESS


def test_access_is_unknown_until_the_ca_has_been_read() -> None:
    """Without ``ca``, a client would conclude that the nodes have no TLS."""
    assert access_of(stateful_set(**ACCOUNTS), ca="", audience="ours") is None


def test_access_is_written_once_although_no_node_has_ever_answered() -> None:
    status = written({}, replace(NODES, access=ACCESS))
    assert status is not None
    assert status["access"] == PLACE
    assert written(status, replace(NODES, access=ACCESS)) is None


@pytest.mark.parametrize("nodes", [None, NODES], ids=["StatefulSet not read", "CA not read"])
def test_new_replica_keeps_the_access_that_it_does_not_know_yet(nodes: NodeSet | None) -> None:
    assert written(written({}, replace(NODES, access=ACCESS)) or {}, nodes) is None


def test_quorum_of_other_nodes_has_no_access() -> None:
    assert "access" not in (written({}, None) or {"access": None})
