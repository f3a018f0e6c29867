"""Pure functions that select the source members, registers and timers to copy into a new epoch (K3, K4).

A member is "open" in an epoch while it votes in that epoch, and "sealed" once it has permanently stopped voting there.

Rule 1: a majority of the members of epoch e reports every value chosen in e, provided that each was open in e and is
        now sealed. A member that was never open in e may lack values. An unsealed member may still help to choose new
        values.
Rule 2: a member that is open in e + 1 has already copied the chosen values, so one such member is a sufficient source.
Rule 3: the copied registers replace the member's own. Otherwise values from older epochs could outrank chosen values.
Rule 4: every majority includes a member that runs a timer for the current holder. A lease that is vacant at every
        member of a sealed majority therefore has no holder, and a compaction may drop it (K9).
Rule 5: copied registers are compared with the member's own in advance. The length of the voting pause then depends only
        on the leases that are held or that differ, not on the total number of registers.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.messages import Copied, CopyPage, CopyRequest, Timers
from leaderlease.paxos.quorum import quorum_of
from leaderlease.paxos.register import LEASE, NEVER, Record
from leaderlease.paxos.timers import UNREAD, Reported, end_at, report

COPY_PAGE_MAX: Final = 1_024
"""Maximum number of registers in one ``CopyPage`` message."""
COPY_BYTES_MAX: Final = 256 << 10
"""A ``CopyPage`` message is full once its keys and value bodies exceed this many bytes."""
DISPUTE_MS: Final = 200
"""Two source members disagree about a lease timer if their expiry times differ by more than this many milliseconds."""


def copy_page(acceptor: Acceptor, msg: CopyRequest, now_ms: int) -> CopyPage:
    """Return a page of a member's registers that have changed since ``msg.after``."""
    changes = acceptor.changes
    after = max(msg.after, acceptor.changes.first)
    entries: list[Copied] = []
    size = 0
    for key, number in changes.after(after):
        if len(entries) >= COPY_PAGE_MAX or size > COPY_BYTES_MAX:
            break
        entries.append(_copied(acceptor, key))
        value = entries[-1].value
        after = number
        size += len(key) + (len(value.body) if value is not None else 0)
    else:
        after = changes.last
    is_end = after == changes.last
    is_from_start = msg.after < changes.first
    is_compacting = acceptor.spared is not None
    timers = Timers((), (), UNREAD, is_first=False)
    if msg.epoch and msg.epoch == acceptor.epoch + acceptor.is_sealed:
        timers = report(acceptor, entries, msg.below, now_ms, is_end=is_end)
    return CopyPage(
        request=msg.request,
        epoch=acceptor.epoch,
        is_sealed=acceptor.is_sealed,
        entries=tuple(entries),
        after=after,
        is_end=is_end,
        is_from_start=is_from_start,
        registers=len(changes),
        is_compacting=is_compacting,
        timers=timers,
    )


def _copied(acceptor: Acceptor, key: str) -> Copied:
    register = acceptor.registers.get(key)
    if register is None or register.value is None:
        return Copied(key, ZERO, None)
    return Copied(
        key=key,
        ballot=register.accepted,
        value=register.value,
        released=register.is_released,
        is_vacant=acceptor.is_vacant(key),
    )


def to_write(acceptor: Acceptor, copies: Mapping[str, Copied]) -> Iterator[Record]:
    """Yield a record for each copied value that differs from the acceptor's own register.

    The member must persist these records before it starts voting in the new epoch.
    """
    for key, copied in copies.items():
        if copied.value is None:
            continue
        register = acceptor.registers.get(key)
        if register is None or register.accepted != copied.ballot or register.value != copied.value:
            yield Record(key=key, promised=copied.ballot, accepted=copied.ballot, value=copied.value)


class Copy:
    """The registers copied so far from another member.

    Attributes:
        differing: The keys whose copied entry differs from the local register. Complete once ``compare`` returns True.
        reported: The source member's lease timers, or None if its version does not report timers. If the source is
            still voting, the times are relative to 0 instead of the local clock.
    """

    def __init__(self) -> None:
        self.epoch = 0
        self.is_sealed = False
        self.is_compacting = False
        self.has_ended = False
        self.after = 0
        self.registers = 0
        self.entries: dict[str, Copied] = {}
        self.differing: dict[str, None] = {}
        self.reported: Reported | None = None
        self._began = self._compared = self._unread = 0

    @property
    def is_first_pass(self) -> bool:
        """Return whether the initial copy of the source member's registers is still in progress."""
        return self._unread > 0

    @property
    def below(self) -> int:
        """The paging cursor for the source member's lease timers, or 0 if no timers remain to be read."""
        return 0 if self.reported is None else self.reported.below

    def request(self, number: int, epoch: int) -> CopyRequest:
        """Return the request for the next page of registers.

        ``epoch`` is the epoch that this node is about to enter, or 0 when copying ahead of a membership change.
        """
        return CopyRequest(number, self.after, epoch, UNREAD if self.reported is None else self.below)

    def lacks_timers(self, epoch: int) -> bool:
        """Return whether more lease timers must be fetched from the source member before entering ``epoch``."""
        return self.below > 0 and self.epoch + self.is_sealed == epoch

    def take(self, page: CopyPage, own: Acceptor, now_ms: int) -> None:
        """Add a page of registers received from the source member. Pages arrive in order."""
        self._take_timers(page, now_ms)
        if page.is_from_start:
            self.entries.clear()
            self.differing.clear()
            self._began = own.changes.last
            self._compared = 0
            self._unread = page.registers
        self._unread -= len(page.entries)
        for entry in page.entries:
            self._put(entry, own)
        self.epoch = page.epoch
        self.is_sealed = page.is_sealed
        self.has_ended = page.is_end
        self.after = page.after
        self.registers = page.registers
        self.is_compacting = page.is_compacting

    def compare(self, own: Acceptor, limit: int | None = None) -> bool:
        """Compare up to ``limit`` changed local registers with the copied entries, and return True when done."""
        count = 0
        for key, number in islice(own.changes.after(self._compared), limit):
            # ``take`` has compared its entries with all that had changed before the copy began.
            if number > self._began or key not in self.entries:
                self._put(self.get(key), own)
            self._compared = number
            count += 1
        return count != limit

    def get(self, key: str) -> Copied:
        """Return the copied entry for ``key``. The entry's value is None if the source member lacks the register."""
        return self.entries.get(key) or Copied(key, ZERO, None)

    def highest_differing_term(self) -> int:
        """Return the highest term of the copied leases that differ from the local registers, or 0 if there is none."""
        values = (self.get(key).value for key in self.differing if key.startswith(LEASE))
        return max((value.term for value in values if value is not None), default=0)

    def _take_timers(self, page: CopyPage, now_ms: int) -> None:
        if page.timers is None:
            self.reported = None
            return
        is_outdated = page.is_from_start or (page.epoch, page.is_sealed) != (self.epoch, self.is_sealed)
        # After a page without timers, those of its entries are missing.
        if self.reported is None or is_outdated or page.timers.below == UNREAD:
            self.reported = Reported()
        self.reported.take(page.timers, page.entries, now_ms if page.is_sealed else 0)

    def _put(self, entry: Copied, own: Acceptor) -> None:
        key = entry.key
        mine = _copied(own, key)
        if mine == entry:
            # It shares ballot and value with the register, which saves most of the memory of a copy.
            entry = mine
            self.differing.pop(key, None)
        else:
            self.differing[key] = None
        if entry.value is None:
            self.entries.pop(key, None)
        else:
            self.entries[key] = entry


