"""Measures how long elections take and how long the libraries believe. The summary of the run has the figures."""

import time
from collections.abc import Callable

import pytest

from electors.libraries import DEFAULT, FABRIC8, PYTHON, Times, each
from electors.tap import failure
from electors.world import Pod, World
from support.waiting import until

TRIALS = 3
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


@each()
def test_belief_in_a_cut(world: World, library: str, record_property: Record) -> None:
    record_property(f"{library}, belief in a cut at 15/10/2 s", [belief_s(world, library, DEFAULT)])


@each(PYTHON)
def test_belief_with_the_times_of_the_librarys_example(world: World, library: str, record_property: Record) -> None:
    record_property(f"{library}, belief in a cut at 17/15/5 s", [belief_s(world, library, PYTHON_EXAMPLE)])


@each(FABRIC8)
def test_belief_if_writes_are_answered_with_504(world: World, library: str, record_property: Record) -> None:
    """The endpoint never answers so (L11)."""
    record_property(f"{library}, belief after 504 at 15/10/2 s", [belief_s(world, library, DEFAULT, 504)])
