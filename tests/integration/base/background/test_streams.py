"""Logging to stderr never blocks, counts dropped lines and prevents log injection."""

import logging
import os
import re
import subprocess
from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.base.background.log_queue import LINES_MAX
from leaderlease.cli import log_to_stderr
from support.pipes import Pipe
from support.tables import first_in_ci
from support.waiting import PATIENCE_S

Python = Callable[..., Any]
BEGIN = """
import asyncio, logging, sys, warnings
from leaderlease.base.background.log_queue import dropped_lines
from leaderlease.cli import log_to_stderr
log_to_stderr("info")
"""
EVERY_WAY = """
logging.getLogger("library").info("by logging")
print("by print", file=sys.stderr, flush=True)
warnings.warn("by warnings")
async def main():
    asyncio.get_running_loop().call_soon(lambda: 1 / 0)
    await asyncio.sleep(0)
asyncio.run(main())
print("done", flush=True)
input()
"""
FLOOD = """
for number in range(3_000):
    print(number, file=sys.stderr)
print(dropped_lines(), flush=True)
input()
print("after", file=sys.stderr)
"""


@pytest.mark.parametrize(
    "is_blocking", first_in_ci([True, False]), ids=["blocking", "made non-blocking by another process"]
)
def test_writes_to_full_stderr_pipe_do_not_block_and_arrive_in_order(
    python: Python, pipe: Pipe, is_blocking: bool
) -> None:
    os.set_blocking(pipe.inlet, is_blocking)
    pipe.fill()
    process = python("-c", BEGIN + EVERY_WAY, stderr=pipe.inlet)
    assert process.stdout.readline() == "done\n"
    assert os.get_blocking(pipe.inlet) is is_blocking
    pipe.until("ZeroDivisionError")
    assert re.search("by logging.*by print.*by warnings.*asyncio", " ".join(pipe.lines()))


@pytest.mark.slow
def test_lines_are_dropped_and_counted_when_the_log_queue_is_full(python: Python, pipe: Pipe) -> None:
    pipe.fill()
    process = python("-c", BEGIN + FLOOD, stderr=pipe.inlet)
    assert int(process.stdout.readline()) == 3_000 - LINES_MAX
    notice = pipe.until("dropped")
    assert str(3_000 - LINES_MAX) in notice
    process.communicate("\n", timeout=PATIENCE_S)
    assert pipe.lines() == [*map(str, range(LINES_MAX)), notice, "after"]


@pytest.mark.slow
@pytest.mark.parametrize(("ending", "code"), [("sys.exit(3)", 3), ("1 / 0", 1)])
def test_process_exits_with_correct_code_when_stderr_pipe_is_full(
    python: Python, pipe: Pipe, ending: str, code: int
) -> None:
    pipe.fill()
    assert python("-c", f"{BEGIN}logging.error('last')\n{ending}", stderr=pipe.inlet).wait(PATIENCE_S) == code


@pytest.mark.slow
def test_queued_lines_are_flushed_before_exit(python: Python) -> None:
    never_wait = "from leaderlease.base.background import worker; worker.BRIEF_S = 0\n"
    script = f"{BEGIN}{never_wait}for number in range(500): print(number, file=sys.stderr)"
    assert python("-c", script, stderr=subprocess.PIPE).communicate()[1].split() == [*map(str, range(500))]


@pytest.mark.slow
def test_line_written_to_closed_pipe_counts_as_dropped(python: Python) -> None:
    script = f"{BEGIN}input(); logging.error('x'); sys.stderr.buffer._backlog.worker.join(60); print(dropped_lines())"
    process = python("-c", script, stderr=subprocess.PIPE)
    process.stderr.close()
    print(file=process.stdin, flush=True)
    assert (process.stdout.readline(), process.wait(PATIENCE_S)) == ("1\n", 0)


@pytest.mark.parametrize("separator", ["\n", "\r", "\r\n", "\x0b", "\x85", "\u2028", "\x1b[1G"])
def test_control_characters_in_message_or_exception_cannot_forge_log_line(
    separator: str, capsys: pytest.CaptureFixture[str]
) -> None:
    log_to_stderr("info")
    text = f"bob{separator}FORGED"
    logging.getLogger("library").error("in favour of %s", text, exc_info=ValueError(text))
    first, *rest = capsys.readouterr().err.splitlines()
    assert first.endswith("FORGED")
    assert rest
    assert all(line.startswith("  ") for line in rest)
    assert "".join([first, *rest]).isprintable()
