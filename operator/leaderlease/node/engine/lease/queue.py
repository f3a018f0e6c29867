"""The candidates of a lease at a node: their order, the attempts for them, and the answers that they get.

Rule 1: this node's own acceptor can avoid needless ballots, but never decides (H8): only a majority refuses a
candidate.
Rule 2: a candidate that names a term can only confirm that term, at once, and never creates another (H18).
Rule 3: a cancel is final: whatever is won for the candidate is released. A lost connection is not a cancel: its lease
        expires.
Rule 4: a candidate that was silent for a moment must send something before an attempt starts for it.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.backoff import doubled
from leaderlease.node.engine.lease.effects import (
    Announce,
    Answer,
    Ask,
    Confirm,
    Deny,
    Fail,
    Hold,
    Read,
    Start,
    StopTimers,
)
from leaderlease.node.engine.lease.events import (
    Asked,
    Cancelled,
    Closed,
    Counted,
    Ended,
    Heard,
    Redeclared,
    Refused,
    Spoke,
)
from leaderlease.node.engine.lease.holding import Holding
from leaderlease.node.engine.lease.preference import ranking
from leaderlease.node.engine.lease.state import (
    WAITERS_MAX,
    Acquiring,
    Asking,
    Candidate,
    Confirming,
    Duty,
    ForCandidate,
    Tenure,
    Transferring,
    renew_item,
)
from leaderlease.node.engine.lease.turn import BACKOFF_FIRST_MS, BACKOFF_MAX_MS, HAS_RELEASED, RECHECK_MS, key_of
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.proposer import Acquire, Outcome

ANSWER_MAX_MS: Final = 300
"""How long the node waits after phase 1 for a silent candidate to answer."""
DEFER_MS: Final = 500
"""How long a node leaves a vacancy to a better candidate of another node."""
SLOW_SHARE: Final = 4
"""A grant that took longer than this share of its duration is renewed once before the client learns of it."""
ANOTHER_WAS_GRANTED: Final = "another request of this candidate was granted"


class Queue(Holding):
    """The part of a step that handles candidates."""

    __slots__ = ()

    def _serve(self, who: Candidate) -> None:
        lease, around = self.lease, self.around
        is_its = around.value is not None and around.value.nonce == who.nonce
        is_guarded = around.remaining_ms != 0 and not is_its
        if who.held_term or is_its:
            if lease.pause != "later":
                self._attempt(who)
        elif lease.is_reading:
            return
        elif is_guarded and not lease.queue.has_impatient:
            self._wait_for_guard()
        elif lease.pause:
            if lease.pause == "held" and lease.queue.has_impatient:
                self._read(is_complete=False)
        elif around.is_stalled:
            self._pause(BACKOFF_MAX_MS, "later")
        elif is_guarded or ((around.preference or who.info.is_unready) and who.nonce != lease.pinned):
            self._read(is_complete=not is_guarded)
        else:
            self._attempt(who)

    def _wait_for_guard(self) -> None:
        """This node's own timer wakes candidates (``Expired``). The regular check is for events that it has missed."""
        remaining_ms = self.around.remaining_ms
        if remaining_ms is None:
            if not self.lease.check_ms:
                # Keep a scheduled check. Otherwise frequent requests would postpone it indefinitely.
                self._check_in(RECHECK_MS)
            return
        self._check_in(min(RECHECK_MS, 1 + remaining_ms + self.around.turn_ms))

    def _read(self, *, is_complete: bool) -> None:
        self.lease.is_reading = True
        self.effects.append(Read(is_complete))

    def _hold_off(self, remaining_ms: int | None) -> None:
        """Start no ballot before the blocking guards have expired."""
        wait_ms = RECHECK_MS if remaining_ms is None else min(RECHECK_MS, max(1, remaining_ms))
        self._pause(wait_ms + self.around.turn_ms, "held")

    def _back_off(self) -> None:
        self.lease.failures += 1
        limit_ms = doubled(self.lease.failures, first=BACKOFF_FIRST_MS, longest=BACKOFF_MAX_MS)
        self._pause(1 + self.around.chance * limit_ms, "later")

    def asked(self, event: Asked) -> None:
        """Queue a candidate: first if it already holds the lease, otherwise by rank or at the end."""
        lease, around, who = self.lease, self.around, event.candidate
        if len(lease.queue) >= WAITERS_MAX:
            text = f"{WAITERS_MAX} candidates are already waiting at this node; use another node"
            self.effects.append(Fail(who, "refused", text))
            return
        if event.has_released:
            self.effects.append(Fail(who, "refused", HAS_RELEASED))
            return
        if lease.tenure is not None and lease.tenure.supersedes(who):
            self.effects.append(Fail(who, "unknown", ANOTHER_WAS_GRANTED))
            return
        is_its = around.value is not None and around.value.nonce == who.nonce
        if is_its or event.is_known or who.held_term:
            # The holder has moved here from another node. The guards that block other candidates let it pass.
            lease.queue = lease.queue.led_by(who)
            lease.pinned, lease.pause, lease.failures = who.nonce, "", 0
        else:
            lease.queue = lease.queue.joined(who).ranked(around.preference, lease.pinned)

    def _put_holder_first(self, seen: Value | None) -> bool:
        return seen is not None and bool(seen.nonce) and self._put_first(self.lease.queue.with_nonce(seen.nonce))

    def cancelled(self, event: Cancelled) -> None:
        """Remove a candidate, and release what is in progress or was just granted for it (rule 3)."""
        lease, tenure = self.lease, self.lease.tenure
        mine = (event.session, event.request)
        gone = lease.queue.get(*mine)
        if gone is not None:
            self._leave(gone)
        attempt = lease.attempt
        if isinstance(attempt, ForCandidate) and key_of(attempt.candidate) == mine:
            lease.attempt = replace(attempt, cancel="final" if event.is_final else attempt.cancel or "old")
        elif event.is_final:
            self._end_half_finished(gone)
        if event.is_final and tenure is not None and (tenure.session, tenure.request) == mine:
            self._drop("it was cancelled")
            self._release(tenure.value, frozenset({tenure.ballot}), "", 0)

    def _end_half_finished(self, who: Candidate | None) -> None:
        """Release a permanent lock that some members accepted for a cancelled request. It would block all others."""
        value = self.around.value
        if who is not None and value is not None and value.is_permanent and value.nonce == who.nonce:
            self._owe(Duty(who.nonce, "released"))

    def closed(self, event: Closed) -> None:
        """Handle a closed connection: stop its renewals here. Its lease stays until it expires."""
        lease, attempt = self.lease, self.lease.attempt
        lease.queue = lease.queue.without(lease.queue.of_session(event.session))
        if isinstance(attempt, ForCandidate) and attempt.candidate.session == event.session:
            lease.attempt = replace(attempt, is_gone=True)
        if lease.tenure is not None and lease.tenure.session == event.session:
            self._drop("")

    def redeclared(self, event: Redeclared) -> None:
        """Update the waiting candidates, and refuse those that the declaration no longer admits."""
        lease = self.lease
        refused = {key_of(who) for who, _ in event.refused}
        if lease.attempt is None and any(who.is_barred for who in lease.queue):
            # Another candidate may be next now, and only the next step knows whether that one is silent (rule 4).
            self._pause(0)
        queue = lease.queue.without(who for who, _ in event.refused).updated(event.changed)
        lease.queue = queue.ranked(self.around.preference, lease.pinned)
        attempt = lease.attempt
        if isinstance(attempt, ForCandidate) and key_of(attempt.candidate) in refused:
            lease.attempt = replace(attempt, cancel=attempt.cancel or "old")
        self.effects += [Fail(who, "refused", text) for who, text in event.refused]

    def spoke(self, event: Spoke) -> None:
        """Handle a message from a session that was probed or skipped: its candidates are alive."""
        lease, attempt = self.lease, self.lease.attempt
        lease.queue = lease.queue.updated(replace(who, is_silent=False) for who in lease.queue.silent(event.session))
        if isinstance(attempt, Asking) and attempt.candidate.session == event.session:
            if attempt.is_ready and (attempt.cancel or attempt.is_gone):
                # Its request has ended meanwhile (rule 3). The promises serve the next candidate.
                lease.attempt = None
            elif attempt.is_ready:
                lease.attempt, lease.check_ms = None, 0
                self._acquire(attempt.candidate)
            else:
                lease.attempt = replace(attempt, has_spoken=True)

    def _attempt(self, who: Candidate) -> None:
        lease, around = self.lease, self.around
        value = around.value
        if not around.is_connected:
            self._refuse_without_quorum("")
        elif (
            value is not None and who.held_term == value.term and value.nonce == who.nonce and around.remaining_ms != 0
        ):
            # The holder has moved from another node. Renew its value unchanged, which needs no disk write.
            lease.attempt = Confirming(who, around.accepted, value)
            self.effects.append(Confirm(who.session, around.accepted, value))
        elif around.is_stalled and not who.held_term:
            # The disk may have stalled during the quorum read. A stalled node grants nothing new (H26), but the other
            # members may still accept a holder's ballot.
            self._pause(BACKOFF_MAX_MS, "later")
        elif around.silence == "gone" and not who.held_term:
            self._pass_over(who)
        elif around.silence == "ask" and not who.held_term and (value is None or value.nonce != who.nonce):
            # Not for a partly accepted candidate: its own guard would block a ballot without a nonce.
            self.effects.append(Ask(who.session, is_told=True))
            if lease.prepared is not None or self._standby_ballot() is not None:
                lease.attempt = Asking(who, is_ready=True)
                self._check_in(ANSWER_MAX_MS)
            else:
                self._start(Asking(who), Start("", None))
        else:
            self._acquire(who)

    def _acquire(self, who: Candidate) -> None:
        intent = Acquire(who.holder, who.duration_ms, who.lock_delay_ms, self.around.wall_ms, who.held_term)
        # The value that a prepared ballot found may be older than the term that the holder presents.
        is_prepared = self.lease.prepared is not None and not who.held_term
        standby = None if who.held_term else self._standby_ballot()
        self._start(Acquiring(who), Start(who.nonce, intent, who.session, is_prepared, standby))

    def _pass_over(self, who: Candidate) -> None:
        """Skip the candidates of a silent session and try the next one. The skipped candidates keep their places."""
        queue = self.lease.queue
        skipped = (other for other in queue.of_session(who.session) if not other.held_term)
        self.lease.queue = queue.updated(replace(other, is_silent=True) for other in skipped)
        self.effects.append(Ask(who.session, is_told=False))
        self._pause(0)

    def _asked_out(self, attempt: Asking, event: Ended) -> None:
        """Handle the end of phase 1 for a candidate that this node has probed."""
        who = attempt.candidate
        if not event.is_prepared:
            self._acquired(Acquiring(who, attempt.cancel, attempt.is_gone), event)
            return
        self.lease.prepared = event.ballot
        if attempt.cancel or attempt.is_gone:
            return
        if attempt.has_spoken:
            self._acquire(who)
        else:
            self.lease.attempt = replace(attempt, is_ready=True)
            self._check_in(ANSWER_MAX_MS)

    def _acquired(self, attempt: Acquiring, event: Ended) -> None:
        lease, who, value = self.lease, attempt.candidate, event.value
        if attempt.cancel == "final" and event.outcome is not Outcome.CHOSEN:
            self._end_half_finished(who)
        if event.outcome is Outcome.CHOSEN and value is not None:
            lease.failures = 0
            self._won(attempt, event, value, "acquired")
        elif event.outcome is Outcome.PREEMPTED:
            self._back_off()
        elif event.outcome is None:
            self._timed_out(who, event.seen, event.missing)
        elif event.outcome is Outcome.FAILED:
            # The candidate's term has ended (H18). Waiting cannot change that, so deny it now.
            self._answer(who, Deny(who, event.seen, None))
            self._deny_impatient(event.seen, None)
        else:
            lease.failures = 0
            if event.outcome is Outcome.COMPLETED and value is not None:
                self.effects.append(Announce(event.ballot, value, "acquired"))
            if event.seen is not None and event.seen.nonce == who.nonce:
                # The lease is this candidate's, but guards from unfinished attempts of others must expire first.
                self._back_off()
            elif not self._put_holder_first(event.seen):
                if who.held_term:
                    self._answer(who, Deny(who, event.seen, event.free_in_ms))
                self._deny_impatient(event.seen, event.free_in_ms)
                self._hold_off(event.free_in_ms)

    def _transferred(self, attempt: Transferring, event: Ended) -> None:
        value = attempt.ended
        if event.outcome is Outcome.CHOSEN and event.value is not None:
            self._won(attempt, event, event.value, "transferred")
            self.effects.append(Answer(attempt.caller, value.term))
        elif value.is_permanent:
            self._owe(Duty(value.nonce, "released", attempt.caller))
        else:
            self.effects.append(StopTimers(attempt.ballots, value, attempt.candidate.holder.name))
            self.effects.append(Answer(attempt.caller, value.term))

    def _won(self, attempt: Acquiring | Transferring, event: Ended, value: Value, reason: str) -> None:
        """Handle a majority's acceptance of ``value`` for this candidate."""
        who = attempt.candidate
        self.effects.append(Announce(event.ballot, value, reason))
        if attempt.cancel or attempt.is_gone:
            self._won_in_vain(attempt, event.ballot, value, is_new=event.seen != value)
        elif value.duration_ms is not None and event.took_ms * SLOW_SHARE >= value.duration_ms:
            # Too much of the duration has passed. A renewal starts a new one, and needs no disk.
            self.lease.attempt = Confirming(who, event.ballot, value)
            self.effects.append(Confirm(who.session, event.ballot, value))
        else:
            self._hold(who, event.ballot, value, event.seq)

    def _won_in_vain(self, attempt: ForCandidate, ballot: Ballot, value: Value, is_new: bool) -> None:
        lease, tenure = self.lease, self.lease.tenure
        if tenure is not None and tenure.value == value:
            # The same holder has another connection here, which continues under the new ballot.
            self._keep(replace(tenure, ballot=ballot, item=renew_item(lease.key, ballot, value)))
        elif attempt.cancel == "final":
            # Release only after a final cancel: nodes treat the release of one ballot as the end of the nonce.
            self._release(value, frozenset({ballot}), "", 0)
        elif value.is_permanent and is_new:
            # The client may never return, and the lock never expires. If the client has resumed it at another node,
            # that node's ballot is higher than ``at_most``.
            self._owe(Duty(value.nonce, "revoked", at_most=ballot))

    def _hold(self, who: Candidate, ballot: Ballot, value: Value, seq: int) -> None:
        lease, before = self.lease, self.lease.tenure
        if before is not None and (before.session, before.value) != (who.session, value):
            self._drop("another candidate holds it" if before.nonce != who.nonce else "another connection holds it")
        self._leave(who)
        # Another request of this nonce may be from a connection that its client has left. It would take the tenure
        # away from that same client. A client that is still there asks again (S4).
        for other in list(lease.queue.with_nonce(who.nonce)):
            self._answer(other, Fail(other, "unknown", ANOTHER_WAS_GRANTED))
        lease.pinned, lease.pause, lease.failures = "", "", 0
        lease.consecutive_grants += 1
        item = renew_item(lease.key, ballot, value)
        lease.tenure = Tenure(who.session, who.request, value, ballot, item, who.info, self.around.now_ms)
        self.effects.append(Hold(lease.tenure, who, seq))
        self._deny_impatient(value, value.duration_ms)

    def counted(self, event: Counted) -> None:
        """Handle the end of a confirming round: a majority has renewed the value, has refused it, or did not answer."""
        attempt, self.lease.attempt = self.lease.attempt, None
        if not isinstance(attempt, Confirming):
            return
        who = attempt.candidate
        if attempt.cancel or attempt.is_gone:
            self._won_in_vain(attempt, attempt.ballot, attempt.value, is_new=False)
        elif event.is_renewed:
            self._hold(who, attempt.ballot, attempt.value, event.seq)
            if event.refused and self.lease.tenure is not None:
                self.refused(Refused(self.lease.tenure))
        elif event.refused == "most":
            around = self.around
            intent = Acquire(who.holder, who.duration_ms, who.lock_delay_ms, around.wall_ms, attempt.value.term)
            self._start(Acquiring(who), Start(who.nonce, intent, who.session))
        else:
            self._timed_out(who, attempt.value, event.missing)

    def _take_impatient(self) -> list[Candidate]:
        """Remove the candidates that do not wait from the queue. The current attempt answers its own candidate."""
        attempt = self.lease.attempt
        tried = key_of(attempt.candidate) if isinstance(attempt, ForCandidate) else None
        leaving = [who for who in self.lease.queue.impatient() if key_of(who) != tried]
        if leaving:
            self.lease.queue = self.lease.queue.without(leaving)
        return leaving

    def _deny_impatient(self, seen: Value | None, retry_after_ms: int | None) -> None:
        """Answer the candidates that do not wait. The others stay in the queue."""
        if self.lease.queue.has_impatient:
            self.effects += [Deny(who, seen, retry_after_ms) for who in self._take_impatient()]

    def _refuse_without_quorum(self, missing: str) -> None:
        """Report the number of answering nodes to the candidates that do not wait. The others keep waiting."""
        self.effects += [Fail(who, "quorum", missing) for who in self._take_impatient()]
        self._pause(BACKOFF_MAX_MS, "later")

    def _timed_out(self, who: Candidate, seen: Value | None, missing: str) -> None:
        if not self.around.is_connected:
            self._refuse_without_quorum(missing)
            return
        if not who.is_waiting:
            self._answer(who, Fail(who, "unknown", f"{missing}; try again with the same identity"))
        # If members are missing, the guards of a holder alone do not end an attempt, so the holder goes first.
        self._put_holder_first(seen)
        self._back_off()

    def heard(self, event: Heard) -> None:
        """Handle the result of a quorum read for the queue."""
        lease = self.lease
        lease.is_reading = False
        if not event.is_available:
            self._refuse_without_quorum(event.missing)
        elif event.is_vacant or self._put_holder_first(event.value):
            who = lease.queue.next
            if who is None or lease.attempt is not None:
                return
            if self._leaves_it(who, event):
                self._pause(DEFER_MS)
            else:
                lease.pause = ""
                self._attempt(who)
        else:
            self._deny_impatient(event.value, event.remaining_ms)
            self._hold_off(event.remaining_ms)

    def _leaves_it(self, who: Candidate, event: Heard) -> bool:
        """Return whether another node should take this vacancy first; true once for each term."""
        lease, preference = self.lease, self.around.preference
        term = event.value.term if event.value is not None else 0
        mine = who.info
        if not (preference or mine.is_unready) or who.nonce == lease.pinned or lease.left_term == term:
            return False
        rank = ranking(preference, [mine, *event.elsewhere])
        if not any(rank(info) < rank(mine) for info in event.elsewhere):
            return False
        lease.left_term = term
        return True
