"""Pure functions that select the source members, registers and timers to copy into a new epoch (K3, K4).

A member is "open" in an epoch while it votes in that epoch, and "closed" once it has permanently stopped voting there.

- A majority of the members of epoch e reports every value chosen in e, provided that each was open in e and is now
  closed. A member that was never open in e may lack values. An open member may still help to choose new values.
- A member that is open in e + 1 has already copied the chosen values, so one such member is a sufficient source.
- The copied registers replace the member's own. Otherwise values from older epochs could outrank chosen values.
- Every majority includes a member that runs a timer for the current holder. A lease that is vacant at every member of a
  closed majority therefore has no holder, and a compaction may drop it (K9).
- Copied registers are compared with the member's own in advance. The length of the voting pause then depends only on
  the leases that are held or that differ, not on the total number of registers.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.messages import Copied
from leaderlease.paxos.register import NEVER, Record

DISPUTE_MS: Final = 200
"""Two source members disagree about a lease timer if their expiry times differ by more than this many milliseconds."""


def to_write(acceptor: Acceptor, copies: Mapping[str, Copied]) -> Iterator[Record]:
    """Yield a record for each copied value that differs from the acceptor's own register.

    The member must persist these records before it starts voting in the new epoch.
    """
    for key, copied in copies.items():
        if copied.value is None:
            continue
        register = acceptor.registers.get(key)
        is_same = register is not None and register.accepted == copied.ballot and register.value == copied.value
        # V2: the lease may get a timer, so a note that it has expired is removed.
        if not is_same or (register is not None and register.is_expiry_noted):
            yield Record(key=key, promised=copied.ballot, accepted=copied.ballot, value=copied.value)


def own_state(acceptor: Acceptor) -> Copy:
    """Return an empty ``Copy`` that records the local member's epoch and whether the member has stopped voting."""
    copy = Copy()
    copy.epoch = acceptor.epoch
    copy.is_closed = acceptor.is_closed
    copy.has_ended = True
    copy.reported.below = 0
    return copy


def sources(target: Configuration, copies: Mapping[str, Copy]) -> tuple[str, ...]:
    """Select the members from which to copy registers for a new epoch. Return an empty tuple if too few are ready.

    Args:
        target: The configuration of the new epoch.
        copies: The state copied so far from each member, including the local member.
    """
    read = {member: copy for member, copy in copies.items() if copy.has_ended and not copy.below}
    is_open = sorted(
        member.uuid
        for member in target.members
        if member.uuid in read and read[member.uuid].epoch == target.epoch and not read[member.uuid].is_closed
    )
    if is_open:
        return (is_open[0],)
    before = quorum_of({member.uuid for member in target.before})
    closed = sorted(
        member
        for member, copy in read.items()
        if member in before.members and copy.epoch == target.epoch - 1 and copy.is_closed
    )
    return tuple(closed) if before.is_met(closed) else ()


def is_superseded(own: Acceptor, member: str, target: Configuration, copies: Mapping[str, Copy]) -> bool:
    """Return whether nobody will ever copy this node's registers in order to open an epoch up to ``target`` (V4).

    That is so for a learner. A closed member needs all other members of ``target`` to have opened it. It must also be
    unable to open ``target`` with itself and a former member as the sources.
    """
    if own.epoch == 0:
        return True
    others = {one.uuid for one in target.members} - {member}
    have_opened = all(other in copies and copies[other].epoch >= target.epoch for other in others)
    has_left = any(target.member(one.uuid) is None for one in target.before)
    return own.is_closed and have_opened and not (has_left and own.epoch == target.epoch - 1)


def merged(entries: Sequence[Copied], *, is_compacting: bool = False) -> Copied:
    """Merge the source members' entries for one register, keeping the value with the highest ballot.

    The result is marked as released if any source has recorded the release of that value (K4). It is marked as vacant
    only during a compaction, and only if every source that has a value reports the lease as vacant.
    """
    best = entries[0]
    for entry in entries[1:]:
        if entry.ballot > best.ballot or (entry.ballot == best.ballot and entry.released):
            best = entry
    is_vacant = is_compacting and best.is_vacant and all(entry.is_vacant or entry.value is None for entry in entries)
    return Copied(best.key, best.ballot, best.value, best.released, is_vacant)


