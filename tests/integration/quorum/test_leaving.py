"""Tests for the graceful shutdown of a real node."""

import re
import signal

import pytest

from support.checkers.history import Kind
from support.processes import Node, Quorum
from support.waiting import until

RENEWED = re.compile(r"^leaderlease_renewals_total (\S+)$", re.MULTILINE)


def renewed(node: Node) -> float:
    """Return the number of successful lease renewals that the node has handled since startup."""
    found = RENEWED.search(bytes(node.get("/metrics")[1]).decode())
    assert found is not None
    return float(found[1])


@pytest.mark.slow
def test_stopping_node_keeps_voting_while_its_leases_move_to_another_node(quorum: Quorum) -> None:
    """One node is frozen, so the node that takes over the lease needs the vote of the stopping node."""
    leaver, taker, frozen = quorum.nodes
    holder = quorum.hold("leaving/voter", "--duration", "30s")
    term = holder.wait(Kind.BELIEVE).term
    before = renewed(taker)
    frozen.pause()
    leaver.signal(signal.SIGTERM)
    until("the lease is taken over by the two that run", lambda: renewed(taker) > before)
    assert leaver.exit_code() == 0
    frozen.go_on()
    assert quorum.verify("leaving/voter", term)
    assert Kind.UNBELIEVE not in holder.kinds()
