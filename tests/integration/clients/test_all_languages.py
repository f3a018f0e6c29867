"""Go, Node.js, Java and Python share one lease, one semaphore and one job, while the workers are killed in turn."""

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from integration.clients.lab import Driver, Lab, now_ms
from integration.clients.languages import DRIVERS, LANGUAGES
from leaderlease.wire.session.job_records import SUCCEEDED
from support.durations import SHORT_LEASE
from support.sidecars import Sidecars

PYTHON = [sys.executable, str(DRIVERS / "python" / "driver.py")]
Start = Callable[..., list[Driver]]


@pytest.fixture
def lab(sidecars: Sidecars) -> Iterator[Lab]:
    with ExitStack() as stack:
        yield Lab([], sidecars, stack)


@pytest.fixture
def start(lab: Lab, drivers: Callable[[str], list[str]]) -> Start:
    """Start one replica in each language, and for each library a sidecar."""

    def start_all(use: str, kind: str = "", **scenario: Any) -> list[Driver]:
        places = [(lab.sidecar(kind=kind), drivers(language)) for language in LANGUAGES]
        return [lab.start(at, use, command=command, **scenario) for at, command in [*places, ("", PYTHON)]]

    return start_all


def kill_in_turn(lab: Lab, replicas: list[Driver], *, limit: int, kills: int) -> list[dict[str, Any]]:
    """Kill one worker after the other, check that never more than ``limit`` work, and return their starts in order."""
    starts = []
    for _ in range(kills):
        lab.until("all places are taken", lambda: sum(bool(one.events("start")) for one in replicas) >= limit)
        working = sorted((one for one in replicas if one.events("start")), key=lambda one: one.until("start")["at_ms"])
        assert len(working) == limit
        killed_at_ms = now_ms()
        working[0].kill()
        replicas.remove(working[0])
        starts += working[0].events("start")
        (successor,) = lab.until(
            "another begins",
            lambda working=working: [one for one in replicas if one not in working and one.events("start")],
        )
        assert successor.until("start")["at_ms"] > killed_at_ms
    return starts + [start for one in replicas for start in one.events("start")]


def test_one_lease(lab: Lab, start: Start) -> None:
    lab.declare(SHORT_LEASE)
    terms = [one["term"] for one in kill_in_turn(lab, start("leader"), limit=1, kills=3)]
    assert len(terms) == 4
    assert terms == sorted(set(terms))


def test_one_semaphore(lab: Lab, start: Start) -> None:
    lab.declare(SHORT_LEASE, keys=True)
    starts = kill_in_turn(lab, start("slot", "locks", limit=2), limit=2, kills=2)
    assert len({(one["slot"], one["term"]) for one in starts}) == 4
    assert {one["slot"] for one in starts} == {0, 1}


def test_one_job(lab: Lab, start: Start) -> None:

    lab.declare(SHORT_LEASE, keys=True)
    replicas = start("job", "locks", schedule="2s")
    assert len(kill_in_turn(lab, replicas, limit=1, kills=3)) == 4
    (last,) = replicas
    last.finish()
    lab.until("a success is recorded", lambda: lab.job().step == SUCCEEDED)
