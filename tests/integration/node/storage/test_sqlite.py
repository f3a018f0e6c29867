"""The SQLite storage in a process that is killed, or whose disk is full."""

import random
import subprocess
import sys
from pathlib import Path

from leaderlease.local.quorum import die_with_parent
from leaderlease.node.storage.inspect import inspect
from support.disks import Owner, record

WRITER = Path(__file__).parents[3] / "support" / "acknowledging_writer.py"


def test_sigkill_during_writes_loses_no_acknowledged_record(owner: Owner, directory: Path) -> None:
    """The writer is killed three times, and each time all records acknowledged so far must be on disk."""
    acknowledged: dict[str, int] = {}
    randomness = random.Random(3)
    first = 0
    for boot in range(1, 4):
        with subprocess.Popen(
            [sys.executable, str(WRITER), str(directory), str(first)],
            stdout=subprocess.PIPE,
            text=True,
            preexec_fn=die_with_parent(),
        ) as process:
            assert process.stdout is not None
            for _ in range(randomness.randrange(200, 2000)):
                _note(acknowledged, process.stdout.readline())
            process.kill()
            for line in process.stdout:
                _note(acknowledged, line)
        found = inspect(directory)
        assert found.problems == ()
        assert found.identity is not None
        assert found.identity.boot.incarnation == boot
        stored = {one.key: one.accepted.counter for one in found.registers}
        assert all(stored[key] >= counter for key, counter in acknowledged.items())
        assert all(one == record(one.key, one.accepted.counter) for one in found.registers)
        first = max(stored.values())
    storage = owner.open(directory)
    assert storage.identity.boot.incarnation == 4
    storage.close()


def test_storage_does_not_resume_writing_when_space_is_freed_on_a_full_disk(directory: Path) -> None:
    """R9: a real write error is reported once. Earlier records survive, and no later write is acknowledged."""
    process = subprocess.run(
        [sys.executable, str(WRITER), str(directory), "0", "400000"], capture_output=True, text=True, check=True
    )
    *lines, failed, closed = process.stdout.splitlines()
    assert failed.startswith(f"failed: {directory}: ")
    assert closed == "closed"
    acknowledged: dict[str, int] = {}
    for line in lines:
        _note(acknowledged, line)
    assert acknowledged
    found = inspect(directory)
    assert found.problems == ()
    stored = {one.key: one.accepted.counter for one in found.registers}
    assert all(stored[key] >= counter for key, counter in acknowledged.items())


def _note(acknowledged: dict[str, int], line: str) -> None:
    key, counter = line.split()
    acknowledged[key] = int(counter)
