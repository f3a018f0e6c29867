"""Turns the answers of the nodes into one list of members, which ``status`` and the web page both show.

- Only the latest epoch says who is a member. A node that has missed a removal still lists the removed member.
- A member has one row. If nothing tells which silent endpoint is which member, the row names all that it may be.
- The words for a state are for people. Programs read those of ``wire/standing.py``, where a healthy node is ``voting``.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.base.net.reasons import NO_MAJORITY
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.standing import VOTING, name_at

UNREACHABLE: Final = "unreachable"
SEEN_BY_PEERS: Final = "seen by peers"
"""A node that was not asked or has not answered, but that other members reach."""
UNASKED: Final = NodeFacts("")
"""The answer of a member without an endpoint."""


class MemberRow(msgspec.Struct, frozen=True):
    """A member, or an endpoint that is not known to be one. Unknown texts are empty.

    Attributes:
        reason: What is wrong with the node, and what to do.
        seen_by, missed_by: For a member that has not answered, the nodes that reach it, and those that do not.
        among: For a row without a name, the members that have not answered and have no other row.
    """

    answer: NodeFacts
    name: str = ""
    member: str = ""
    reason: str = ""
    seen_by: tuple[str, ...] = ()
    missed_by: tuple[str, ...] = ()
    among: tuple[MemberRow, ...] = ()

    @property
    def label(self) -> str:
        """The node's name, or else the names that it may have."""
        return self.name or " or ".join(one.name for one in self.among)

    @property
    def state(self) -> str:
        """The word for the node's state. One that votes but has given no status has refused, or was too slow."""
        status, standing = self.answer.status, self.answer.standing
        if status is not None:
            return "disk stalled" if status.is_disk_stalled else "reachable"
        if self.seen_by or (standing is None and self.among and all(one.seen_by for one in self.among)):
            return SEEN_BY_PEERS
        if standing is None:
            return UNREACHABLE
        return "not serving" if standing.state == VOTING else standing.state


def describe_members(answers: Sequence[NodeFacts], earlier: Mapping[str, NodeStatus] | None = None) -> list[MemberRow]:
    """Return a row for each endpoint, in order, and then for each member that only other nodes report.

    Args:
        earlier: The last status from each endpoint, however old. It says which member was there.
    """
    rows = [_own_row(answer, (earlier or {}).get(answer.endpoint)) for answer in answers]
    # A waiting node may have the name of a member but a new disk. That member is then still missing.
    answered = {row.member for row in rows if row.answer.status or row.answer.standing}
    missing = [row for row in _reported_rows(answers) if row.member not in answered]
    hosts = [name_at(answer.endpoint, (one.standing for one in answers)) for answer in answers]
    announced = {one.member: one.address for answer in answers for one in answer.announced if one.address}
    rows, missing = _share_names(*_pair(rows, missing, hosts, announced))
    has_majority = any(answer.status and answer.status.is_quorum_available for answer in answers)
    names = {row.name or host for row, host in zip(rows, hosts, strict=True)}
    reasons = (
        _reason(row, has_majority=has_majority) + ("" if row.name == host else _elsewhere(row, announced))
        for row, host in zip(rows, hosts, strict=True)
    )
    return [
        *(replace(row, reason=reason) for row, reason in zip(rows, reasons, strict=True)),
        *(replace(row, reason=_reason_without_endpoint(row, has_namesake=row.name in names)) for row in missing),
    ]


