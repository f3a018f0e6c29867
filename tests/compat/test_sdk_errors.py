"""The SDK's errors have the classes, causes and fields that they had in the latest release."""

from collections.abc import Iterator
from typing import Any

import pytest

from compat.promises import PROMISES, changed, missing
from leaderlease import ConnectionFailed, LeaseRefused, blocking
from leaderlease.errors import CauseCode
from support.processes import Quorum
from support.program import free_ports

REFUSALS: dict[str, tuple[dict[str, Any], str]] = {
    "paused": ({"mode": "Paused"}, ""),
    "observed": ({"mode": "ObserveOnly"}, ""),
    "other-identity": ({"identities": ["bob"]}, ""),
    "set-as-lease": ({"keys": True}, ""),
    "lease-as-set": ({}, "/a"),
    "missing-shard": ({"shards": 2}, "/2"),
}
"""The declaration of each lease, and what alice appends to its name."""


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[blocking.Client]:
    """A client of a separate quorum, because a node with sets has more metrics than ``test_http_node.py`` records."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum, blocking.connect(quorum.endpoints) as connected:
        yield connected


def check_cause(key: str, error: LeaseRefused) -> None:
    found = {"cause": error.cause, "field": error.field}
    PROMISES.check("codes", f"LeaseRefused {key}", found, changed(f"LeaseRefused {key} "))


def test_every_cause_keeps_its_name() -> None:
    """Some causes need tokens or a recovery. ``unit/rules/test_causes_of_refusals.py`` checks when they are given."""
    PROMISES.check("codes", "causes", sorted(code.value for code in CauseCode), missing)


@pytest.mark.parametrize("lease", REFUSALS)
def test_refused_candidate_gets_the_same_cause_and_field(client: blocking.Client, lease: str) -> None:
    declaration, part = REFUSALS[lease]
    client.declare(f"causes/{lease}", **declaration)
    with pytest.raises(LeaseRefused) as raised:
        client.try_acquire(f"causes/{lease}{part}", "alice")
    check_cause(lease, raised.value)


def test_key_of_an_undeclared_set_gets_the_same_cause(client: blocking.Client) -> None:
    with pytest.raises(LeaseRefused) as raised:
        client.try_acquire("causes/undeclared/a", "alice")
    check_cause("undeclared", raised.value)


def test_declaration_after_another_generation_gets_the_same_cause(client: blocking.Client) -> None:
    with pytest.raises(LeaseRefused) as raised:
        client.declare("causes/conflict", after=5)
    check_cause("conflict", raised.value)


def test_client_without_a_node_gets_the_same_cause() -> None:
    endpoint = f"127.0.0.1:{free_ports(1)[0]}"
    with pytest.raises(ConnectionFailed) as raised, blocking.connect(endpoint, wait=0):
        pass
    found = {"cause": raised.value.cause, "causes": raised.value.causes[endpoint]}
    PROMISES.check("codes", "ConnectionFailed", found, changed("ConnectionFailed "))
    assert list(raised.value.reasons) == [endpoint]
