"""Measures elections, and checks that the libraries stop leading in time. The summary of the run has the figures."""

import time
from collections.abc import Callable

import pytest

from electors.libraries import CLIENT_GO, DEFAULT, FABRIC8, PYTHON, Times, each
from electors.tap import failure
from electors.world import Pod, World
from support.waiting import until

TRIALS = 3
LATE_S = 0.5
"""The limits are sums of timers. A program also needs time to wake up, and to log that it has stopped."""
PYTHON_EXAMPLE = Times(lease=17, renew=15, retry=5, granted=26)
ENDS: dict[str, Callable[[Pod], None]] = {
    "deleted pod": Pod.delete,
    "killed pod": Pod.kill,
}
Record = Callable[[str, object], None]


@each()
@pytest.mark.parametrize("end", ENDS)
def test_time_until_the_standby_starts(world: World, library: str, end: str, record_property: Record) -> None:
    """The time begins at the signal to the program."""
    first, second = world.leader_and_standby(library, DEFAULT, "--release-on-exit")
    seconds = []
    for trial in range(TRIALS):
        if trial:
            first, second = second, world.pod(f"pod-{trial}", "--release-on-exit")
            second.start(library)
            second.until_it_campaigns()
        began_s = time.monotonic()
        ENDS[end](first)
        seconds.append(second.elector.until("started").at_s - began_s)
    record_property(f"{library}, successor of a {end} at 15/10/2 s", seconds)


def belief_s(world: World, library: str, times: Times, status: int | None = None) -> float:
    """Return how long a leader believes after its last renewal, in a cut or if writes get ``status``."""
    pod, tap = world.tapped(times)
    pod.start(library).until("started")
    until("a renewal", lambda: len(tap.renewals()) >= 2)
    if status:
        tap.answer = lambda request: tap.forward(request) if request.method == "GET" else failure(status)
    else:
        pod.relay.cut()
    stopped = pod.elector.until("stopped", timeout_s=240)
    assert pod.elector.exit_code() == 1
    return stopped.at_s - tap.renewals()[-1].at_s


def limit_s(library: str, times: Times) -> float:
    """Return how long docs/lease-endpoint.md lets a library believe. The Rust program has the timers of client-go."""
    return times.renew + times.retry * (2 if library == PYTHON else 1)


@each(short=[CLIENT_GO])
def test_cut_off_leader_stops_within_the_documented_time(world: World, library: str, record_property: Record) -> None:
    seconds = belief_s(world, library, DEFAULT)
    record_property(f"{library}, belief in a cut at 15/10/2 s", [seconds])
    assert seconds <= limit_s(library, DEFAULT) + LATE_S


@each(PYTHON)
def test_cut_off_leader_with_the_times_of_the_librarys_example_stops_within_the_documented_time(
    world: World, library: str, record_property: Record
) -> None:
    seconds = belief_s(world, library, PYTHON_EXAMPLE)
    record_property(f"{library}, belief in a cut at 17/15/5 s", [seconds])
    assert seconds <= limit_s(library, PYTHON_EXAMPLE) + LATE_S


@each(FABRIC8)
def test_leader_exceeds_the_documented_time_if_writes_are_answered_with_504(
    world: World, library: str, record_property: Record
) -> None:
    """That is why the endpoint never answers so (L11)."""
    seconds = belief_s(world, library, DEFAULT, 504)
    record_property(f"{library}, belief after 504 at 15/10/2 s", [seconds])
    assert seconds > limit_s(library, DEFAULT) + LATE_S
