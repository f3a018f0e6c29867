"""Tests that a member never runs in two processes when its volume is moved off a partitioned machine (R9).

Renewals do not write to disk, so without this rule the old process would keep acknowledging them. Member 1 and the old
process could then renew one holder while member 2 and the new process elected another.
"""

from typing import Any

import pytest

from leaderlease.node.storage.ownership import PROOF_MIN_S, PROOF_S, OwnershipProof, takeover_wait_s
from leaderlease.wire import session as wire
from support.core import BOB
from support.nodes import Client, Cluster, Node, holding

DURATION_MS = 3_000
STEP_MS = 250


class TwoLives:
    """A scenario in which member 3 runs in two processes.

    The old process can reach member 1. The new process has the disk and can reach member 2.
    """

    def __init__(self, cluster: Cluster, *, is_kept: bool, timeout_s: float) -> None:
        self._cluster, self._is_kept = cluster, is_kept
        self._proof = OwnershipProof(lambda: (cluster.now_ms * 1_000_000,), timeout_s=timeout_s)
        self._old = cluster[3]
        self._old.disk.is_locked = False  # the file lock stays with the old mount
        self._old.storage._schedule = lambda flush: None  # its writes hang
        self.new: Node | None = None
        cluster._deliver = self._deliver
        for one, other in ((1, 2), (2, 1), (3, 2), (2, 3)):
            cluster[one].driver.peer_changed(str(other), False)

    def begin(self) -> None:
        """Start the new process, as if on another machine."""
        new = self.new = Node(self._cluster, self._old.disk)
        new.ports.send = new.ports.reply = self._from_new  # type: ignore[method-assign]
        new.driver.peer_changed("2", True)
        self._cluster[2].driver.peer_changed("3", True)

    def _from_new(self, member: str, message: Any) -> None:
        if member == "2":
            self._cluster.soon.append(lambda: self._cluster[2].driver.on_message("3", message))

    def _deliver(self, source: str, target: str, message: Any) -> None:
        if source == "3" and self._is_kept and not self._proof.holds():
            return  # ``Connection`` checks the proof before each write
        if (source, target) == ("2", "3"):
            if self.new is not None:
                self.new.driver.on_message("2", message)
        elif {source, target} == {"1", "3"} or source == target:
            self._cluster[target].driver.on_message(source, message)


def _last_renewal_ms(alice: Client, sent_ms: dict[int, int]) -> int:
    renewed = [one.seq for one in alice.got(wire.KeptAlive) if not one.failed]
    return max(sent_ms.get(seq, 0) for seq in renewed)


@pytest.mark.parametrize("timeout_s", [PROOF_MIN_S, PROOF_S])
@pytest.mark.parametrize("is_kept", [True, False])
def test_r9_member_cannot_vote_twice_when_its_volume_moves_to_another_machine(is_kept: bool, timeout_s: float) -> None:
    """A process that cannot write to disk stops responding after a timeout.

    Its replacement waits more than twice that long before voting. With this rule disabled, two clients hold the lease
    at the same time.
    """
    cluster = Cluster()
    alice = holding(cluster, 1, DURATION_MS)
    lives = TwoLives(cluster, is_kept=is_kept, timeout_s=timeout_s)
    taken_ms = cluster.now_ms
    bob = cluster[2].client("bob")
    sent_ms: dict[int, int] = {}
    while not bob.got(wire.Granted):
        assert cluster.now_ms < taken_ms + 60_000, "Bob was never granted the lease"
        if lives.new is None and cluster.now_ms >= taken_ms + (takeover_wait_s(timeout_s) * 1_000 if is_kept else 0):
            lives.begin()
            cluster.run()
            bob.acquire(BOB, duration_ms=DURATION_MS)
        sent_ms[alice.keepalive()] = cluster.now_ms
        cluster.run(STEP_MS)
    believes_until_ms = _last_renewal_ms(alice, sent_ms) + DURATION_MS
    assert (believes_until_ms <= cluster.now_ms) == is_kept
    if is_kept:
        assert believes_until_ms > taken_ms + timeout_s * 1_000, "the old process must reply until its proof expires"