def own_state(acceptor: Acceptor) -> Copy:
    """Return an empty ``Copy`` that records the local member's epoch and whether the member has stopped voting."""
    copy = Copy()
    copy.epoch = acceptor.epoch
    copy.is_sealed = acceptor.is_sealed
    copy.has_ended = True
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
        if member.uuid in read and read[member.uuid].epoch == target.epoch and not read[member.uuid].is_sealed
    )
    if is_open:
        return (is_open[0],)
    before = quorum_of({member.uuid for member in target.before})
    sealed = sorted(
        member
        for member, copy in read.items()
        if member in before.members and copy.epoch == target.epoch - 1 and copy.is_sealed
    )
    return tuple(sealed) if before.is_met(sealed) else ()


def merged(entries: Sequence[Copied], *, is_compacting: bool = False) -> Copied:
    """Merge the source members' entries for one register, keeping the value with the highest ballot.

    The result is marked as released if any source has recorded the release of that value (K4). It is marked as vacant
    only during a compaction, and only if every source that has a value reports the lease as vacant (rule 4).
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

    def at(self, now_ms: int) -> "Plan":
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
    is_compacting = target.is_compaction and all(copy.is_sealed or copy.is_compacting for copy in others)
    keys: dict[str, None] = {}
    for copy in others:
        copy.compare(acceptor)
        keys |= copy.differing
    timers = _Timers(acceptor, others, now_ms, len(target.before) // 2 + 1, is_source=is_source)
    copies = {}
    ends_ms = {}
    for key in keys:
        entries = [copy.get(key) for copy in others]
        if is_source:
            entries.append(_copied(acceptor, key))
        best = copies[key] = merged(entries, is_compacting=is_compacting)
        if best.value is not None and best.value.holder is not None and not (best.released or best.value.is_permanent):
            ends_ms[key] = timers.of_holder(best.value.nonce, entries)
    unchanged = timers.of_unchanged([key for key in acceptor.guarded if key not in copies])
    if not is_compacting:
        # These stay vacant, and lose the promises of the previous epoch (K5).
        unchanged |= {key: 0 for key in acceptor.expired if key not in copies}
    is_from_open = not all(copy.is_sealed for copy in others)
    return Plan(copies, is_compacting, ends_ms, unchanged, is_from_open, timers.is_disputed)


class _Timers:
    """Merges the lease timers reported by the members whose registers are copied into a new epoch.

    The merged expiry time is found by taking the latest expiry within each majority, and then the earliest across all
    majorities. This matches the expiry time that a quorum read from the same members would report.
    """

    def __init__(self, own: Acceptor, others: Sequence[Copy], now_ms: int, majority: int, *, is_source: bool) -> None:
        self._own = own if is_source else None
        self._reported = [copy.reported for copy in others]
        self._now_ms = now_ms
        self._place = min(majority, len(others) + is_source) - 1
        self.is_disputed = False

    def of_holder(self, nonce: str, entries: Sequence[Copied]) -> int:
        """Merge the members' lease timers for the holder identified by ``nonce``, and return the expiry time.

        Timers for earlier holders are ignored, because those holders have already stopped.
        """
        ends_ms = [end_at(reported, entry) for reported, entry in zip(self._reported, entries, strict=False)]
        if self._own is not None:
            register = self._own.registers.get(entries[-1].key)
            ends_ms.append(register.expires_ms if register is not None else 0)
        is_its = (entry.value is not None and entry.value.nonce == nonce for entry in entries)
        return self._merged([end_ms if counts else 0 for end_ms, counts in zip(ends_ms, is_its, strict=True)])

    def of_unchanged(self, keys: Sequence[str]) -> dict[str, int]:
        """Return the merged expiry times for leases that are held, with the same value, at every source member."""
        columns = [
            [NEVER] * len(keys) if reported is None else [reported.ends_ms.get(key, 0) for key in keys]
            for reported in self._reported
        ]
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
