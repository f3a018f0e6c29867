"""Tests that a grant which has expired unused is admitted like a new candidate, while valid holders continue (S4)."""

import pytest

from leaderlease.wire.session import Failed, Granted, Spec
from support.core import ALICE
from support.nodes import Cluster, declare, holding, renew_for
from support.programs import DURATION_MS, Program, run

PAUSED = Spec(DURATION_MS, mode="Paused")
EXCLUDING = Spec(DURATION_MS, identities=("bob",))


def _elected_while_hung(spec: Spec) -> tuple[Cluster, Program]:
    cluster = Cluster()
    declare(cluster, Spec(DURATION_MS))
    alice = Program(cluster, 1)
    run(cluster, 20, alice)
    alice.want(ALICE)
    cluster.run(10)
    assert cluster[2].holder() == "alice"
    declare(cluster, spec)
    cluster.run(2 * DURATION_MS)
    return cluster, alice


@pytest.mark.parametrize("moves", [False, True])
@pytest.mark.parametrize(("spec", "leads"), [(PAUSED, False), (EXCLUDING, False), (Spec(DURATION_MS), True)])
def test_s4_candidate_that_wakes_after_its_term_has_expired_leads_only_if_it_is_admitted(
    spec: Spec, leads: bool, moves: bool
) -> None:
    cluster, alice = _elected_while_hung(spec)
    if moves:
        alice.connect(2)
    # Its overdue keepalive arrives before it reads the grant.
    alice.core.tick(alice.now)
    alice.send()
    cluster.run(10)
    run(cluster, 500, alice)
    assert bool(alice.won) == leads


@pytest.mark.parametrize("spec", [PAUSED, EXCLUDING])
def test_s4_valid_holder_continues_on_a_connection_that_was_granted_another_lease(spec: Spec) -> None:
    cluster = Cluster()
    declare(cluster, Spec(DURATION_MS))
    first = holding(cluster)
    declare(cluster, spec)
    renew_for(cluster, first, 2 * DURATION_MS)
    second = holding(cluster, 2, name="shop/other")
    second.acquire(ALICE, held_term=1)
    cluster.run(10)
    assert ([granted.term for granted in second.got(Granted)], second.got(Failed)) == ([1, 1], [])