def _pair(
    rows: list[MemberRow], missing: list[MemberRow], hosts: list[str], announced: Mapping[str, str]
) -> tuple[list[MemberRow], list[MemberRow]]:
    """Join each silent endpoint with the missing member that it is. Return the rows, and the members that remain."""
    rows, missing = list(rows), list(missing)

    def has_answered_there(index: int, member: MemberRow) -> bool:
        return member.member == rows[index].member

    def announces_it(index: int, member: MemberRow) -> bool:
        return not rows[index].name and _place(rows[index].answer.endpoint) == _place(announced.get(member.member, ""))

    def is_on_its_host(index: int, member: MemberRow) -> bool:
        return not rows[index].name and member.name == hosts[index]

    def is_all_that_remains(index: int, member: MemberRow) -> bool:
        return not rows[index].name and missing == [member] and sum(not row.name for row in rows) == 1

    # Every endpoint gets a stronger clue before any gets a weaker one.
    for clue in (has_answered_there, announces_it, is_on_its_host, is_all_that_remains):
        for index in range(len(rows)):
            if member := next((one for one in missing if clue(index, one)), None):
                rows[index] = replace(member, answer=rows[index].answer)
                missing.remove(member)
    return rows, missing


def _share_names(rows: list[MemberRow], missing: list[MemberRow]) -> tuple[list[MemberRow], list[MemberRow]]:
    """Let the endpoints without a name stand for the missing members, so that no member has two rows."""
    unnamed = sum(not row.name for row in rows)
    # Unless the endpoints are as many as the members, a silent one says nothing about a member that others reach.
    among = tuple(one for one in missing if unnamed and (unnamed == len(missing) or not one.seen_by))
    surplus = [MemberRow(UNASKED, among=among)] * (len(among) - unnamed)
    return (
        [row if row.name else replace(row, among=among) for row in rows],
        [*(one for one in missing if one not in among), *surplus],
    )


def _place(address: str) -> str:
    """Return what the spellings of one address on this machine have in common."""
    return address.replace("localhost:", "127.0.0.1:", 1)


def _own_row(answer: NodeFacts, earlier: NodeStatus | None) -> MemberRow:
    told = answer.status or answer.standing or earlier
    return MemberRow(answer, told.name, told.member) if told is not None else MemberRow(answer)


def _reported_rows(answers: Sequence[NodeFacts]) -> list[MemberRow]:
    """Return the peers of the nodes that are in the latest epoch of their cluster."""
    statuses = [answer.status for answer in answers if answer.status is not None]
    epochs = {status.cluster: status.epoch for status in sorted(statuses, key=lambda one: one.epoch)}
    rows: dict[str, MemberRow] = {}
    for status in (one for one in statuses if one.epoch == epochs[one.cluster]):
        for name, member, is_reachable, _ in status.peers:
            row = rows.get(member) or MemberRow(UNASKED, name, member)
            if is_reachable:
                rows[member] = replace(row, seen_by=(*row.seen_by, status.name))
            else:
                rows[member] = replace(row, missed_by=(*row.missed_by, status.name))
    return list(rows.values())


def _reason(row: MemberRow, *, has_majority: bool) -> str:
    answer = row.answer
    if (seen := _seen(row)) and not answer.is_too_old:
        return f"{answer.reason}; other members reach {seen}, so check its address and the way to it"
    is_cut_off = has_majority and answer.status is not None and not answer.status.is_quorum_available
    return answer.reason or (f"{NO_MAJORITY}; check its network and its log" if is_cut_off else "")


def _elsewhere(row: MemberRow, announced: Mapping[str, str]) -> str:
    """Return the addresses of the members that a silent endpoint is taken for, if they differ. It may be misspelt."""
    if row.answer.status or row.answer.standing or row.answer.is_too_old:
        return ""
    addresses = ((one.name, announced.get(one.member, "")) for one in row.among or (row,))
    own = _place(row.answer.endpoint)
    return "".join(f"; {name} announces {address}" for name, address in addresses if _place(address) not in ("", own))


def _seen(row: MemberRow) -> str:
    """Return which of the members that a row may stand for other members reach."""
    return " and ".join(one.name for one in row.among or (row,) if one.seen_by)


def _reason_without_endpoint(row: MemberRow, *, has_namesake: bool) -> str:
    who = "the member that had this name with another disk" if has_namesake else "it"
    return "" if row.seen_by else f"no node that has answered reaches {who}"
