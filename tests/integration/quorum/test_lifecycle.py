"""Tests of the recovery procedures in ``docs/disks.md`` and ``docs/hosts.md`` on real nodes.

Holders must never overlap, and terms must increase (F1 to F9).
"""

import json
import re
import shutil
from collections.abc import Sequence
from typing import Any

import pytest

from leaderlease import blocking
from leaderlease.errors import LeaseRefused
from support.checkers.history import Kind
from support.commands import Ran
from support.manual import block
from support.messages import DISKS_LOST
from support.processes import Holder, Node, Quorum, boot_ms, succeed, type_in
from support.refusals import names, refused
from support.waiting import until

LEASE = "shop/billing"
ERA = 1 << 40
DURATION = "3s"
PAGE_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")


@pytest.fixture
def site(own_quorum: Quorum) -> Quorum:
    """Five machines, whose nodes admit only declared leases."""
    own_quorum.options = ("--no-auto-declare",)
    own_quorum.add()
    own_quorum.add()
    return own_quorum


def boot(site: Quorum, nodes: Sequence[Node], peers: Sequence[Node], *flags: str) -> None:
    """Start nodes without waiting for them."""
    for node in nodes:
        node.peers = peers
        site.launch(node, *flags)


def serve(site: Quorum, nodes: Sequence[Node], *flags: str) -> None:
    """Start these nodes as each other's peers, and wait until all are healthy."""
    boot(site, nodes, nodes, *flags)
    wait_for(f"{len(nodes)} of {len(nodes)} nodes work" if len(nodes) > 1 else "1 node;", nodes)


