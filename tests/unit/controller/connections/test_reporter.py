"""Tests for choosing which operator replica reports a quorum outage."""

import itertools

import pytest

from leaderlease.controller.connections.reporter import (
    OBJECTION_S,
    PAUSE_FIRST_S,
    PAUSE_MAX_S,
    ReporterState,
    Role,
    decide,
)

STEP_S = 0.25


class Replicas:
    """Simulated operator replicas that coordinate through one annotation."""

    def __init__(self, names: str) -> None:
        self.states = dict.fromkeys(names, ReporterState())
        self.annotation = ""
        self.now_s = 0.0
        self.writes = 0

    def run(self, seconds: float, blind: str) -> set[str]:
        """Advance time and return the replicas that reported an outage.

        Replicas in ``blind`` cannot reach a majority.
        """
        reporters = set()
        for _ in range(int(seconds / STEP_S)):
            self.now_s += STEP_S
            for name, state in self.states.items():
                self.states[name], wanted = decide(
                    state, self.annotation, name=name, is_blind=name in blind, now_s=self.now_s
                )
                self.writes += wanted != self.annotation
                self.annotation = wanted
            reporters |= {name for name, one in self.states.items() if one.role is Role.REPORTER}
        return reporters


ORDERS = ["".join(order) for order in itertools.permutations("abc")]


def test_operator_replicas_report_no_outage_while_they_can_reach_a_majority() -> None:
    replicas = Replicas("abc")
    assert (replicas.run(60, blind=""), replicas.writes) == (set(), 0)


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("blind", ["a", "ab"])
def test_no_outage_is_reported_while_any_replica_reaches_a_majority(order: str, blind: str) -> None:
    replicas = Replicas(order)
    assert replicas.run(600, blind) == set()
    assert replicas.writes <= 2 * len(blind) * (600 / PAUSE_MAX_S + 3)


@pytest.mark.parametrize("order", ORDERS)
def test_exactly_one_replica_reports_an_outage_promptly(order: str) -> None:
    replicas = Replicas(order)
    assert replicas.run(OBJECTION_S + STEP_S, "abc") == {order[0]}
    assert replicas.run(600, "abc") == {order[0]}


@pytest.mark.parametrize("order", ORDERS)
def test_another_replica_takes_over_when_the_replica_reporting_an_outage_dies(order: str) -> None:
    replicas = Replicas(order)
    (first,) = replicas.run(100, "abc")
    del replicas.states[first]
    second = replicas.run(PAUSE_MAX_S + 2 * OBJECTION_S, "abc")
    assert len(second) == 1
    assert replicas.run(600, "abc") == second


def test_outage_is_reported_promptly_while_another_replica_backs_off() -> None:
    replicas = Replicas("ab")
    replicas.run(100, "a")
    assert len(replicas.run(OBJECTION_S + PAUSE_FIRST_S, "ab")) == 1


def test_outage_reporting_stops_when_another_replica_reaches_a_majority() -> None:
    replicas = Replicas("ab")
    assert replicas.run(10, "ab") == {"a"}
    replicas.run(STEP_S, "a")
    assert replicas.run(100, "a") == set()


def test_reporter_annotation_is_removed_after_outage() -> None:
    replicas = Replicas("a")
    replicas.run(10, "a")
    assert (replicas.run(1, ""), replicas.annotation) == (set(), "")


def test_replica_stops_reporting_outage_if_it_was_replaced_while_paused() -> None:
    state, wanted = decide(ReporterState(role=Role.REPORTER), "b reports", name="a", is_blind=True, now_s=0)
    assert (state.role, wanted) == (Role.SILENT, "b reports")


@pytest.mark.parametrize("left", ["dead claims", "dead reports", "nonsense"])
def test_stale_or_invalid_annotation_does_not_prevent_outage_report(left: str) -> None:
    replicas = Replicas("a")
    replicas.annotation = left
    assert replicas.run(PAUSE_FIRST_S + OBJECTION_S + 1, "a") == {"a"}
