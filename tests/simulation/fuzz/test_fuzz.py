"""Runs every fuzz target for a few seconds. A failing input is printed with the command that replays it.

``FUZZ_SECONDS`` sets the time per target and ``FUZZ_SEED`` the seed. The default is a short run with a fixed seed. Each
target runs in its own process, because a guided fuzzer takes over the process.
"""

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from simulation.fuzz.run import HANG_S, INPUT_BYTES_MAX, TARGETS, load, mutate, run_blind
from simulation.fuzz.source import Source

SECONDS = float(os.environ.get("FUZZ_SECONDS", "4"))
SEED = int(os.environ.get("FUZZ_SEED", "1"))
START_S = 120
"""The time allowed for imports, samples and shutdown on a busy machine."""
RUN = Path(__file__).with_name("run.py")


@pytest.mark.slow
@pytest.mark.timeout(SECONDS + START_S + HANG_S + 30)
@pytest.mark.parametrize("target", TARGETS)
def test_fuzzing_finds_no_crash_hang_or_wrong_result(target: str, tmp_path: Path) -> None:
    """Rejected input must produce a descriptive error, and accepted input must round-trip."""
    command = [sys.executable, str(RUN), target, "--seconds", f"{SECONDS:g}", "--seed", str(SEED)]
    # A guided fuzzer exits without deleting its temporary files.
    environ = {**os.environ, "TMPDIR": str(tmp_path)}
    done = subprocess.run(
        command, env=environ, capture_output=True, text=True, timeout=SECONDS + START_S + HANG_S, check=False
    )
    print(done.stdout[-500:])
    assert done.returncode == 0, (done.stdout + done.stderr)[-6_000:]


class Broken:
    """A deliberately faulty fuzz target."""

    SAMPLES = (b"sound",)

    def one_input(self, data: bytes) -> None:
        """Fail if the input contains the byte 0xff."""
        assert b"\xff" not in data, "the property"


def test_fuzzer_finds_failing_input_and_prints_replay_command(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(AssertionError, match="the property"):
        run_blind("broken", Broken(), 60, 1)
    printed = capsys.readouterr().err
    assert "python tests/simulation/fuzz/run.py broken --replay " in printed
    assert b"\xff" in bytes.fromhex(printed.split("--replay ")[1].split()[0])


@pytest.mark.parametrize("target", TARGETS)
def test_same_seed_generates_same_inputs(target: str) -> None:
    """Without atheris, the seed alone is enough to reproduce a failure."""
    samples = load(target).SAMPLES
    first, second = ([mutate(source, samples) for _ in range(50)] for source in (random.Random(7), random.Random(7)))
    assert first == second
    assert len(set(first)) > 1
    assert all(0 < len(data) <= INPUT_BYTES_MAX for data in samples)


def test_reading_past_the_end_of_the_fuzz_input_returns_zeros() -> None:
    """This behavior makes every byte string a valid fuzz input, and makes shorter inputs simpler."""
    source = Source(b"\x03")
    assert (source.whole(1, 10), source.whole(5, 9), source.take(4), source.text(3), source.chance(2)) == (
        4,
        5,
        b"",
        "",
        False,
    )
    assert Source(b"").cuts(b"abc") == [b"abc"]
    assert b"".join(Source(bytes(range(40))).cuts(b"abcdefgh")) == b"abcdefgh"
