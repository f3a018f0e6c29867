"""Everything that a process with a JSON log writes is a whole JSON record."""

import select
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.base.background.json_log import CUT, SHARED_LINE_BYTES_MAX, JsonLog
from leaderlease.base.background.log_queue import LINES_MAX
from support.json_logs import Record, having, records
from support.pipes import Pipe
from support.waiting import PATIENCE_S

BEGIN = """
import asyncio, logging, os, sys, threading, time, warnings
from leaderlease.base.background import json_log
from leaderlease.base.background.worker import Worker
from leaderlease.cli import log_to_stderr
json_log.start()
log_to_stderr("info")
"""
EVERY_WAY = """
os.environ["TZ"] = "EAST-9"
time.tzset()
library = logging.getLogger("library")
library.handle(logging.makeLogRecord({"name": "clock", "levelno": 20, "created": 1.5}))
library.debug("hidden")
library.log(25, "own level", extra={"term": "spring"})
library.info("%d", "not a number")
print("by", "print")
sys.stderr.buffer.write(b"by bytes \\xff\\n")
warnings.warn("by warnings")
def fail(where):
    raise ValueError(where)
async def main():
    asyncio.get_running_loop().call_soon(fail, "in a callback")
    await asyncio.sleep(0)
asyncio.run(main())
thread = threading.Thread(target=fail, args=["in a thread"])
thread.start()
thread.join()
worker = Worker("test")
worker.submit(lambda: fail("in a job"))
worker.join(60)
class Broken(str):
    def __del__(self):
        raise ValueError(str(self))
Broken("in a finalizer")
print("without a newline", end="", file=sys.stderr)
fail("in main, token=hunter2")
"""


@pytest.fixture(scope="module")
def log() -> list[Record]:
    ran = subprocess.run([sys.executable, "-c", BEGIN + EVERY_WAY], capture_output=True, text=True, timeout=PATIENCE_S)
    assert (ran.returncode, ran.stdout) == (1, "")
    assert "hunter2" not in ran.stderr
    return records(ran.stderr)


@pytest.mark.parametrize(
    ("logger", "level", "key", "text"),
    [
        ("clock", "info", "ts", "1970-01-01T00:00:01.500000Z"),
        ("library", "info", "msg", "own level"),
        ("stdout", "info", "msg", "by print"),
        ("stderr", "warning", "msg", "by bytes \\xff"),
        ("stderr", "warning", "msg", "without a newline"),
        ("stderr", "warning", "msg", "\nValueError: in a job"),
        ("py.warnings", "warning", "msg", "by warnings"),
        ("asyncio", "error", "traceback", "ValueError: in a callback"),
        ("python", "error", "traceback", "TypeError"),
        ("python", "error", "traceback", "ValueError: in a thread"),
        ("python", "error", "traceback", "ValueError: in a finalizer"),
        ("python", "critical", "traceback", "ValueError: in main"),
    ],
)
def test_each_kind_of_output_becomes_one_record(
    log: list[Record], logger: str, level: str, key: str, text: str
) -> None:
    assert sum(text in one.get(key, "") for one in having(log, logger=logger, level=level)) == 1, log


def test_error_during_interpreter_shutdown_is_a_record(python: Callable[..., Any]) -> None:
    process = python("-c", f"{BEGIN}class Broken:\n def __del__(self): 1 / 0\nkept = Broken()", stderr=subprocess.PIPE)
    (record,) = records(process.communicate(timeout=PATIENCE_S)[1])
    assert "ZeroDivisionError" in record["msg"]


def test_log_level_applies(log: list[Record]) -> None:
    assert not having(log, msg="hidden")


@pytest.mark.slow
def test_full_queue_drops_whole_records_and_reports_them(python: Callable[..., Any], pipe: Pipe) -> None:
    pipe.fill()
    flood = "for number in range(3_000): logging.info('%d\\nmore', number)\nos.write(1, b'done\\n')\ninput()"
    process = python("-c", BEGIN + flood, stderr=pipe.inlet)
    assert process.stdout.readline() == "done\n"
    pipe.until("dropped")
    *kept, notice = records("\n".join(pipe.lines()))
    assert [one["msg"] for one in kept] == [f"{number}\nmore" for number in range(LINES_MAX)]
    assert str(3_000 - LINES_MAX) in notice["msg"]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ('a\n{"b": "\\ü😀"}', 'a\n{"b": "\\ü😀"}'),
        ("a\r\x1b\x00\x85\u2028\ud800", r"a\r\x1b\x00\x85\u2028\ud800"),
        ('"password=hunter2"', '"password=***"'),
        ("key -----BEGIN PRIVATE KEY-----\n" + "A" * 9_000, "key ***"),
    ],
    ids=["quotes", "control characters", "password", "long key"],
)
def test_text_cannot_break_a_line_or_show_a_secret(text: str, shown: str) -> None:
    line = JsonLog(SHARED_LINE_BYTES_MAX).encode(20, "test", text, fields={"holder": text})
    (record,) = records(line.decode("ascii"))
    assert record["msg"] == record["holder"] == shown


@pytest.mark.parametrize("letter", ["a", '"', "😀"])
def test_long_record_keeps_both_ends_and_fits_one_pipe_write(letter: str) -> None:
    text = f"<{letter * 50_000}>"
    line = JsonLog(SHARED_LINE_BYTES_MAX).encode(20, "test", text, fields={"lease": "a/b", "traceback": text})
    assert len(line) <= select.PIPE_BUF
    (record,) = having(records(line.decode()), lease="a/b")
    assert record["msg"].replace(letter, "") == record["traceback"].replace(letter, "") == f"<{CUT}>"
