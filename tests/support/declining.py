"""Makes a fake node refuse candidates as a real node does for the current declaration."""

from typing import Any

from leaderlease.node.engine.requests.admission import _refusal_reason
from leaderlease.node.engine.requests.auth import Principal
from leaderlease.wire import session as wire
from support.fakenode import FakeConnection, FakeNode

POD = Principal(is_admin=False, namespace="shop", service_account="billing", pod_name="alice", pod_uid="1")
PASSING = {
    "Paused": wire.Spec(60_000, mode="Paused"),
    "ObserveOnly": wire.Spec(60_000, mode="ObserveOnly"),
    "is not declared": None,
    "podSelector": wire.Spec(60_000, pods=()),
}
"""The declarations that a candidate outwaits, by a word of the refusal. None stands for a withdrawal."""
ACTIVE = wire.Spec(60_000)


class Declining:
    """The declaration of one lease at a fake node. The lease is undeclared at first."""

    def __init__(self, node: FakeNode, name: str) -> None:
        self._quorum = node.quorum
        self._name = name
        self._generation = 0
        node.answers[wire.AcquireRequest] = self._on_acquire
        node.answers[wire.SpecsRequest] = self._on_read

    def declare(self, spec: wire.Spec | None) -> None:
        """Replace or withdraw the declaration, and refuse the waiting candidates that it excludes."""
        self._quorum.specs[self._name] = spec
        self._generation += 1
        lease = self._quorum.lease(self._name)
        waiters, lease.waiters = lease.waiters, []
        for connection, request in waiters:
            self._on_acquire(connection, request)

    def _on_acquire(self, connection: FakeConnection, request: Any) -> None:
        spec = self._quorum.specs.get(self._name)
        if refusal := _refusal_reason(POD, self._name, request.holder, spec):
            connection.push(wire.Failed.refused(request.request, refusal))
        else:
            connection.answer(request)

    def _on_read(self, connection: FakeConnection, request: Any) -> None:
        spec = self._quorum.specs.get(self._name)
        items = () if spec is None else ((self._name, spec),)
        connection.push(wire.DeclaredSpecs(request.request, items, generations=(self._generation,)))
