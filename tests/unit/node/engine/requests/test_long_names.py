"""Messages with many leases fit in a frame, even with the longest keys and identities."""

import uuid
from typing import Any

from leaderlease.node.engine.grants.renewals import RENEW_ITEMS_MAX
from leaderlease.node.engine.members.source import CopySource
from leaderlease.node.engine.requests.queries import PAGE_MAX
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value, digest
from leaderlease.paxos.messages import CopyRequest, Renew, RenewItem
from leaderlease.paxos.register import LEASE, Record
from leaderlease.paxos.timers import TIMERS_PAGE_MAX, Reported
from leaderlease.wire import session as wire
from leaderlease.wire.codec import FRAME_BYTES_MAX, NODE, PEER
from support.nodes import Cluster

SET = f"{'n' * 63}/{'s' * 63}"
BALLOT = Ballot(1, str(uuid.UUID(int=1)), 1_000)
VALUE = Value(1 << 40, Holder("h" * 253, "u" * 64, "a" * 32), 100_000, acquired_at_ms=1 << 41)


def names(count: int) -> list[str]:
    return [f"{SET}/{number:0128}" for number in range(count)]


def holding_all(count: int) -> Cluster:
    cluster = Cluster(1)
    cluster[1].client().tell(wire.DeclareRequest(1, SET, wire.Spec(100_000, keys=True)))
    cluster.run()
    cluster[1].disk.records |= {LEASE + name: Record(LEASE + name, BALLOT, BALLOT, VALUE) for name in names(count)}
    cluster.restart(1)
    return cluster


def test_full_renewal_fits_in_a_frame() -> None:
    items = tuple(RenewItem(LEASE + name, 1 << 62, digest(VALUE)) for name in names(RENEW_ITEMS_MAX))
    assert len(PEER.encode_many([Renew(1, 1, BALLOT.member, 1, items)])) <= FRAME_BYTES_MAX


def test_pages_of_a_copy_fit_in_frames_and_report_every_timer() -> None:
    count = TIMERS_PAGE_MAX + 1_000
    cluster = holding_all(count)
    cluster.holds = lambda source, target, message: True

    def page(after: int, epoch: int = 0, below: int = 0) -> Any:
        CopySource(cluster[1].driver).on_request("2", CopyRequest(1, after, epoch, below, wants_sums=False))
        answer = cluster.held.pop()[2]
        assert len(PEER.encode_many([answer])) <= FRAME_BYTES_MAX
        return answer

    # The reader has two pages when the epoch closes, so the third brings the first timers.
    last = page(page(0).after)
    reported = Reported()
    for _ in range(4):
        last = page(last.after, cluster[1].driver.epoch, reported.below)
        reported.take(last.timers, last.entries, 0)
    assert (reported.below, len(reported.ends_ms)) == (0, count)


def test_pages_of_a_list_fit_in_frames() -> None:
    cluster = holding_all(PAGE_MAX)
    client = cluster[1].client()
    for name in names(PAGE_MAX):
        client.acquire(Holder("w" * 253, "", "b" * 32), name=name, is_unready=True)
    found: list[str] = []
    after = ""
    while after or not found:
        client.tell(wire.ListRequest(0, prefix=f"{SET}/", after=after, limit=PAGE_MAX))
        cluster.run(10)
        page = client.inbox.pop()
        assert len(NODE.encode_many([page])) <= FRAME_BYTES_MAX
        found += [info.name for info in page.items]
        after = page.after
    assert found == names(PAGE_MAX)
