"""``client.quorum`` of the blocking SDK: lists and changes the members."""

from collections.abc import Coroutine
from typing import Any, Protocol, TypeVar

from leaderlease.client import quorum
from leaderlease.wire.session.members import Members

T = TypeVar("T")


class Call(Protocol):
    """Runs a coroutine in the thread of the client, and waits for its result."""

    def __call__(self, work: Coroutine[Any, Any, T], /) -> T:
        """Return the result."""


class Quorum:
    """The same as ``leaderlease.client.quorum.Quorum``, with blocking calls.

    Args:
        inner: Does the work, in the thread of the client.
        call: Runs a coroutine in that thread, and waits for its result.
    """

    def __init__(self, inner: quorum.Quorum, call: Call) -> None:
        self._inner = inner
        self._call = call

    def members(self) -> Members:
        """Return the members, and the nodes that are waiting to join."""
        return self._call(self._inner.members())

    def add(self, name: str, **how: Any) -> Members:
        """Add a node that is waiting to join."""
        return self._call(self._inner.add(name, **how))

    def remove(self, name: str, **how: Any) -> Members:
        """Remove a member."""
        return self._call(self._inner.remove(name, **how))

    def replace(self, name: str, **how: Any) -> Members:
        """Replace a member with the waiting node of the same name."""
        return self._call(self._inner.replace(name, **how))

    def change(self, **how: Any) -> Members:
        """Change the members, and return when the new configuration is in effect."""
        return self._call(self._inner.change(**how))

    def compact(self, **how: Any) -> Members:
        """Drop vacant leases from all nodes."""
        return self._call(self._inner.compact(**how))

    def confirm_locks(self, era: int) -> None:
        """Confirm that the holders of permanent locks from before the recovery to ``era`` have stopped."""
        self._call(self._inner.confirm_locks(era))
