"""Runs the fault schedules of ``faults.chaos`` and applies all checkers to the result.

``CHAOS_SEED`` repeats a schedule; by default, each run has a new one. ``CHAOS_MINUTES`` is how long faults overlap.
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
from faults.faults import Field
from faults.promised import watching
from support.checkers.history import Event, Kind, show
from support.losses import Losses
from support.plot import Span
from support.waiting import until

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("CHAOS_SEED") or 0) or secrets.randbelow(1 << 32)
SECONDS = 60 * float(os.environ.get("CHAOS_MINUTES") or 1)
EXCERPT_S = 20.0
BUILD = Path(__file__).parents[2] / "build"


@contextmanager
def recorded(folder: Path, field: Field, history: list[Event], spans: list[Span]) -> Iterator[None]:
    """Save the plot in ``folder``, and also the history and the logs if the run fails."""
    failed = True
    try:
        yield
        failed = False
    finally:
        history = history or field.quorum.history()
        folder.mkdir(parents=True, exist_ok=True)
        which = f"CHAOS_SEED={SEED}{', FAILED' if failed else ''}"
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


def check(schedule: Schedule, folder: Path, name: str, covered_min: float) -> None:
    """Run a schedule with all checkers. ``name`` is the folder for the results, in build/."""
    assert schedule.faults, "the schedule is empty"
    print(f"seed {SEED}, {schedule.nodes} nodes, {len(schedule.faults)} faults; logs: {folder}")
    history: list[Event] = []
    with built(folder, schedule) as field:
        chaos = Chaos(field, schedule)
        with recorded(BUILD / name, field, history, chaos.spans):
            progress, losses = run(field, chaos, history)
            counts = Counter(event.kind.value for event in history)
            print(f"faults: {dict(chaos.counts)}\neffects: {dict(chaos.effects)}\nevents: {dict(counts)}")
            check_all(history, *progress, [node.terms() for node in field.nodes])
            print(losses)
            losses.check(covered_min)
            assert all(counts[kind] for kind in ("believe", "renewed", "unbelieve", "write", "chosen", "denied"))
            idle = [kind.name for kind in schedule.kinds if not chaos.effects[kind.name]]
            assert not idle, f"these faults had no effect: {idle}"


@pytest.mark.timeout(3 * SECONDS + 240)
def test_chaos(tmp_path: Path) -> None:
    """Holders never overlap, terms never repeat, and the availability guarantee holds.

    The faults affect processes, disks, network links and clocks.
    """
    check(plan(SEED, SECONDS), tmp_path, f"chaos-{SEED}", covered_min=0.05)


@pytest.mark.timeout(900)
def test_guarantees_hold_under_one_fault_at_a_time(tmp_path: Path) -> None:
    """Overlapping faults usually leave no majority, so single faults test the availability guarantee better."""
    check(plan_one_by_one(SEED), tmp_path, f"chaos-{SEED}-one-by-one", covered_min=0.3)
