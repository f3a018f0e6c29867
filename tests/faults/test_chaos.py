"""Runs the fault schedules of ``process.chaos`` and applies all checkers to the result.

``make chaos MINUTES=10 SEED=7`` runs a longer or a specific schedule and saves a plot of it.
"""

import os
import secrets
import shutil
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import leaderlease
from faults.chaos import (
    LOCK,
    Chaos,
    Schedule,
    built,
    check_all,
    observed,
    picture,
    plan,
    plan_one_by_one,
    start_candidates,
    wait_for_progress,
)
from faults.faults import KINDS, Field
from faults.promised import watching
from support.checkers.history import Event, Kind, show
from support.losses import Losses
from support.plot import Span
from support.waiting import until

CI_SEED, DAILY_S = 43466, 45
"""The seed and duration of the default run. Its schedule has three nodes and every kind of fault."""
SECONDS = float(os.environ.get("CHAOS_SECONDS") or 60 * float(os.environ.get("CHAOS_MINUTES") or 0) or DAILY_S)
SEED = int(os.environ.get("CHAOS_SEED", CI_SEED)) or secrets.randbelow(1 << 32)
EXCERPT_S = 20.0
COVERED_MIN = 0.3
BUILD = Path(__file__).parents[2] / "build"


@contextmanager
def recorded(field: Field, history: list[Event], spans: list[Span]) -> Iterator[None]:
    """Save the plot, history and logs if the run fails. With ``make chaos``, always save the plot."""
    folder = BUILD / f"chaos-{SEED}"
    failed = True
    try:
        yield
        failed = False
    finally:
        history = history or field.quorum.history()
        if failed or os.environ.get("CHAOS_PICTURE"):
            folder.mkdir(parents=True, exist_ok=True)
            which = f"make chaos SEED={SEED}{', FAILED' if failed else ''}"
            title = f"Who believed that it leads, while everything broke ({which})"
            whole = picture(title, field, history, spans)
            (folder / "beliefs.svg").write_text(whole.draw())
            (folder / "excerpt.svg").write_text(whole.excerpt(EXCERPT_S).draw())
            print(f"pictures: {folder}/beliefs.svg, and {EXCERPT_S:g} seconds of it in excerpt.svg")
        if failed:
            (folder / "history.txt").write_text(show(history, last=len(history)))
            for path in (*field.quorum.folder.glob("*.log"), *field.quorum.folder.glob("*.jsonl")):
                shutil.copy(path, folder)
            print(f"history and logs: {folder}")


def verified(field: Field, term: int) -> str:
    """Verify the lock's term and return "held" or "lost", or an empty string if the quorum is unavailable."""
    try:
        return "held" if field.quorum.verify(LOCK, term) else "lost"
    except leaderlease.LeaderLeaseError:
        return ""


def run(field: Field, chaos: Chaos, history: list[Event]) -> tuple[tuple[float, float], Losses]:
    """Run the schedule and fill in ``history``. Return the result of ``wait_for_progress`` and the lost leases."""
    with observed(field) as observers, watching(field) as watch:
        start_candidates(field, chaos.schedule)
        chaos.run()
        progress = wait_for_progress(field)
        losses = watch.weigh(chaos.carried)
    field.quorum.wait_ready()
    for lives in field.holders.values():
        assert lives[-1].is_running, f"a holder exited unexpectedly, see {lives[-1].log}:\n{lives[-1].tail()}"
    kept = [event for event in field.quorum.history() if event.lease == LOCK]
    assert {event.kind for event in kept} <= {Kind.ASKED, Kind.BELIEVE, Kind.RENEWED}
    assert until("a majority says whether the lock is held", lambda: verified(field, kept[-1].term)) == "held"
    for process in (*field.quorum.holders, *field.nodes):
        process.kill()
    history += field.quorum.history() + [event for observer in observers for event in observer.events]
    return progress, losses


def check(schedule: Schedule, folder: Path) -> Losses:
    """Run a schedule with all checkers and return the report on lost leases."""
    print(f"seed {SEED}, {schedule.nodes} nodes, {len(schedule.faults)} faults; logs: {folder}")
    history: list[Event] = []
    with built(folder, schedule) as field:
        chaos = Chaos(field, schedule)
        with recorded(field, history, chaos.spans):
            progress, losses = run(field, chaos, history)
            counts = Counter(event.kind.value for event in history)
            print(f"faults: {dict(chaos.counts)}\neffects: {dict(chaos.effects)}\nevents: {dict(counts)}")
            check_all(history, *progress, [node.terms() for node in field.nodes])
            print(losses)
            losses.check()
            assert all(counts[kind] for kind in ("believe", "renewed", "unbelieve", "write", "chosen", "denied"))
            idle = [kind.name for kind in schedule.kinds if not chaos.effects[kind.name]]
            assert not idle, f"these faults had no effect: {idle}"
    return losses


@pytest.mark.timeout(3 * SECONDS + 240)
def test_chaos(tmp_path: Path) -> None:
    """Holders never overlap, terms never repeat, and the availability guarantee holds.

    The faults affect processes, disks, network links and clocks.
    """
    check(plan(SEED, SECONDS), tmp_path)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_guarantees_hold_under_one_fault_at_a_time(tmp_path: Path) -> None:
    """Overlapping faults usually leave no majority, so single faults test the availability guarantee better."""
    losses = check(plan_one_by_one(SEED), tmp_path)
    assert losses.covered > COVERED_MIN, f"the machine was too busy to test availability: {losses}"


def test_fault_schedule_is_determined_by_seed() -> None:
    assert plan(7, 300).faults == plan(7, 300).faults
    assert plan(7, 300).faults != plan(8, 300).faults


@pytest.mark.parametrize("seed", range(1, 20))
def test_concurrent_faults_never_affect_same_resource(seed: int) -> None:
    """If two faults affected the same resource, healing one could undo the other."""
    faults = plan(seed, 120).faults
    for i, fault in enumerate(faults):
        for other in faults[i + 1 :]:
            assert other.begin_s > fault.end_s or not other.touches & fault.touches


def test_default_ci_schedule_includes_every_kind_of_fault() -> None:
    """``CI_SEED`` was chosen so that every kind of fault occurs. Adding a kind of fault may require a new seed."""
    schedule = plan(CI_SEED, DAILY_S)
    assert schedule.nodes == 3
    assert schedule.kinds == list(KINDS)
