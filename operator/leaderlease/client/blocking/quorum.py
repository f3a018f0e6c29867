"""The blocking SDK's ``client.quorum`` API, which lists and changes the quorum's members."""

from collections.abc import Coroutine, Sequence
from typing import Any, Protocol

from leaderlease.client import quorum
from leaderlease.client.arguments import Seconds
from leaderlease.client.quorum import CHANGE_TIMEOUT_S, OnProgress
from leaderlease.wire.session.members import Members


class Runner(Protocol):
    """A function that runs a coroutine in the client's background thread and waits for the result."""

    def __call__[T](self, work: Coroutine[Any, Any, T], /) -> T:
        """Run ``work`` and return its result."""


class Quorum:
    """A blocking version of ``leaderlease.client.quorum.Quorum``.

    Args:
        inner: The async implementation to delegate to.
        call: A function that runs a coroutine in the client's background thread and returns the result.
    """

    def __init__(self, inner: quorum.Quorum, call: Runner) -> None:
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
        timeout: Seconds | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Promote a joining node to a voting member of the quorum."""
        work = self._inner.add(name, remove=remove, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def remove(
        self,
        name: str,
        *,
        add: Sequence[str] = (),
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: Seconds | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Remove a member from the quorum."""
        work = self._inner.remove(name, add=add, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def replace(
        self,
        name: str,
        *,
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: Seconds | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Replace a quorum member with a new node that has the same name and is waiting to join."""
        work = self._inner.replace(name, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def change(
        self,
        *,
        add: Sequence[str] = (),
        remove: Sequence[str] = (),
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: Seconds | None = CHANGE_TIMEOUT_S,
    ) -> Members:
        """Change the quorum's membership, and block until the new configuration takes effect."""
        work = self._inner.change(add=add, remove=remove, dry_run=dry_run, on_progress=on_progress, timeout=timeout)
        return self._call(work)

    def compact(
        self,
        *,
        dry_run: bool = False,
        on_progress: OnProgress = lambda members: None,
        timeout: Seconds | None = CHANGE_TIMEOUT_S,
        above: int = 0,
    ) -> Members:
        """Compact every node's storage by deleting the state of leases that have no holder."""
        work = self._inner.compact(dry_run=dry_run, on_progress=on_progress, timeout=timeout, above=above)
        return self._call(work)

    def confirm_locks(self, era: int) -> None:
        """Confirm that every process that held a permanent lock before a disaster recovery has stopped.

        ``era`` must be the cluster's current era (cluster generation).
        """
        self._call(self._inner.confirm_locks(era))
