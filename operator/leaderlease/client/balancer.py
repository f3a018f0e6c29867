"""Keeps one candidate's share of a set of shards (P12 to P17), for both SDKs and the sidecar.

``core.balance`` decides, and this module does the I/O. An ``Owner`` works on the shards and releases them.

- The declaration is also read before every move, so that no shard is drained into a set that was just paused.
- Only a node knows whether it admits this client. So a candidate asks for its own seat again after the declaration
  has changed: a denial means that it is still admitted.
- A shard that was asked to step down usually returns with a new term, because all others are at their quota. Leaving
  it alone for a while would only keep it vacant.
"""

import asyncio
import contextlib
import logging
import math
import random
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple, Protocol

from leaderlease.client.core.balance import Holdings, Moves, ShardView, counts_seat, step, vacant_seats, view_of
from leaderlease.client.core.greeting import lacks_sets
from leaderlease.client.core.session import SessionCore
from leaderlease.client.lease import Denied, Lease
from leaderlease.client.queries import Declaration
from leaderlease.conventions.sets import SEATS_MAX, seat_name, shard_name
from leaderlease.errors import (
    CauseCode,
    ConfigError,
    ConnectionFailed,
    LeaderLeaseError,
    LeaseRefused,
    OutcomeUnknown,
    QuorumUnavailable,
)
from leaderlease.log_fields import about
from leaderlease.wire.session import LeaseInfo

LIST_PERIOD_S: Final = 1.0
LIST_GAP_S: Final = 0.1
"""The usual and the shortest pause between two steps."""
DECLARATION_PERIOD_S: Final = 10.0
STEP_TIMEOUT_S: Final = 15.0
"""The limit for all requests of one step, because a client may have no timeout."""

logger = logging.getLogger("leaderlease.lease")


class BalancerClient(Protocol):
    """The part of ``Client`` that a ``Balancer`` uses."""

    _core: SessionCore

    async def declaration(self, name: str) -> Declaration:
        """Read a declaration from a majority."""

    async def list(self, prefix: str = "", *, recent: bool = False) -> Sequence[LeaseInfo]:
        """Return one node's view of the leases with this prefix."""

    async def try_acquire(self, name: str, identity: str) -> Lease | Denied:
        """Try to acquire a lease without waiting in the queue."""

    def _abandon(self, lease: Lease) -> None:
        """Give up a lease without waiting."""


class Owner(Protocol):
    """The user of a ``Balancer``. No method may block."""

    def can_work(self) -> bool:
        """Return whether the candidate wants shards. Call ``Balancer.wake`` when the answer changes."""

    def owned(self) -> Sequence[int]:
        """Return the shards that it works on, longest held first."""

    def draining(self) -> Collection[int]:
        """Return the shards that are ending for any reason, and must not be taken again yet."""

    def take(self, shard: int, lease: Lease) -> None:
        """Accept a grant. The shard is in ``owned`` from now on, and the owner releases the lease."""

    def drain(self, shard: int) -> None:
        """Begin to step down from an owned shard, which leaves ``owned`` at once."""

    def refreshed(self) -> None:
        """Note that a step has ended, so the attributes of the balancer may have changed."""


class _Seat(NamedTuple):
    number: int
    lease: Lease


