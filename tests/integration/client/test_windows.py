"""The SDK on platforms without POSIX-only modules and functions, such as Windows."""

import asyncio
import subprocess
import sys

import pytest

from support.fakenode import FakeQuorum

PROGRAM = """
import asyncio.subprocess, os, signal, ssl, sys, time

for module in ("fcntl", "grp", "pwd", "resource", "termios", "uvloop"):
    sys.modules[module] = None
for home, beginnings in ((time, ("CLOCK_", "clock_")), (os, ("fork", "getuid", "killpg", "register_at_fork"))):
    for name in [name for name in dir(home) if name.startswith(beginnings)]:
        delattr(home, name)
for name in ("SIGHUP", "SIGKILL", "SIGPIPE", "SIGQUIT", "SIGUSR1"):
    delattr(signal, name)

import leaderlease
from leaderlease import blocking

async def main():
    async with leaderlease.connect(sys.argv[1]) as client, client.lead("shop/billing", "alice") as lease:
        lease.check()
        assert await client.verify("shop/billing", lease.term)

asyncio.run(main())
with blocking.connect(sys.argv[1]) as client, client.lead("shop/billing", "alice") as lease:
    lease.check()
    print("led under term", lease.term)
"""


@pytest.mark.slow
async def test_async_and_blocking_clients_work_without_posix_only_features(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, node.endpoint, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    out, errors = await process.communicate()
    assert (out.decode().strip(), errors.decode()) == ("led under term 2", "")
