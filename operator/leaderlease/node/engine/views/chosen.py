"""Caches the chosen lease values known to this node, and notifies watchers of changes.

The cache may be stale. It is used to wake candidates and to update watchers and lists, never to decide who holds a
lease.
"""

import logging
from collections.abc import Callable
from copy import copy
from itertools import pairwise
from typing import Final

import msgspec

from leaderlease.base.log_fields import about
from leaderlease.base.parsing.names import split_part
from leaderlease.node.engine.core.relayed_text import plain_name
from leaderlease.node.engine.core.stats import Stats
from leaderlease.node.engine.views.last_renewal import SETTLE_MS, UNSEEN, Absence, LastRenewal, timer_start_ms
from leaderlease.node.engine.views.watches import Watch as Watch
from leaderlease.node.engine.views.watches import Watches
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.register import RELEASED, Register, expiry, lease_name
from leaderlease.paxos.sorted_names import SortedNames
from leaderlease.wire.session import Transition
from leaderlease.wire.session.queries import LastHeld

HISTORY_MAX: Final = 16
"""Number of transitions stored per lease. A watcher that requests older transitions receives a ``resync`` event."""

UNNOTICED_MS: Final = 3_000
"""For how long a node can lack a majority before it notices, because its peers are frozen or cut off."""

HAS_RELEASED: Final = frozenset({"released", "transferred"})
"""The kinds of transition in which a holder gives up its lease voluntarily."""

logger = logging.getLogger("leaderlease.leases")


def released_term(value: Value, reason: str) -> int | None:
    """Return the term that ended when a lease was released or transferred, or None for any other ``reason``.

    The term is derived from the chosen ``value``. It may differ from the latest term known to this node, because
    ``Chosen`` messages can arrive out of order.
    """
    return value.term if reason == "released" else value.term - 1 if reason == "transferred" else None


class View(msgspec.Struct, eq=False, gc=False):
    """The last known state of one lease."""

    ballot: Ballot = ZERO
    term: int = 0
    holder: Holder | None = None
    ended: str = ""
    ended_at_ms: int = 0
    history: tuple[Transition, ...] | None = None
    value: Value | None = None
    """The value of ``ballot``, or None if the view was made from this member's register."""
    recorded_at_ms: int = 0
    last_renewal: LastRenewal | None = None
    is_unconfirmed: bool = False
    """Whether the holder is known only from this member's disk, so that its value may never have been chosen."""

    def is_unrenewed(self, register: Register, now_ms: int) -> bool:
        """Return whether no renewal of a held lease is known. A restart starts the timer of a holder that is gone."""
        value = register.value
        if value is None or value.duration_ms is None or self.last_renewal is None or self.term != value.term:
            return False
        return now_ms > max(self.last_renewal.renewed_ms, self.last_renewal.renewal_in(register)) + value.duration_ms


