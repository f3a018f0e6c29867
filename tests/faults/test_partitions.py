"""Tests for network partitions, simulated with network namespaces and iptables."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from leaderlease.base.parsing.times import parse_duration
from support.checkers.history import Event, Kind
from support.checkers.progress import check_progress
from support.network import Network
from support.processes import EXPIRES, Holder, Quorum, boot_ms
from support.waiting import until

PINGS = "leaderlease_peer_round_trip_seconds_count"
SHORT_MS = float(parse_duration(EXPIRES[1]) or 0)
NOISE_MS = 5000.0
"""The slack added to a lease duration to allow for a busy machine."""


def start_two(quorum: Quorum, lease: str) -> tuple[Holder, Event, Holder]:
    """Start Alice as the holder on machine 0 and Bob as a waiting candidate on machine 1."""
    alice = quorum.hold(lease, *EXPIRES, at=0)
    first = alice.wait(Kind.BELIEVE)
    bob = quorum.hold(lease, at=1)
    until("bob waits", lambda: quorum.nodes[1].get(f"/v1/leases/{lease}")[1]["candidates"])
    return alice, first, bob


def check_takeover(first: Event, alice: Holder, bob: Holder, cut_ms: float) -> Event:
    """Assert that the holder, Alice, stops leading before the standby, Bob, starts."""
    second = bob.wait(Kind.BELIEVE)
    stopped = alice.wait(Kind.UNBELIEVE, cut_ms)
    assert stopped.at_ms < second.at_ms
    assert second.term > first.term
    return second


def pings_answered(quorum: Quorum) -> float:
    """Return the number of pings from node 1 to which node 0 has responded."""
    status, text = quorum.nodes[1].get("/metrics")
    assert status == 200
    samples = (sample for family in text_string_to_metric_families(text.decode()) for sample in family.samples)
    counts = {one.labels["peer"]: one.value for one in samples if one.name == PINGS}
    return counts[quorum.nodes[0].name]


def check_rejoined(network: Network, quorum: Quorum, second: Event, bob: Holder) -> None:
    """Heal the partition and kill node 2, then assert that the holder ``bob`` keeps the lease using node 0's vote."""
    network.heal()
    # After a short cut the nodes still count each other as connected, while TCP waits to retransmit.
    before = pings_answered(quorum)
    until("node 0 answers Bob's node again", lambda: pings_answered(quorum) > before)
    quorum.wait_ready()
    quorum.nodes[2].kill()
    bob.check_kept()
    assert quorum.verify(second.lease, second.term)


def test_holder_in_minority_partition_steps_down_and_majority_elects_successor(
    network: Network, split_quorum: Quorum
) -> None:
    """The holder stops before its successor starts. The isolated node votes again after the partition heals."""
    alice, first, bob = start_two(split_quorum, "split/two")
    cut_ms = boot_ms()
    network.cut([0], [1, 2])
    second = check_takeover(first, alice, bob, cut_ms)
    assert split_quorum.nodes[0].get("/v1/leases/split/two")[0] == 503
    check_rejoined(network, split_quorum, second, bob)


@pytest.mark.slow
def test_lease_fails_over_when_incoming_traffic_to_holder_is_dropped(network: Network, split_quorum: Quorum) -> None:
    alice, first, bob = start_two(split_quorum, "split/deaf")
    cut_ms = boot_ms()
    network.cut_one_way([1, 2], [0])
    second = check_takeover(first, alice, bob, cut_ms)
    check_rejoined(network, split_quorum, second, bob)


@pytest.mark.slow
def test_lease_fails_over_when_outgoing_traffic_from_holder_is_dropped(network: Network, split_quorum: Quorum) -> None:
    alice, first, bob = start_two(split_quorum, "split/mute")
    cut_ms = boot_ms()
    network.cut_one_way([0], [1, 2])
    second = check_takeover(first, alice, bob, cut_ms)
    check_rejoined(network, split_quorum, second, bob)


@pytest.mark.slow
def test_holder_keeps_lease_by_switching_to_only_reachable_node(network: Network, split_quorum: Quorum) -> None:
    """The holder's local node hangs, and a second node is partitioned from the holder."""
    holder = split_quorum.hold("split/moves", at=0)
    term = holder.wait(Kind.BELIEVE).term
    assert split_quorum.serving(holder) is split_quorum.nodes[0]
    split_quorum.nodes[0].pause()
    network.cut([2], [0])
    holder.check_kept()
    assert split_quorum.serving(holder) is split_quorum.nodes[1]
    assert split_quorum.verify("split/moves", term)


@pytest.mark.slow
def test_lease_has_no_holder_until_three_way_partition_heals(network: Network, split_quorum: Quorum) -> None:
    alice, first, bob = start_two(split_quorum, "split/three")
    cut_ms = boot_ms()
    network.cut([0], [1, 2])
    network.cut([1], [2])
    alice.wait(Kind.UNBELIEVE, cut_ms)
    until("two durations have passed", lambda: boot_ms() > cut_ms + 2 * SHORT_MS)
    assert Kind.BELIEVE not in bob.kinds()
    assert Kind.BELIEVE not in alice.kinds(cut_ms)
    healing_ms = boot_ms()
    network.heal()  # one machine after the other, so a majority can grant the lease before this returns
    healed_ms = boot_ms()
    until(
        "somebody holds",
        lambda: any(e.kind is Kind.BELIEVE and e.at_ms > healing_ms for e in split_quorum.history()),
    )
    check_progress(split_quorum.history(), healed_ms, {first.lease: SHORT_MS}, NOISE_MS)