class Balancer:
    """Holds a seat, and takes and drains shards for an ``Owner``.

    Attributes:
        count: The number of shards, or 0 until it is known. It never changes afterwards.
        view: The latest view, if any. It is kept while no node answers.
        declaration: The latest declaration, if any was read.
        trouble: Why the latest step failed, or None. It is a ``ConfigError`` if the name is declared with another kind
            or count (P12). All shards are then drained.
    """

    def __init__(self, client: BalancerClient, name: str, identity: str, owner: Owner) -> None:
        self._client = client
        self._name = name
        self._identity = identity
        self._owner = owner
        self.count = 0
        self.view: ShardView | None = None
        self.declaration: Declaration | None = None
        self.trouble: LeaderLeaseError | None = None
        self._seat: _Seat | None = None
        self._former_seat: _Seat | None = None
        self._admitted_by: Declaration | None = None
        self._read_at_s = -math.inf
        self._warning = ""
        self._woken = asyncio.Event()

    @property
    def seat(self) -> int | None:
        """The number of the seat that is held, or None."""
        return None if self._seat is None else self._seat.number

    @property
    def is_answered(self) -> bool:
        """Whether the quorum answered the latest step, even if it refused."""
        return not isinstance(self.trouble, ConnectionFailed | OutcomeUnknown | QuorumUnavailable)

    def wake(self) -> None:
        """Take the next step soon. If the owner cannot work, send the release of the seat before returning (P17)."""
        self._check_seat()
        self._woken.set()

    async def run(self) -> None:
        """Balance until cancelled, then release the seat. Failures are retried, and appear in ``trouble``."""
        try:
            while True:
                self._woken.clear()
                self._report(await self._try_step())
                await asyncio.sleep(LIST_GAP_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(LIST_PERIOD_S - LIST_GAP_S):
                        await self._woken.wait()
        finally:
            self._leave_seat()

    async def _try_step(self) -> LeaderLeaseError | None:
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                await self._step()
        except TimeoutError:
            return OutcomeUnknown(f"{self._name}: timed out after {STEP_TIMEOUT_S:g} s waiting for a response")
        except LeaderLeaseError as error:
            return error
        return None

    def _report(self, trouble: LeaderLeaseError | None) -> None:
        self.trouble = trouble
        if trouble is None:
            self._warning = ""
        # The session already logs why no node answers.
        elif self.is_answered and str(trouble) != self._warning:
            self._warning = str(trouble)
            logger.warning("taking no shards: %s", trouble, extra=about(self._name))
        self._owner.refreshed()

    async def _step(self) -> None:
        self._check_seat()
        age_s = asyncio.get_running_loop().time() - self._read_at_s
        is_due = self.trouble is not None or age_s >= DECLARATION_PERIOD_S
        if is_due:
            await self._read_declaration()
        self.view = view = view_of(self.count, await self._client.list(f"{self._name}/", recent=True))
        if not is_due and self._moves(view) != Moves():
            await self._read_declaration()
        if self._mode != "Active":
            raise LeaseRefused(f"{self._name} is {self._mode}: no shard is granted to a new owner", cause=self._mode)
        if self._seat is None:
            await self._take_seat(view)
            return
        if self._admitted_by != self.declaration:
            await self._check_admission(self._seat)
        moves = self._moves(view)
        for shard in moves.drain:
            self._owner.drain(shard)
        for error in await asyncio.gather(*map(self._take_shard, moves.take), return_exceptions=True):
            if error is not None:
                raise error

    def _moves(self, view: ShardView) -> Moves:
        own = Holdings(self.seat, tuple(self._owner.owned()), draining=frozenset(self._owner.draining()))
        return step(view, own, is_paused=self._mode != "Active", seed=random.random())

    async def _take_shard(self, shard: int) -> None:
        if lease := await self._client.try_acquire(shard_name(self._name, shard), self._identity):
            lease.shard_count = self.count
            if self._seat is not None and self._is_usable(lease):
                self._owner.take(shard, lease)
            else:
                self._client._abandon(lease)

    def _is_usable(self, lease: Lease) -> bool:
        return self._owner.can_work() and lease.remaining() > 0 and not lease.ending.is_set()

    # --- the declaration -------------------------------------------------------------------------------------

    @property
    def _mode(self) -> str:
        assert self.declaration is not None
        assert self.declaration.spec is not None
        return self.declaration.spec.mode

    async def _read_declaration(self) -> None:
        """Read the declaration. Unless it has the count that the candidate began with, drain everything and raise."""
        name = self._name
        core = self._client._core
        asked = core.hello
        declaration = await self._client.declaration(name)
        # An older node omits the count, although it is still declared.
        if too_old := lacks_sets(name, asked) or lacks_sets(name, core.hello):
            raise LeaseRefused(too_old)
        self.declaration = declaration
        self._read_at_s = asyncio.get_running_loop().time()
        spec = declaration.spec
        if spec is not None and spec.shards and self.count in (0, spec.shards):
            self.count = spec.shards
            return
        self._leave_seat()
        self.view = None
        for shard in tuple(self._owner.owned()):
            self._owner.drain(shard)
        if spec is None:
            raise LeaseRefused(
                f"{name} is not declared; create its LeaderLease with `shards`, or run: "
                f"leaderlease declare {name} --shards {self.count or 'COUNT'}",
                cause=CauseCode.NOT_DECLARED,
            )
        if not self.count:
            raise ConfigError(f"{name} is not a set of shards; use a name that is declared with `shards`")
        raise ConfigError(
            f"{name} is now declared with {spec.shards or 'no'} shards, but this candidate began with {self.count}; "
            "for another count, stop all owners and use a new name"
        )

    # --- the seat --------------------------------------------------------------------------------------------

    async def _take_seat(self, view: ShardView) -> None:
        former = self._former_seat
        if not self._owner.can_work() or (former is not None and counts_seat(view, former.number, former.lease.term)):
            return
        for number in vacant_seats(view):
            if lease := await self._client.try_acquire(seat_name(self._name, number), self._identity):
                self._seat = _Seat(number, lease)
                self._admitted_by = self.declaration
                lease.on_change = self.wake
                # List again before taking shards: candidates that start together are missing from this view.
                self.wake()
                return
        raise LeaseRefused(f"{self._name} already has {SEATS_MAX} candidates; this one waits until another leaves")

    async def _check_admission(self, seat: _Seat) -> None:
        try:
            if lease := await self._client.try_acquire(seat.lease.name, self._identity):
                self._client._abandon(lease)
        except LeaseRefused:
            self._leave_seat()
            raise
        self._admitted_by = self.declaration

    def _check_seat(self) -> None:
        if self._seat is not None and not self._is_usable(self._seat.lease):
            self._leave_seat()

    def _leave_seat(self) -> None:
        """Release the seat without waiting. The client repeats the release until a majority has it."""
        if (seat := self._seat) is not None:
            self._seat = None
            self._former_seat = seat
            seat.lease.on_change = None
            self._client._abandon(seat.lease)
