"""An immutable model of one acceptor. The real ``Acceptor`` handles each message; only its state is kept in between."""

from collections import deque
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from leaderlease.paxos.acceptor import RELEASED, Acceptor, Halt, Persist, Record, Register
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import Release, Renew
from simulation.explore.values import DURATION, EPOCH, KEY, STEP_MS, remembered, rule

CEILING = 1 << 16
"""The durable ballot ceiling. A promise below it needs no write. ``restarted`` uses a different one."""


class Member(Struct, frozen=True):
    """The state of an acceptor's register. ``writing`` is a record that is not yet durable.

    Attributes:
        left: The time steps remaining on its timer, or ``RELEASED`` if the holder has released the lease.
    """

    promised: Ballot = ZERO
    accepted: Ballot = ZERO
    value: Value | None = None
    left: int = 0
    since: Ballot | None = None
    released_early: frozenset[Ballot] = frozenset()
    writing: tuple[Any, ...] | None = None
    deferred: tuple[Any, ...] = ()

    def guards(self) -> str:
        """Return the nonce of the holder whose lease timer is running at this acceptor, or an empty string."""
        return self.value.nonce if self.value is not None and self.left > 0 else ""


def _freeze(register: Register) -> Member:
    left = RELEASED if register.is_released else min(DURATION, max(0, register.expires_ms) // STEP_MS)
    released_early, deferred = frozenset(register.released_early or ()), tuple(register.deferred or ())
    kept = (register.promised, register.accepted, register.value, left, register.since, released_early)
    return Member(*kept, register.pending, deferred)


def _thaw(member: Member) -> tuple[Acceptor, Register]:
    acceptor = Acceptor(EPOCH, (), CEILING, 0)
    register = acceptor.registers[KEY] = Register()
    register.promised, register.accepted, register.value = member.promised, member.accepted, member.value
    register.digest = digest(member.value) if member.value is not None else b""
    register.expires_ms = RELEASED if member.left == RELEASED else member.left * STEP_MS
    register.since, register.released_early = member.since, set(member.released_early) or None
    register.pending, register.deferred = member.writing, deque(member.deferred) or None
    return acceptor, register


@remembered
def member_step(member: Member, origin: str, message: Any, is_slow: bool) -> tuple[Any, ...]:
    """Deliver a message, or the event "written", to an acceptor.

    Args:
        is_slow: Keep each write pending until "written" is delivered.

    Returns: The new state, the replies as (requesting member, reply), and the value that a release freed.
    """
    acceptor, register = _thaw(member)
    effects: list[Any] = []
    answers: list[Any] = []
    released = None
    if message == "written":
        assert register.pending is not None
        effects = acceptor.persisted(register.pending[2], 0)
    elif isinstance(message, Release):
        released = acceptor.release(message)
    elif isinstance(message, Renew):
        if not rule("S2") and (register.promised != register.accepted or register.pending is not None):
            register.since = None
        answers.append((origin, acceptor.renew(message, 0)))
        register.since = member.since
    else:
        effects = acceptor.handle(origin, message, 0)
    while effects:
        effect = effects.pop(0)
        assert not isinstance(effect, Halt), effect.reason
        if not isinstance(effect, Persist):
            answers.append((effect.origin, effect.reply))
        elif not is_slow:
            effects += acceptor.persisted(effect.record, 0)
    return _freeze(register), tuple(answers), released


def restarted(member: Member, highest: int) -> Member:
    """Return the member's state after a restart.

    Its persisted ballot ceiling is ``highest``, the highest ballot counter in use (R5).
    """
    kept = (member.accepted, member.accepted, member.value, member.left == RELEASED)
    records = () if member.value is None else (Record(KEY, *kept),)
    acceptor = Acceptor(EPOCH, records, highest, 0)
    register = acceptor._register(KEY)
    return replace(_freeze(register), released_early=frozenset())
