"""Tests that exact reads and writes of a declaration are linearizable, which rules L21 to L23 depend on."""

import itertools
from typing import Any

import pytest

from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.paxos.messages import Accept, Accepted, Peeked, Prepare, SyncPage
from leaderlease.wire import session as wire
from support.nodes import NAME, Client, Cluster, between, declare, nowhere, of_kind

CLOSED = wire.Spec(16_000)
OPEN = wire.Spec(16_000, replaces="shop/controller")
LONG_MS = 20_000


def ask(cluster: Cluster, member: int) -> Client:
    client = cluster[member].client()
    client.tell(wire.SpecsRequest(1, NAME, is_exact=True))
    return client


def answer(client: Client) -> tuple[wire.Spec | None, int]:
    (found,) = client.inbox
    assert isinstance(found, wire.DeclaredSpecs), found
    return dict(found.items).get(NAME), found.generations[0]


def read(cluster: Cluster, member: int) -> tuple[wire.Spec | None, int]:
    client = ask(cluster, member)
    cluster.run(4_000)
    return answer(client)


def write(
    cluster: Cluster, member: int, spec: wire.Spec | None, after: int | None = None, run_ms: int = 100
) -> list[Any]:
    ends: list[Any] = []
    cluster[member].sessions.declarations.declare(NAME, spec, lambda term, code, _: ends.append(code or term), after)
    cluster.run(run_ms)
    return ends


def accept_only_at_1(cluster: Cluster, spec: wire.Spec | None) -> None:
    """Leave a value on node 1 that no other node accepts. Its writer then stops trying."""
    cluster.holds = of_kind(SyncPage)
    cluster.loses = of_kind(Accept, source="1")
    write(cluster, 1, spec, after=cluster[1].sessions.declarations.generation(NAME))
    cluster.run(LONG_MS)
    cluster.loses = nowhere
    assert cluster[1].sessions.declarations.declared.get(NAME) == spec
    assert cluster[1].register(SPEC + NAME).accepted > cluster[2].register(SPEC + NAME).accepted


@pytest.mark.parametrize("partner", [1, 2])
def test_l21_node_that_missed_the_closing_does_not_report_the_open_declaration(partner: int) -> None:
    cluster = Cluster()
    declare(cluster, OPEN)
    cluster.loses = between("13", "23")
    declare(cluster, CLOSED)
    assert cluster[3].sessions.declarations.declared[NAME] == OPEN
    cluster.loses = between(f"{3 - partner}3")
    assert read(cluster, 3) == (CLOSED, 2)


def test_l21_read_does_not_share_the_answers_of_a_read_that_began_before_the_closing() -> None:
    cluster = Cluster()
    declare(cluster, OPEN)
    cluster.holds = of_kind(Peeked, target="3")
    early = ask(cluster, 3)
    cluster.run()
    cluster.loses = of_kind(Prepare, Accept, target="3")
    declare(cluster, CLOSED)
    late = ask(cluster, 3)
    cluster.let_through()
    cluster.run(1_000)
    assert (answer(early), answer(late)) == ((OPEN, 1), (CLOSED, 2))


def test_l21_read_does_not_report_the_nodes_own_value_that_was_never_chosen() -> None:
    cluster = Cluster()
    declare(cluster, CLOSED)
    accept_only_at_1(cluster, OPEN)
    assert read(cluster, 1) == (CLOSED, 1)


@pytest.mark.parametrize(("first", "second"), list(itertools.product((1, 2), (2, 3))))
@pytest.mark.parametrize(("old", "new"), [(CLOSED, OPEN), (OPEN, CLOSED), (OPEN, None)])
def test_l21_value_in_transition_is_chosen_before_a_read_reports_it(
    old: wire.Spec, new: wire.Spec | None, first: int, second: int
) -> None:
    cluster = Cluster()
    declare(cluster, old)
    accept_only_at_1(cluster, new)
    cluster.loses = between("13", "23")
    assert read(cluster, first) == (new, 2)
    cluster.loses = between("12", "13")
    assert read(cluster, second) == (new, 2)


def test_l21_copy_of_an_open_declaration_cannot_replace_a_closing_with_the_same_generation() -> None:
    """One operator copies ``replaces`` from its read. Another closes the declaration without seeing that value."""
    cluster = Cluster()
    declare(cluster, CLOSED)
    accept_only_at_1(cluster, OPEN)
    cluster.loses = between("13", "23")
    copied, generation = read(cluster, 1)
    cluster.loses = between("12", "13")
    (closing,) = write(cluster, 3, CLOSED, run_ms=2_000)
    assert closing > generation
    assert write(cluster, 2, copied, after=generation, run_ms=2_000) == ["refused"]
    assert read(cluster, 2) == (CLOSED, closing)


def test_exact_read_fails_if_a_value_in_transition_cannot_be_chosen() -> None:
    cluster = Cluster()
    declare(cluster, CLOSED)
    accept_only_at_1(cluster, OPEN)
    cluster.crash(3)
    cluster.loses = of_kind(Accept)
    client = ask(cluster, 2)
    cluster.run(LONG_MS)
    assert [(failed.code, NAME in failed.text) for failed in client.inbox] == [("quorum", True)]


def test_exact_read_without_a_majority_fails_although_the_node_has_a_copy() -> None:
    cluster = Cluster()
    declare(cluster, OPEN)
    cluster.loses = between("12", "13")
    client = ask(cluster, 1)
    cluster.run(1_000)
    assert [failed.code for failed in client.inbox] == ["quorum"]


def test_exact_read_of_a_chosen_declaration_starts_no_ballot() -> None:
    cluster = Cluster()
    declare(cluster, OPEN)
    assert read(cluster, 2) == (OPEN, 1)
    assert cluster[2].driver.stats.ballots_started == 0


def test_exact_read_does_not_discard_the_write_in_progress_at_its_node() -> None:
    cluster = Cluster()
    declare(cluster, OPEN)
    cluster.crash(3)
    cluster.holds = of_kind(Accept, source="1")
    ends = write(cluster, 1, CLOSED)
    client = ask(cluster, 1)
    cluster.run(200)
    cluster.let_through()
    cluster.run(1_000)
    assert (ends, answer(client)) == ([2], (CLOSED, 2))


def test_l23_closing_a_closed_declaration_defeats_an_opening_that_is_conditional_on_it() -> None:
    cluster = Cluster()
    assert write(cluster, 1, CLOSED) == [1]
    assert write(cluster, 2, CLOSED) == [2]
    assert write(cluster, 1, OPEN, after=1) == ["refused"]


def test_l23_closing_does_not_share_the_result_of_an_equal_write_that_was_already_replaced() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Accepted, target="1")
    first = write(cluster, 1, CLOSED)
    assert write(cluster, 2, OPEN, after=1) == [2]
    second = write(cluster, 1, CLOSED)
    cluster.let_through()
    cluster.run(100)
    assert (first, second) == ([1], ["unknown"])
    assert write(cluster, 1, CLOSED) == [3]
