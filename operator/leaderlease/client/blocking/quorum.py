"""``client.quorum`` of the blocking SDK: lists and changes the members."""

from collections.abc import Coroutine, Sequence
from typing import Any, Protocol, TypeVar

from leaderlease.client import quorum
from leaderlease.client.quorum import CHANGE_TIMEOUT_S, OnProgress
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

    def add(
        self,
        name: str,
        *,
        remove: Sequence[str] = (),
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: float | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Add a node that is waiting to join."""
        work = self._inner.add(name, remove=remove, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def remove(
        self,
        name: str,
        *,
        add: Sequence[str] = (),
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: float | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Remove a member."""
        work = self._inner.remove(name, add=add, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def replace(
        self,
        name: str,
        *,
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: float | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Replace a member with the waiting node of the same name."""
        work = self._inner.replace(name, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def change(
        self,
        *,
        add: Sequence[str] = (),
        remove: Sequence[str] = (),
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: float | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Change the members, and return when the new configuration is in effect."""
        work = self._inner.change(add=add, remove=remove, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def compact(
        self,
        *,
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: float | None = CHANGE_TIMEOUT_S,
        above: int = 0,
    ) -> Members:
        """Drop vacant leases from all nodes."""
        work = self._inner.compact(dry_run=dry_run, on_progress=on_progress, timeout=timeout, above=above)
        return self._call(work)

    def confirm_locks(self, era: int) -> None:
        """Confirm that the holders of permanent locks from before the recovery to ``era`` have stopped."""
        self._call(self._inner.confirm_locks(era))