def power_off(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.kill()


def lose_disks(nodes: Sequence[Node]) -> None:
    power_off(nodes)
    for node in nodes:
        node.lose_disk()


def take_snapshots(nodes: Sequence[Node]) -> None:
    power_off(nodes)
    for node in nodes:
        shutil.copytree(node.data, node.data.with_suffix(".snapshot"))


def restore_snapshots(nodes: Sequence[Node]) -> None:
    lose_disks(nodes)
    for node in nodes:
        shutil.copytree(node.data.with_suffix(".snapshot"), node.data)


def wait_for(text: str, nodes: Sequence[Node], line: str = "leaderlease status") -> Ran:
    """Repeat a command until its output contains ``text``."""

    def printed() -> Ran | None:
        ran = type_in(line, nodes)
        print(ran.out, ran.err)  # shown if the test fails
        return ran if text in ran.out else None

    return until(f"`{line}` prints {text!r}", printed)


def read_status(nodes: Sequence[Node]) -> Any:
    """Return the parsed output of ``leaderlease status``. The node list is empty if no node responds."""
    return json.loads(type_in("leaderlease status -o json", nodes).out or '{"nodes": []}')


def wait_for_state(state: str, nodes: Sequence[Node]) -> None:
    """Wait until ``leaderlease status`` shows all the given nodes in ``state``."""

    def states() -> list[str]:
        return [node["state"] for node in read_status(nodes)["nodes"] if node["endpoint"]]

    until(f"the nodes are {state}", lambda: states() == [state] * len(nodes))


def found(site: Quorum, nodes: Sequence[Node], *flags: str, duration: str = DURATION) -> Holder:
    """Bootstrap a quorum and return a holder process that reacquires the lease after every loss."""
    serve(site, nodes, "--bootstrap", *flags)
    succeed(f"leaderlease declare {LEASE} --duration {duration} --identity holder-0 --identity holder-1", nodes)
    holder = site.hold(LEASE, "--duration", duration)
    assert holder.wait(Kind.BELIEVE).term == 1
    return holder


def recover(site: Quorum, nodes: Sequence[Node]) -> list[str]:
    """Run the documented ``quorum recover`` command, and return the node options for the recovered cluster."""
    line = block("hosts.md", "console", "quorum recover").splitlines()[0].removeprefix("$ ").partition("#")[0]
    settings = json.loads(succeed(f"{PAGE_UUID.sub(site.cluster, line)} -o json", nodes).out)["settings"]
    return [*settings, "--longest-grant", DURATION]


def wait_for_era(site: Quorum, era: int) -> None:
    """Wait until a holder has been granted a term in the given era."""
    believed = (Kind.BELIEVE, era)
    until(f"a leader in era {era}", lambda: any((one.kind, one.term // ERA) == believed for one in site.history()))


@pytest.mark.parametrize(
    ("flag", "state"), [("--join", "learning"), pytest.param("--bootstrap", "waiting", marks=pytest.mark.slow)]
)
def test_documented_recovery_works_after_losing_two_of_three_disks(site: Quorum, flag: str, state: str) -> None:
    nodes = site.nodes[:3]
    found(site, nodes)
    lose_disks(nodes[1:])
    boot(site, nodes[1:], nodes, flag)
    wait_for_state(state, nodes[1:])

    status = wait_for(f"{DISKS_LOST}: node-1, node-2 of 3", nodes)
    assert status.code == 75
    assert [row.split()[2] for row in status.out.splitlines()[1:4]] == ["reachable", state, state]
    (command,) = re.findall(r"`(.*?)`", status.out.splitlines()[-1])
    printed = succeed(command, nodes).out.splitlines()
    assert set(block("hosts.md", "console", "quorum recover").splitlines()[1:]) <= set(printed)
    assert any(line.startswith("Nothing was changed.") for line in printed)

    power_off(nodes)
    serve(site, nodes, "--bootstrap", "--era", "1", "--longest-grant", DURATION)
    wait_for_era(site, 1)
    with blocking.connect(nodes[1].endpoint) as client, pytest.raises(LeaseRefused, match="mallory"):
        client.try_acquire(LEASE, "mallory")

    confirm = block("permanent-locks.md", "sh", "confirm-locks").strip()
    assert f"`{confirm}`" in succeed("leaderlease status", nodes).out
    succeed(confirm, nodes)
    until("status no longer warns of locks", lambda: confirm not in succeed("leaderlease status", nodes).out)
    wait_for("warning: node-0: --bootstrap is still set", nodes)
    power_off(nodes)
    serve(site, nodes)
    until("status no longer warns", lambda: read_status(nodes)["quorum"]["warnings"] == [])


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["is removed", "loses its disk"])
def test_node_with_leftover_bootstrap_flag_rejoins_instead_of_creating_second_quorum(site: Quorum, fate: str) -> None:
    nodes, flags = site.nodes[:3], ("--join", "--replace-damaged")
    first, others = nodes[:1], nodes[1:]
    holder = found(site, first, *flags, duration="20s")
    for size in (2, 3):
        boot(site, nodes[size - 1 : size], nodes[:size], *flags)
        wait_for("copied 100 %", first, "leaderlease quorum members")
        assert "node-0 has --bootstrap" in succeed(f"leaderlease quorum add node-{size - 1}", first).err
    wait_for("warning: node-0 has --bootstrap", others)

    if fate == "is removed":
        succeed("leaderlease quorum remove node-0", others)
    else:
        lose_disks(first)
        boot(site, first, first, "--bootstrap", *flags)
    site.hold(LEASE, "--duration", "20s", at=0).wait(Kind.ASKED)
    wait_for_state("learning", first)
    succeed(f"leaderlease quorum {'add' if fate == 'is removed' else 'replace'} node-0", others)
    assert wait_for("3 of 3 nodes work", nodes).code == 0
    holder.check_kept()


@pytest.mark.slow
def test_bootstrap_warning_disappears_when_the_node_restarts_with_the_join_flag(site: Quorum) -> None:
    nodes = site.nodes[:2]
    found(site, nodes[:1])
    boot(site, nodes[1:], nodes, "--join")
    wait_for("copied 100 %", nodes[:1], "leaderlease quorum members")
    succeed("leaderlease quorum add node-1", nodes)
    wait_for("warning: node-0 has --bootstrap", nodes)
    power_off(nodes[:1])
    boot(site, nodes[:1], nodes, "--join")
    assert "warning" not in wait_for("2 of 2 nodes work", nodes).out


@pytest.mark.slow
def test_status_fails_if_second_quorum_was_bootstrapped_in_isolation(site: Quorum) -> None:
    """This scenario is the first one listed under "Never" in docs/disks.md.

    The second quorum uses a different peer port, so the original nodes cannot stop it.
    """
    nodes, second = site.nodes[:3], site.nodes[3:4]
    found(site, nodes)
    serve(site, second, "--bootstrap")
    refused(type_in("leaderlease status", [*nodes, *second]), 75, ("two quorums", site.cluster))
    lose_disks(second)
    boot(site, second, [*nodes, *second], "--join")
    wait_for_state("learning", second)
    succeed("leaderlease status", [*nodes, *second])


@pytest.mark.slow
def test_old_nodes_that_return_after_recovery_do_not_vote(site: Quorum) -> None:
    old, new, returning = site.nodes[:3], site.nodes[2:], site.nodes[:2]
    found(site, old)
    power_off(returning)
    wait_for("no quorum", old)
    settings = recover(site, old)
    power_off(old[2:])
    serve(site, new, *settings)
    wait_for_era(site, 1)

    boot(site, returning, old, "--bootstrap")
    site.hold(LEASE, "--duration", DURATION, at=0).wait(Kind.ASKED)
    wait_for_state("stopped", returning)
    names(succeed("leaderlease status", site.nodes).out, "given up for era 1", "--join")
    power_off(returning)
    boot(site, returning, site.nodes, "--join")
    wait_for_state("learning", returning)


@pytest.mark.slow
def test_two_nodes_restored_from_snapshots_do_not_vote_until_the_quorum_is_recovered(site: Quorum) -> None:
    nodes = site.nodes[:3]
    holder = found(site, nodes)
    take_snapshots(nodes[:2])
    holder.wait(Kind.UNBELIEVE)
    since_ms = boot_ms()
    boot(site, nodes[:2], nodes)
    wait_for("3 of 3 nodes work", nodes)
    assert holder.wait(Kind.BELIEVE, since_ms).term > 1

    restore_snapshots(nodes[:2])
    boot(site, nodes[:2], nodes)
    site.hold(LEASE, "--duration", DURATION, at=0)
    wait_for_state("stopped", nodes[:2])
    status = wait_for(f"{DISKS_LOST}: node-0, node-1 of 3", nodes)
    assert status.code == 75
    assert "restored or copied" in status.out
    settings = recover(site, nodes)
    power_off(nodes)
    serve(site, nodes, *settings)
    wait_for_era(site, 1)


@pytest.mark.slow
def test_recovery_works_when_all_disks_are_restored_twice_from_same_snapshot(site: Quorum) -> None:
    """After the second restore, the disks have no record of the first recovery.

    That recovery can be inferred only from the highest term that was granted.
    """
    nodes = site.nodes[:3]
    holder = found(site, nodes)
    take_snapshots(nodes)
    for era in (1, 2):
        restore_snapshots(nodes)
        for node in nodes:
            shutil.rmtree(node.state)  # The snapshots are of whole hosts.
        boot(site, nodes[:1], nodes)
        wait_for("no quorum", nodes)
        advice = succeed(f"leaderlease quorum recover --give-up {site.cluster}", nodes).out
        assert f"New terms are above {ERA}. If a resource has seen a higher term" in advice
        assert max(event.term for event in holder.history()) // ERA + 1 == era
        power_off(nodes[:1])
        serve(site, nodes, "--bootstrap", "--era", str(era), "--longest-grant", DURATION)
        wait_for_era(site, era)


@pytest.mark.slow
def test_recovered_quorum_can_be_restarted_and_then_recovered_again(site: Quorum) -> None:
    nodes = site.nodes[:3]
    holder = found(site, nodes)
    lose_disks(nodes[1:])
    wait_for("no quorum", nodes)
    settings = recover(site, nodes)
    power_off(nodes[:1])
    boot(site, nodes[:2], nodes, *settings)
    wait_for_state("waiting", nodes[:2])
    waiting = wait_for("era 1 begins", nodes)
    assert waiting.code == 69
    assert "make sure that the node is running" not in waiting.err
    boot(site, nodes[2:], nodes, *settings)
    wait_for_era(site, 1)

    power_off(nodes)
    refused(type_in(f"leaderlease quorum recover --give-up {site.cluster}", nodes), 69, "node inspect")
    inspected = succeed(f"leaderlease node inspect {nodes[0].data}").out
    assert set(block("disks.md", "console", "node inspect").splitlines()[1:]) <= set(inspected.splitlines())
    since_ms = boot_ms()
    serve(site, nodes, "--bootstrap")
    assert holder.wait(Kind.RENEWED, since_ms).term // ERA == 1

    (present,) = read_status(nodes)["quorum"]["clusters"]
    lose_disks(nodes[:2])
    wait_for("no quorum", nodes)
    assert succeed(f"leaderlease quorum recover --give-up {present} -o name", nodes).out == "2\n"
    settings = recover(site, nodes)
    power_off(nodes[2:])
    serve(site, nodes, *settings)
    wait_for_era(site, 2)
