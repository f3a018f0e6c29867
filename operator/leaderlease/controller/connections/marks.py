"""Decides which declarations of a quorum belong to this Kubernetes cluster. Performs no I/O.

- The operator *marks* each declaration, and the token keys, with the UID of its cluster. It neither replaces nor
  withdraws what has another mark, unless the LeaderQuorum's annotation names that mark.
- The mark is a field of its own. As part of ``source``, it would hide the declaration from the operator of 0.14.0
  after a rollback.
- A declaration is *unmarked* if an operator or a node of 0.14.0 has written it, and may then belong to any cluster. The
  operator adopts it if it has a LeaderLease of that name, or if it runs the nodes itself.
- A node of 0.14.0 neither stores nor reports a mark. So declarations are compared without their marks, or the
  operator would write them for ever through such a node.
"""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.controller.kube.resource import GROUP, SOURCE, Json
from leaderlease.wire.session import Spec

ANNOTATION_TAKE_OVER: Final = f"{GROUP}/take-over"
"""The LeaderQuorum annotation with the marks that the operator treats as its own, separated by commas."""
UNMARKED: Final = "unmarked"
"""Stands for the empty mark in that annotation."""
MARKS_LEVEL: Final = 13
"""The first protocol level with marks."""


class Claim(msgspec.Struct, frozen=True):
    """What an operator may change at one quorum.

    Attributes:
        cluster: The operator's own mark, or an empty string if it cannot read that.
        inherited: The other marks that it may replace. The empty one stands for all that is unmarked.
    """

    cluster: str = ""
    inherited: frozenset[str] = frozenset()

    def covers(self, mark: str) -> bool:
        """Return whether everything with this mark belongs to the operator."""
        return mark in self.inherited or (bool(mark) and mark == self.cluster)


def claim_of(cluster: str, quorum: Json | None, *, runs_nodes: bool) -> Claim:
    """Return the claim of the operator in ``cluster`` at a quorum, which need not have a LeaderQuorum."""
    annotations = (quorum or {}).get("metadata", {}).get("annotations") or {}
    named = filter(None, map(str.strip, annotations.get(ANNOTATION_TAKE_OVER, "").split(",")))
    inherited = {"" if mark == UNMARKED else mark for mark in named}
    return Claim(cluster, frozenset(inherited | {""} if runs_nodes else inherited))


def take_over_command(quorum: str, mark: str) -> str:
    """Return the command that gives this cluster everything with ``mark`` at a quorum."""
    return f"kubectl annotate --overwrite leaderquorum {quorum} {ANNOTATION_TAKE_OVER}={mark or UNMARKED}"


def taken_message(quorum: str, what: str, mark: str) -> str:
    """Return the sentence that says why the operator leaves ``what`` alone, and how to change that."""
    return (
        f"the operator leaves {what} to the Kubernetes cluster {mark}; "
        f"if this cluster has replaced that one, run: {take_over_command(quorum, mark)}"
    )


class Marks:
    """The marks of the operators' declarations at one quorum.

    Args:
        claim: Returns the operator's current claim.
        level: Returns the protocol level of the connected node.
    """

    def __init__(self, claim: Callable[[], Claim], level: Callable[[], int]) -> None:
        self.claim = claim
        self._level = level
        self.by_lease: dict[str, str] = {}
        """The mark of each declaration that an operator has written."""
        self._adopted: set[str] = set()
        """The declarations for which this replica has seen a LeaderLease. An old node cannot store that."""

    @property
    def own(self) -> str:
        """The mark that a write would get now. Empty if it is unknown, or if the connected node would drop it."""
        return self.claim().cluster if self._level() >= MARKS_LEVEL else ""

    def marked(self, spec: Spec) -> Spec:
        """Return a declaration as the operator writes it."""
        return replace(spec, source_cluster=self.own) if spec.source == SOURCE else spec

    def note(self, name: str, stored: Spec | None) -> Spec | None:
        """Remember the mark of a stored declaration, and return the declaration without it."""
        if stored is not None and stored.source == SOURCE:
            self.by_lease[name] = stored.source_cluster
        else:
            self.by_lease.pop(name, None)
            self._adopted.discard(name)
        return replace(stored, source_cluster="") if stored is not None else None

    def note_all(self, stored: Mapping[str, Spec]) -> dict[str, Spec]:
        """Like :meth:`note`, for all declarations of the quorum."""
        for name in self.by_lease.keys() - stored.keys():
            self.note(name, None)
        return {name: self.note(name, spec) or spec for name, spec in stored.items()}

    def adopt(self, name: str) -> None:
        """Note that this cluster has a LeaderLease for a declaration. That never outweighs another cluster's mark."""
        if name in self.by_lease and not self.other_cluster(name):
            self._adopted.add(name)

    def other_cluster(self, name: str) -> str:
        """Return the other cluster to which a declaration belongs, or an empty string."""
        mark = self.by_lease.get(name, "")
        return "" if self.claim().covers(mark) else mark

    def is_ours(self, name: str) -> bool:
        """Return whether the operator may withdraw a declaration."""
        mark = self.by_lease.get(name)
        return mark is not None and (self.claim().covers(mark) or (not mark and name in self._adopted))

    def needs_mark(self, name: str) -> bool:
        """Return whether the declaration of a LeaderLease must be written again, even if it is up to date."""
        return name in self.by_lease and self.own not in ("", self.by_lease[name]) and not self.other_cluster(name)
