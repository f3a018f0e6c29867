"""The async client closes no descriptor of an application that has its own, older uvloop."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from support.waiting import PATIENCE_S

PROGRAM = """
import asyncio, gc, os, socket, uvloop
import leaderlease

async def cancel_after(iterations, address):
    connecting = asyncio.create_task(leaderlease.connect(address).__aenter__())
    for _ in range(iterations):
        await asyncio.sleep(0)
    connecting.cancel()
    await asyncio.wait({connecting})
    for _ in range(10):
        await asyncio.sleep(0)

with socket.create_server(("127.0.0.1", 0)) as server:
    for iterations in range(30):
        uvloop.run(cancel_after(iterations, "127.0.0.1:%d" % server.getsockname()[1]))
        gc.collect()
print(uvloop.__version__)
"""


@pytest.mark.slow
def test_cancelled_connection_attempt_leaves_no_socket_that_closes_its_descriptor_again(tmp_path: Path) -> None:
    """Python warns of such a socket just before it closes the descriptor."""
    install = ["-m", "pip", "install", "--quiet", "--no-deps", f"--target={tmp_path}", "uvloop==0.22.1"]
    subprocess.run([sys.executable, *install], check=True, capture_output=True)
    done = subprocess.run(
        [sys.executable, "-W", "always::ResourceWarning", "-c", PROGRAM],
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
    )
    assert (done.stdout, done.stderr) == ("0.22.1\n", "")
