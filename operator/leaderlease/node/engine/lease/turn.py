"""One step of a lease: its copy of the state, its input and its effects, which all parts share."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from leaderlease.node.engine.lease.effects import Answer, Deny, Drop, Effect, Fail, Keep, Start, StopTimers
from leaderlease.node.engine.lease.state import (
    DUTIES_MAX,
    Around,
    Attempting,
    Candidate,
    Duty,
    Lease,
    Tenure,
    Transferring,
)
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.proposer import Transfer

BACKOFF_FIRST_MS: Final = 2
BACKOFF_MAX_MS: Final = 250
"""Bounds of the random pause after a ballot was preempted or timed out; doubles with each failure."""
RECHECK_MS: Final = 10_000
"""How often a candidate's node asks a majority, in case it missed a release."""
HAS_RELEASED: Final = "this nonce has already released the lease; use a new nonce"


class Turn:
    """One step: works on its own copy of the state."""

    __slots__ = ("around", "effects", "lease", "now_ms")

    def __init__(self, lease: Lease, around: Around) -> None:
        self.lease = lease
        self.around = around
        self.now_ms: float = around.now_ms
        self.effects: list[Effect] = []

    def _start(self, attempt: Attempting, effect: Start) -> None:
        self.lease.attempt, self.lease.prepared = attempt, None
        if self.lease.standby is not None:
            # R3: a ballot proposes once.
            self.lease.standby = replace(self.lease.standby, prepared=None)
        self.effects.append(effect)

    def _check_in(self, delay_ms: float) -> None:
        self.lease.check_ms = self.now_ms + delay_ms

    def _pause(self, delay_ms: float, why: str = "turn") -> None:
        """Pause the queue, so that other nodes go first or the holder's guards can expire."""
        self.lease.pause = why
        self._check_in(delay_ms)

    def _put_first(self, candidates: Iterable[Candidate]) -> bool:
        """Put the first of these candidates at the head of the queue; return whether there is one."""
        who = next(iter(candidates), None)
        if who is None:
            return False
        self.lease.queue = self.lease.queue.led_by(who)
        self.lease.pinned = who.nonce
        return True

    def _leave(self, who: Candidate) -> None:
        self.lease.queue = self.lease.queue.without((who,))

    def _answer(self, who: Candidate, effect: Deny | Fail) -> None:
        if self.lease.queue.get(*key_of(who)) is not None:
            self._leave(who)
            self.effects.append(effect)

    def _keep(self, tenure: Tenure, seq: int = 0) -> None:
        self.lease.tenure = tenure
        self.effects.append(Keep(tenure, seq))

    def _drop(self, reason: str) -> None:
        tenure, self.lease.tenure = self.lease.tenure, None
        if tenure is not None:
            self.effects.append(Drop(tenure, reason))

    def _release(self, value: Value, ballots: frozenset[Ballot], successor: str, caller: int) -> None:
        lease, around = self.lease, self.around
        who = next((who for who in lease.queue.named(successor) if not who.is_barred), None) if successor else None
        if who is not None and lease.attempt is None:
            # Write {successor, term + 1} directly, so that no other candidate can win in between.
            self._put_first((who,))
            intent = Transfer(value.nonce, who.holder, who.duration_ms, who.lock_delay_ms, around.wall_ms)
            self._start(Transferring(value, ballots, who, caller), Start(value.nonce, intent, who.session))
        elif value.is_permanent:
            self._owe(Duty(value.nonce, "released", caller))
        else:
            self.effects.append(StopTimers(ballots, value, successor))
            self.effects.append(Answer(caller, value.term))

    def _owe(self, duty: Duty) -> None:
        if len(self.lease.duties) < DUTIES_MAX:
            self.lease.duties = (*self.lease.duties, duty)
        else:
            self.effects.append(
                Answer(duty.caller, 0, "unknown", "too many requests are waiting for this lease; try again")
            )


def key_of(who: Candidate) -> tuple[int, int]:
    """Return the identity of a request at this node."""
    return who.session, who.request
