"""Tests that ``Witness`` distinguishes CPU starvation, which can justify a lost lease, from a sleeping process."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from faults.keepers import watched
from support.processes import Place, Process, boot_ms
from support.promise import Pause
from support.waiting import until
from support.witness import Witness

ONE_PROCESSOR = f"import os, time; os.sched_setaffinity(0, [{min(os.sched_getaffinity(0))}])"


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[list[Process]]:
    """Two busy processes and one sleeping process, all pinned to the same CPU."""
    programs = {"first": "while True: pass", "second": "while True: pass", "asleep": "time.sleep(600)"}
    made = [Process(Place(), tmp_path / f"{name}.log") for name in programs]
    for process in made:
        process.launch([sys.executable, "-uc", f"{ONE_PROCESSOR}; print('runs')\n{programs[process.name]}"])
    yield made
    for process in made:
        process.kill()


def paused_ms(witness: Witness, name: str) -> float:
    return sum(one.until_ms - one.since_ms for one in witness.troubles if isinstance(one, Pause) and one.who == name)


def test_process_counts_as_paused_while_it_waits_for_a_cpu_but_not_while_it_sleeps(processes: list[Process]) -> None:
    asleep = processes[-1]
    until("all run", lambda: all(process.output for process in processes))
    until(
        "one sleeps", lambda: asleep.process and "(sleeping)" in Path(f"/proc/{asleep.process.pid}/status").read_text()
    )
    began_ms = boot_ms()
    with Witness(lambda: watched(processes)) as witness:
        until("the first has waited", lambda: paused_ms(witness, "first") > 300)
        processes[0].kill()
    assert paused_ms(witness, "first") > 300
    assert paused_ms(witness, "asleep") == 0
    assert all(began_ms < one.until_ms < boot_ms() for one in witness.troubles)