class Plan(NamedTuple):
    """The changes that a member applies to its registers and timers before it starts voting in a new epoch.

    Attributes:
        copies: The registers for which at least one source member differs from this member. Registers without a value
            are removed.
        is_compacting: Whether the member may drop vacant registers afterwards.
        ends_ms: The timer expiry times for the leases in ``copies``.
        unchanged: The timer expiry times for the leases that have the same value at all sources.
        is_from_open: Whether the source already votes in the new epoch, and so renews leases while this member cannot.
            If True, the times are relative to the moment at which this member starts voting. Otherwise a slow write
            would cause this member to report held leases as expired.
        is_disputed: Whether reading from an additional member of the old epoch could shorten a timer, for example
            because one source has restarted (R5).
    """

    copies: dict[str, Copied]
    is_compacting: bool = False
    ends_ms: Mapping[str, int] = {}
    unchanged: Mapping[str, int] = {}
    is_from_open: bool = False
    is_disputed: bool = False

    def at(self, now_ms: int) -> Plan:
        """Return the plan with its expiry times adjusted for a member that enters the new epoch at ``now_ms``."""
        if not self.is_from_open:
            return self
        ends_ms = {key: now_ms + left_ms for key, left_ms in self.ends_ms.items()}
        unchanged = {key: now_ms + left_ms for key, left_ms in self.unchanged.items()}
        return self._replace(ends_ms=ends_ms, unchanged=unchanged, is_from_open=False)


def plan(acceptor: Acceptor, target: Configuration, others: Sequence[Copy], now_ms: int, *, is_source: bool) -> Plan:
    """Return the register and timer changes that a member must apply before it votes in the new epoch.

    Args:
        acceptor: The member's own registers.
        target: The configuration of the new epoch.
        others: The state copied from the other members that ``sources`` selected.
        now_ms: The current monotonic time, in milliseconds.
        is_source: Whether ``sources`` also selected this member.
    """
    is_compacting = target.is_compaction and all(copy.is_closed or copy.is_compacting for copy in others)
    keys: dict[str, None] = {}
    for copy in others:
        copy.compare(acceptor)
        keys |= dict.fromkeys(copy.differing)
    timers = _Timers(acceptor, others, now_ms, len(target.before) // 2 + 1, is_source=is_source)
    copies = {}
    ends_ms = {}
    for key in keys:
        entries = [copy.get(key, acceptor) for copy in others]
        if is_source:
            entries.append(acceptor.entry(key))
        best = copies[key] = merged(entries, is_compacting=is_compacting)
        if best.value is not None and best.value.holder is not None and not (best.released or best.value.is_permanent):
            ends_ms[key] = timers.of_holder(best.value.nonce, entries)
    unchanged = timers.of_unchanged([key for key in acceptor.guarded if key not in copies])
    if not is_compacting:
        # These stay vacant, and lose the promises of the previous epoch (K5).
        unchanged |= {key: 0 for key in acceptor.expired if key not in copies}
    is_from_open = not all(copy.is_closed for copy in others)
    return Plan(copies, is_compacting, ends_ms, unchanged, is_from_open, timers.is_disputed)


class _Timers:
    """Merges the lease timers reported by the members whose registers are copied into a new epoch.

    The merged expiry time is found by taking the latest expiry within each majority, and then the earliest across all
    majorities. This matches the expiry time that a quorum read from the same members would report.
    """

    def __init__(self, own: Acceptor, others: Sequence[Copy], now_ms: int, majority: int, *, is_source: bool) -> None:
        self._own = own if is_source else None
        self._reported = [copy.reported.ends_ms for copy in others]
        self._now_ms = now_ms
        self._place = min(majority, len(others) + is_source) - 1
        self.is_disputed = False

    def of_holder(self, nonce: str, entries: Sequence[Copied]) -> int:
        """Merge the members' lease timers for the holder identified by ``nonce``, and return the expiry time.

        Timers for earlier holders are ignored, because those holders have already stopped.
        """
        ends_ms = [reported.get(entry.key, 0) for reported, entry in zip(self._reported, entries, strict=False)]
        if self._own is not None:
            register = self._own.registers.get(entries[-1].key)
            ends_ms.append(register.expires_ms if register is not None else 0)
        is_its = (entry.value is not None and entry.value.nonce == nonce for entry in entries)
        return self._merged([end_ms if counts else 0 for end_ms, counts in zip(ends_ms, is_its, strict=True)])

    def of_unchanged(self, keys: Sequence[str]) -> dict[str, int]:
        """Return the merged expiry times for leases that are held, with the same value, at every source member."""
        columns = [[reported.get(key, 0) for key in keys] for reported in self._reported]
        if self._own is not None:
            own_ms = (self._own.registers[key].expires_ms for key in keys)
            # As in a report, a permanent lock has no time.
            columns.append([0 if end_ms == NEVER else end_ms for end_ms in own_ms])
        return dict(zip(keys, map(self._merged, zip(*columns, strict=True)), strict=True))

    def _merged(self, ends_ms: Sequence[int]) -> int:
        ordered = sorted(ends_ms)
        end_ms = ordered[self._place]
        if end_ms - DISPUTE_MS > ordered[0] and end_ms - DISPUTE_MS > self._now_ms:
            self.is_disputed = True
        return end_ms
