"""Children of the plugin end with it."""

import os
import signal
import subprocess
import sys

import pytest

from leaderlease.cli.plugin.child_processes import child
from support.waiting import PATIENCE_S

SLEEPER = "import signal, sys; pipe = open(sys.argv[1], 'w'); print(file=pipe, flush=True); signal.pause()"
"""Keeps a FIFO open for as long as it runs, so that the test sees its end."""
PARENT = """
import asyncio, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)
from leaderlease.cli.plugin.child_processes import child
async def main():
    async with child(sys.executable, "-c", *sys.argv[1:]):
        print("started", flush=True)
        await asyncio.Event().wait()
asyncio.run(main())
"""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda number: number.name)
def test_child_ends_when_a_signal_ends_its_parent(tmp_path, number: signal.Signals) -> None:
    fifo = tmp_path / "alive"
    os.mkfifo(fifo)
    command = [sys.executable, "-c", PARENT, SLEEPER, str(fifo)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as parent, fifo.open() as alive:
        assert alive.readline() == "\n"
        assert parent.stdout is not None
        assert parent.stdout.readline() == b"started\n"
        parent.send_signal(number)
        assert parent.wait(PATIENCE_S) == -number
        assert alive.read() == ""


async def test_child_ends_with_its_block() -> None:
    async with child(sys.executable, "-c", "import signal; signal.pause()") as process:
        assert process.returncode is None
    assert await process.wait() == -signal.SIGKILL