class ChosenValues:
    """Tracks the last known state, recent transitions and watches of every lease."""

    def __init__(
        self, stats: Stats, wall_ms: Callable[[], int], now_ms: Callable[[], int], on_recorded: Callable[[str], None]
    ) -> None:
        self.views: dict[str, View] = {}
        self.floor = 0
        """The lower bound for new terms. A jump to ``floor + 1`` does not mean that this node missed a holder."""
        self.corrections: dict[str, Register] = {}
        """What a majority has reported about the leases whose local register says something else.

        An entry stands in for the local register up to its ``accepted`` ballot, until a later ballot is announced.
        """
        self.joined_ms = UNSEEN
        """When this node last came to reach a majority. It may have missed anything before."""
        self.absence = Absence()
        self._on_recorded = on_recorded
        self._watches = Watches()
        self.names = SortedNames(self.views)
        self._stats = stats
        self._wall_ms = wall_ms
        self._now_ms = now_ms

    def view_of(self, key: str) -> View | None:
        """Return the last known state of the lease with this register key."""
        return self.views.get(lease_name(key))

    def restore(self, name: str, ballot: Ballot, value: Value, is_released: bool = False) -> None:
        """Restore a lease's stored value at startup, without notifying watchers."""
        view = self._view(name)
        view.ballot = ballot
        view.value = None
        view.term = value.term
        view.holder = value.holder
        view.ended = "released" if value.holder is None or is_released else ""
        view.ended_at_ms = self._now_ms()
        view.last_renewal = None if view.ended else LastRenewal(copied_ms=self._now_ms())
        view.is_unconfirmed = not view.ended

    def record(self, name: str, ballot: Ballot, value: Value, reason: str) -> None:
        """Record a chosen value and notify watchers, unless the same or a higher ballot is already known.

        Args:
            name: The lease name.
            ballot: The ballot in which the value was chosen.
            value: The chosen value.
            reason: ``acquired``, ``transferred``, ``released`` or ``revoked``. Empty if only the ballot has changed.
        """
        view = self._view(name)
        if ballot <= view.ballot:
            view.is_unconfirmed &= ballot < view.ballot
            return
        if value.term < view.term or (value.term == view.term and value.holder not in (None, view.holder)):
            # The view was made from a value that was never chosen.
            self.replace(name, ballot, value)
        view.is_unconfirmed = False
        correction = self.corrections.pop(name, None)
        is_next = reason == "acquired" and value.term == view.term + 1
        if correction is not None and value.term > view.term and not correction.is_live(self._now_ms()):
            # The next term has begun before a majority could confirm the expiry. If this node was away and has missed
            # that beginning too, the holder may as well have released the lease.
            if is_next or self._has_seen_last_renewal(view.last_renewal):
                self.expired(name, view.term, correction)
        elif (
            is_next
            and (last_renewal := view.last_renewal) is not None
            and self._has_run_out(view, last_renewal, correction)
        ):
            renewed_ms = None if last_renewal.renewed_ms == UNSEEN else last_renewal.renewed_ms
            self.ended(name, view.term, "expired", renewed_ms, is_late=True)
        self._on_recorded(name)
        now_ms = self._now_ms()
        before = view.term
        view.ballot = ballot
        view.value = value
        if value.holder is None:
            if (view.holder is not None and not view.ended) or value.term > before:
                # A term has ended whose start this node missed.
                is_missed = value.term > max(before, 1)
                self._end(
                    name, view, term=value.term, kind=reason or "released", is_missed=is_missed, is_late=not reason
                )
        elif value.term > before:
            self._begin(name, view, value, reason, now_ms)
        view.recorded_at_ms = now_ms

    def ended(self, name: str, term: int, kind: str, renewed_ms: int | None = None, *, is_late: bool = False) -> None:
        """Record the end of a lease term. ``kind`` is either ``released`` or ``expired``.

        For an expired lease, ``renewed_ms`` is the time of its last renewal. ``is_late`` means that this node does not
        know when the term ended.
        """
        view = self._view(name)
        if view.term == term and view.holder is not None and not view.ended:
            self._end(name, view, term=term, kind=kind, renewed_ms=renewed_ms, is_late=is_late)

    def expired(self, name: str, term: int, timer: Register) -> None:
        """Record that a term has expired with ``timer``, which counts only if no renewal has been noted."""
        view = self._view(name)
        renewed_ms = view.last_renewal.renewed_ms if view.last_renewal is not None else UNSEEN
        since_ms = timer_start_ms(timer) if renewed_ms == UNSEEN else renewed_ms
        self.ended(name, term, "expired", since_ms, is_late=not self._has_seen_last_renewal(view.last_renewal))

    def note_renewal(self, view: View, register: Register) -> LastRenewal:
        """Note the last renewal of the local register, before another term overwrites it. Return the term's signs."""
        view.last_renewal = self._add_renewal(view.last_renewal or LastRenewal(), view, register)
        return view.last_renewal

    def _add_renewal(self, last_renewal: LastRenewal, view: View, register: Register) -> LastRenewal:
        if register.value is not None and register.value.term == view.term:
            last_renewal.own_ms = max(
                last_renewal.own_ms, self.absence.sent_ms(last_renewal.renewal_in(register), view.recorded_at_ms)
            )
            last_renewal.renewed_ms = max(last_renewal.renewed_ms, last_renewal.own_ms)
        return last_renewal

    def silent_ms(self, key: str, term: int, register: Register | None) -> int | None:
        """Return the time since a term was last renewed, or None if this node may have missed that renewal.

        The remaining time does not tell, because a restart starts the timer again.
        """
        view = self.view_of(key)
        if view is None or register is None or register.value is None or not view.term == register.value.term == term:
            return None
        # A copy, because a client's question must not change what this node reports later.
        last_renewal = self._add_renewal(copy(view.last_renewal or LastRenewal()), view, register)
        return self._now_ms() - last_renewal.renewed_ms if self._has_seen_last_renewal(last_renewal) else None

    def last_held(self, name: str, register: Register | None) -> LastHeld | None:
        """Return who held a lease when this node lost its majority. The outage may have ended that term since.

        The local register does not tell, because its latest value may never have been chosen.
        """
        view = self.views.get(name)
        if view is None or (holder := view.holder if view.value is None else view.value.holder) is None:
            return None
        duration_ms = register.value.duration_ms if register is not None and register.value is not None else 0
        lasted_ms = (duration_ms or 0) if view.ended == "expired" else 0
        if view.ended and (not view.history or view.ended_at_ms + lasted_ms < self.absence.left_ms - UNNOTICED_MS):
            return None
        signs = copy(view.last_renewal or LastRenewal())
        seen_ms = (signs if register is None else self._add_renewal(signs, view, register)).renewed_ms
        if view.ended and view.history and view.history[-1].is_on_time:
            seen_ms = view.ended_at_ms
        elif duration_ms is None and not view.is_unconfirmed:
            seen_ms = self.absence.left_ms
        return LastHeld(plain_name(holder.name), view.term, None if seen_ms == UNSEEN else self._now_ms() - seen_ms)

    def is_behind(self, view: View) -> bool:
        """Return whether a view has not been confirmed since this node was last without a majority."""
        if view.value is not None and view.recorded_at_ms >= self.joined_ms:
            return False
        return view.last_renewal is None or view.last_renewal.checked_ms < self.joined_ms

    def resumed(self, name: str) -> None:
        """Record that a majority guards the holder of a term that was reported as ended."""
        view = self.views[name]
        view.ended = ""
        self._emit(name, view, kind="resync", holder=view.holder)

    def forget(self, name: str) -> None:
        """Stop tracking a lease that was deleted from storage. If it appears held, notify watchers that it expired."""
        view = self.views.get(name)
        # A later term may be chosen that this member has not accepted yet.
        if view is not None and view.term <= self.floor:
            if not view.ended:
                self.ended(name, view.term, "expired", is_late=True)
            self._remove(name)

    def unload(self, name: str) -> None:
        """Stop tracking a vacant lease that is now only on disk."""
        self.corrections.pop(name, None)
        if name in self.views:
            self._remove(name)

    def replace(self, name: str, ballot: Ballot, value: Value | None) -> None:
        """Overwrite a view that may show a value that was never chosen with the value that other members have."""
        view = self._view(name)
        self.corrections.pop(name, None)
        term, holder = (value.term, value.holder) if value is not None else (0, None)
        view.ballot = ballot
        view.value = None
        view.is_unconfirmed = False
        if (view.term, view.holder) != (term, holder):
            view.term = term
            view.holder = holder
            view.history = None
            view.last_renewal = LastRenewal(copied_ms=self._now_ms())
            view.ended = "released" if holder is None else ""
            view.ended_at_ms = self._now_ms()
            self._emit(name, view, kind="resync", holder=holder)
        if value is None:
            self._remove(name)

    def latest(self, name: str, stored: Register | None) -> Register | None:
        """Return the register to show to clients: ``stored``, unless this node knows better from a majority.

        The other members can choose a value before it is on this member's disk, and a client expects to find the lease
        that it was just granted. Waiting for the local write would let one slow disk delay grants or lists.
        """
        view = self.views.get(name)
        if (correction := self._correction(name, stored)) is not None:
            is_held = view is not None and not view.ended
            # Only the next read ends the term, because the holder may have renewed since the last one.
            expires_ms = max(correction.expires_ms, self._now_ms() + 1) if is_held else RELEASED
            return Register(accepted=correction.accepted, value=correction.value, expires_ms=expires_ms)
        if view is None or view.value is None:
            return stored
        if stored is not None and (view.ballot <= stored.accepted or view.value == stored.value):
            return stored
        expires_ms = RELEASED if view.ended else expiry(view.value, view.recorded_at_ms)
        return Register(accepted=view.ballot, value=view.value, expires_ms=expires_ms)

    def is_known_vacant(self, name: str, stored: Register | None) -> bool:
        """Return whether a majority has reported the lease as vacant, whatever the timer of ``stored`` says."""
        if not self.corrections or self._correction(name, stored) is None:
            return False
        view = self.views.get(name)
        return view is None or bool(view.ended)

    def _correction(self, name: str, stored: Register | None) -> Register | None:
        correction = self.corrections.get(name)
        return correction if correction and (stored is None or stored.accepted <= correction.accepted) else None

    def history(self, name: str) -> tuple[Transition, ...]:
        """Return the recent transitions of a lease, oldest first."""
        view = self.views.get(name)
        return view.history or () if view is not None else ()

    def has_heard_of(self, name: str, holder: Holder) -> bool:
        """Return whether ``holder`` has the same nonce as the lease's last known holder."""
        view = self.views.get(name)
        return view is not None and view.holder is not None and view.holder.nonce == holder.nonce

    def term_before(self, name: str, holder: Holder) -> int:
        """Return the latest term that a new request of ``holder`` follows. That excludes one that it may hold now."""
        view = self.views.get(name)
        if view is None:
            return self.floor
        may_hold = not view.ended and (view.is_unconfirmed or self.has_heard_of(name, holder))
        return view.term - 1 if may_hold else max(view.term, self.floor)

    def term_of(self, name: str, nonce: str) -> int:
        """Return the recent term in which ``nonce`` held a lease, or 0 if this node knows none."""
        view = self.views.get(name)
        known: tuple[Transition | View, ...] = () if view is None else (*(view.history or ()), view)
        return next((one.term for one in known if one.holder is not None and one.holder.nonce == nonce), 0)

    def has_released(self, name: str, holder: Holder) -> bool:
        """Return whether ``holder`` has already released the lease, in which case its messages are stale (H18)."""
        nonce = holder.nonce
        for began, ended in pairwise(self.history(name)):
            if began.holder is not None and began.holder.nonce == nonce and ended.kind in HAS_RELEASED:
                return True
        return False

    def subscribe(self, watch: Watch, since: int) -> None:
        """Add a watch. If it covers a single lease, send the transitions that it missed after term ``since``.

        For a prefix watch, the caller must ``replay`` each lease to send the initial state.
        """
        self._watches.add(watch)
        if watch.is_exact and watch.prefix in self.views:
            self.replay(watch, watch.prefix, since)
        elif watch.is_exact and 0 < since <= self.floor:
            # The lease has ended and was dropped while the watcher was away.
            transition = Transition(
                request=watch.request, name=watch.prefix, kind="resync", term=since, holder=None, at_ms=self._wall_ms()
            )
            watch.push(transition)

    def replay(self, watch: Watch, name: str, since: int, vacant_term: int = 0) -> None:
        """Send a watcher the transitions after term ``since``, or the current state if they are unavailable.

        If the watcher has missed a term, the current state is sent as a ``resync`` event. ``vacant_term`` is the term
        of a lease that is only on disk.
        """
        view = self.views.get(name) or View(term=vacant_term)
        missed: list[Transition] = []
        for one in view.history or ():
            if one.term == since and one.holder is not None:
                # Its holder has continued after any earlier end of that term.
                missed.clear()
            elif one.term >= since:
                missed.append(one)
        # The transition that follows term ``since`` is its end, or the start of the next term.
        first = missed[0] if missed else None
        if since and first and (first.term == since or (first.term == since + 1 and first.holder is not None)):
            for transition in missed:
                watch.push(_addressed(transition, watch.request))
            return
        kind = "resync" if since and view.term > since else "state"
        holder = None if view.ended else view.holder
        transition = Transition(
            request=watch.request,
            name=name,
            kind=kind,
            term=view.term,
            holder=holder,
            at_ms=self._wall_ms(),
            is_unconfirmed=view.is_unconfirmed,
        )
        watch.push(transition)

    def is_subscribed(self, watch: Watch) -> bool:
        """Return whether a watch has not been removed."""
        return watch in self._watches

    def is_needed(self, name: str) -> bool:
        """Return whether a lease appears held, or is watched by its exact name."""
        view = self.views.get(name)
        return (view is not None and view.holder is not None and not view.ended) or self._watches.has_exact(name)

    def is_watched(self, name: str) -> bool:
        """Return whether any watch includes this lease."""
        return bool(self._watches.of(name))

    def unsubscribe(self, watch: Watch) -> None:
        """Remove a watch."""
        self._watches.discard(watch)

    def _view(self, name: str) -> View:
        view = self.views.get(name)
        if view is None:
            view = self.views[name] = View()
            self.names.added(name)
        return view

    def _remove(self, name: str) -> None:
        del self.views[name]
        self.corrections.pop(name, None)
        self.names.removed(name)

    def _has_seen_last_renewal(self, last_renewal: LastRenewal | None) -> bool:
        return (
            last_renewal is not None and last_renewal.own_ms != UNSEEN and last_renewal.own_ms >= self.absence.back_ms
        )

    def _has_run_out(self, view: View, last_renewal: LastRenewal, correction: Register | None) -> bool:
        """Return whether a term has expired unnoticed, given that the next one begins now."""
        # Old renewals have started the timers when the majority returned.
        is_due = view.value is not None and abs(self._now_ms() - expiry(view.value, self.joined_ms)) <= SETTLE_MS
        is_silent = UNSEEN < last_renewal.renewed_ms <= self.absence.left_ms
        return (is_due and is_silent) or last_renewal.is_overdue(is_corrected=correction is not None)

    def _begin(self, name: str, view: View, value: Value, reason: str, now_ms: int) -> None:
        parent, part = split_part(name)
        leaderless_ms: int | None = 0 if reason == "transferred" else None
        late_ms = 0
        if value.term in (view.term + 1, self.floor + 1):
            kind = reason or "acquired"
            if not reason and value.acquired_at_ms:
                late_ms = max(0, self._wall_ms() - value.acquired_at_ms)
            if view.ended:
                leaderless_ms = self._close_gap(view, now_ms - late_ms, is_part=bool(part))
        else:
            # This node missed some terms, so watchers learn that they missed something, too.
            kind = "resync"
        if value.term != view.term + 1:
            leaderless_ms = None
        view.term = value.term
        view.holder = value.holder
        view.ended = ""
        view.last_renewal = None
        if part:
            self._stats.parts_granted[parent] += 1
            self._stats.part_granted_ms[parent] = now_ms
        else:
            self._stats.leader_changes[reason or "acquired"] += 1
        self._emit(name, view, kind=kind, holder=value.holder, leaderless_ms=leaderless_ms, late_ms=late_ms)

    def _end(
        self,
        name: str,
        view: View,
        term: int,
        kind: str,
        *,
        renewed_ms: int | None = None,
        is_missed: bool = False,
        is_late: bool = False,
    ) -> None:
        now_ms = self._now_ms()
        late_ms = 0
        if kind == "released" and term == view.term and view.last_renewal and view.last_renewal.given_up_ms is not None:
            renewed_ms, late_ms, is_late = view.last_renewal.given_up_ms, now_ms - view.last_renewal.given_up_ms, False
        elif kind == "released":
            # The release may have waited for this node's return.
            is_late |= self.absence.sent_ms(now_ms, view.recorded_at_ms) < now_ms
        view.term = term
        view.ended = kind
        # The lease counts as leaderless from the last renewal, not from its expiry.
        view.ended_at_ms = now_ms if renewed_ms is None else min(renewed_ms, now_ms)
        if kind == "expired":
            self._stats.expired += 1
        estimate_ms = now_ms - view.ended_at_ms if is_late else None
        self._emit(
            name,
            view,
            kind="resync" if is_missed else kind,
            holder=None,
            leaderless_ms=estimate_ms,
            late_ms=late_ms,
            silent_ms=now_ms - view.ended_at_ms if kind == "expired" and not is_late else None,
        )

    def _close_gap(self, view: View, until_ms: int, *, is_part: bool) -> int | None:
        """Count the time without a leader that ended at ``until_ms``. Return it if this node saw the last term end.

        Otherwise it is an estimate if a renewal is known, and else only the part that this node has seen.
        """
        gap_ms = max(0, until_ms - view.ended_at_ms)
        has_seen_end = view.history and view.history[-1].is_on_time
        # The time between two uses of a key or a seat is not a failover.
        if not is_part:
            self._stats.leaderless_ms += gap_ms
            if has_seen_end or (
                view.ended == "expired" and view.last_renewal and view.last_renewal.renewed_ms != UNSEEN
            ):
                self._stats.failover_seconds.observe(gap_ms / 1000)
        return gap_ms if has_seen_end else None

    def _emit(
        self,
        name: str,
        view: View,
        kind: str,
        holder: Holder | None,
        leaderless_ms: int | None = None,
        late_ms: int = 0,
        silent_ms: int | None = None,
    ) -> None:
        history = view.history or ()
        transition = Transition(
            request=0,
            # All of a lease's transitions share one string.
            name=history[0].name if history else name,
            kind=kind,
            term=view.term,
            holder=holder,
            at_ms=self._wall_ms() - late_ms if late_ms else self._wall_ms(),
            leaderless_ms=leaderless_ms,
            is_unconfirmed=view.is_unconfirmed,
            silent_ms=silent_ms,
        )
        # A tuple: there is one of these for every lease, and the garbage collector would visit each list.
        view.history = (*history[1 - HISTORY_MAX :], transition)
        for watch in self._watches.of(name):
            watch.push(_addressed(transition, watch.request))
        if logger.isEnabledFor(logging.DEBUG):
            _log_transition(transition, view)


def _log_transition(transition: Transition, view: View) -> None:
    # If this node missed the start of a term, the view still has an earlier holder.
    holder = transition.holder if transition.kind == "resync" else view.holder
    who = holder.name if holder is not None else ""
    logger.debug(
        "%s: %s, term %d, holder %s, ballot %s",
        transition.name,
        transition.kind,
        view.term,
        who or "unknown",
        view.ballot,
        extra=about(transition.name, term=view.term, holder=who, ballot=view.ballot),
    )


def _addressed(transition: Transition, request: int) -> Transition:
    return msgspec.structs.replace(transition, request=request)
