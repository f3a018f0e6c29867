"""Keeps one candidate's share of a set of shards (P12 to P19), for both SDKs and the sidecar.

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
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple, Protocol

from leaderlease.base.log_fields import about
from leaderlease.base.parsing.names import split_part
from leaderlease.client.core.balance import (
    ANSWER_MS,
    Holdings,
    Moves,
    ShardView,
    choose_seat,
    counts_seat,
    quota,
    step,
    vacant_seats,
)
from leaderlease.client.lease import Denied, Grant, Lease
from leaderlease.client.queries import Declaration
from leaderlease.client.shards.set_view import SetView, ViewClient
from leaderlease.conventions.sets import SEATS_MAX, seat_name, seat_of, shard_name
from leaderlease.errors import (
    CauseCode,
    ConfigError,
    ConnectionFailed,
    LeaderLeaseError,
    LeaseRefused,
    OutcomeUnknown,
    QuorumUnavailable,
)

STEP_PERIOD_S: Final = 1.0
STEP_GAP_S: Final = 0.1
"""The usual and the shortest pause between two steps."""
DECLARATION_PERIOD_S: Final = 10.0
STEP_TIMEOUT_S: Final = 15.0
"""The limit for all requests of one step, because a client may have no timeout."""

logger = logging.getLogger("leaderlease.lease")


class BalancerClient(ViewClient, Protocol):
    """The part of ``Client`` that a ``Balancer`` uses."""

    async def declaration(self, name: str) -> Declaration:
        """Read a declaration from a majority."""

    async def try_acquire(self, name: str, identity: str) -> Lease | Denied:
        """Try to acquire a lease without waiting in the queue."""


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
    grant: Grant


class Balancer:
    """Holds a seat, and takes and drains shards for an ``Owner``.

    Attributes:
        count: The number of shards, or 0 until it is known. It never changes afterwards.
        view: The candidate's view of the set.
        declaration: The latest declaration, if any was read.
        trouble: Why the latest step failed, or None. It is a ``ConfigError`` if the name is declared with another kind
            or count (P12). All shards are then drained.
        on_seat_asked: Called when the candidate leaves its seat because it was asked to step down from it.
    """

    def __init__(self, client: BalancerClient, name: str, identity: str, owner: Owner) -> None:
        self._client = client
        self._name = name
        self._identity = identity
        self._owner = owner
        self.count = 0
        self.view = SetView(client, name, self._note_change)
        self.declaration: Declaration | None = None
        self.trouble: LeaderLeaseError | None = None
        self.on_seat_asked: Callable[[], None] = lambda: None
        self._seat: _Seat | None = None
        self._former_seat: _Seat | None = None
        self._admitted_by: Declaration | None = None
        self._read_at_s = -math.inf
        self._warning = ""
        self._woken = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._answered_ms = -math.inf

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
                self._stop_timer()
                self._report(await self._try_step())
                await asyncio.sleep(STEP_GAP_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(STEP_PERIOD_S - STEP_GAP_S):
                        await self._woken.wait()
        finally:
            self._leave_seat()
            self._stop_timer()
            self.view.close()

    def _note_change(self, name: str) -> None:
        """Take an early step if a seat has changed, or this candidate lacks shards."""
        if (view := self.view.latest) is None or self._seat is None:
            return
        if seat_of(split_part(name)[1]) is not None or self._lacks_shards(view, self._seat):
            # All candidates together list no more often than a full set does without early steps.
            self._step_by(asyncio.get_running_loop().time() + STEP_PERIOD_S * len(view.seats) / SEATS_MAX)

    def _step_by(self, time_s: float) -> None:
        if self._timer is None or time_s < self._timer.when():
            self._stop_timer()
            self._timer = asyncio.get_running_loop().call_at(time_s, self._woken.set)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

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
        view = await self.view.read(self.count, must_list=self._has_plans())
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
        await self._answer_join(view)

    def _has_plans(self) -> bool:
        """Return whether the candidate would act on its latest view, or waits for a shard. Both need a new list."""
        if (view := self.view.latest) is None or self._mode != "Active":
            return False
        if self._seat is None:
            return self._owner.can_work() and bool(vacant_seats(view))
        # A list can show a holder that was never chosen. No transition reports its end.
        is_waiting = self._seat.number not in view.seats or self._lacks_shards(view, self._seat)
        return is_waiting or self._moves(view) != Moves()

    def _lacks_shards(self, view: ShardView, seat: _Seat) -> bool:
        return len(self._owner.owned()) < quota(view, seat.number)

    async def _answer_join(self, view: ShardView) -> None:
        """Show that this seat is alive, and plan the step that counts the answers (P19)."""
        if self._seat is None or self._seat.number not in view.unanswered:
            return
        if (count_at_s := (view.joined_ms + ANSWER_MS) / 1000) > asyncio.get_running_loop().time():
            self._step_by(count_at_s)
        if view.joined_ms > self._answered_ms:
            self._answered_ms = view.joined_ms
            await self._seat.lease.renew()

    def _moves(self, view: ShardView) -> Moves:
        own = Holdings(self.seat, tuple(self._owner.owned()), draining=frozenset(self._owner.draining()))
        return step(view, own, is_paused=self._mode != "Active", seed=random.random())

    async def _take_shard(self, shard: int) -> None:
        if lease := await self._client.try_acquire(shard_name(self._name, shard), self._identity):
            lease.shard_count = self.count
            if self._seat is not None and self._is_usable(lease):
                self._owner.take(shard, lease)
            else:
                Grant.of(lease).abandon()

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
        declaration = await self._client.declaration(name)
        self.declaration = declaration
        self._read_at_s = asyncio.get_running_loop().time()
        spec = declaration.spec
        if spec is not None and spec.shards and self.count in (0, spec.shards):
            self.count = spec.shards
            return
        self._leave_seat()
        self.view.latest = None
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
        if not (vacant := vacant_seats(view)):
            raise LeaseRefused(f"{self._name} already has {SEATS_MAX} candidates; this one waits until another leaves")
        denials = 0
        while vacant:
            number = choose_seat(vacant, denials=denials, chance=random.random())
            if lease := await self._client.try_acquire(seat_name(self._name, number), self._identity):
                self._seat = _Seat(number, lease, Grant.of(lease))
                self._admitted_by = self.declaration
                lease.on_change = self.wake
                # List again before taking shards: candidates that start together are missing from this view.
                self.wake()
                return
            denials += 1
            vacant = [one for one in vacant if one != number and seat_name(self._name, one) not in self.view.granted]

    async def _check_admission(self, seat: _Seat) -> None:
        try:
            if lease := await self._client.try_acquire(seat.lease.name, self._identity):
                Grant.of(lease).abandon()
        except LeaseRefused:
            self._leave_seat()
            raise
        self._admitted_by = self.declaration

    def _check_seat(self) -> None:
        if self._seat is not None and not self._is_usable(self._seat.lease):
            if self._seat.lease.step_down_requested.is_set():
                self.on_seat_asked()
            self._leave_seat()

    def _leave_seat(self) -> None:
        """Release the seat without waiting. The client repeats the release until a majority has it."""
        if (seat := self._seat) is not None:
            self._seat = None
            self._former_seat = seat
            seat.lease.on_change = None
            seat.grant.abandon()
