"""Time from SIGKILL of ``leaderlease run`` to the next grant, and memory, with and without ``--release-on-death``.

    python bench/run.py

Starts three nodes on 127.0.0.1. The lease lasts 3 s, and the next candidate waits at another node.
"""

import asyncio
import os
import random
import re
import statistics
import sys
import tempfile
import time
from pathlib import Path

import leaderlease
from leaderlease.local.quorum import LocalQuorum
from leaderlease.run.processes import children

KILLS = 20


def pss_mib(pid: int) -> float:
    """Return the memory of a process, with its share of shared pages."""
    found = re.search(r"^Pss:\s+(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)
    assert found is not None
    return int(found[1]) / 1024


async def kill_once(endpoints: list[str], name: str, flags: list[str]) -> tuple[float, float]:
    """Return the milliseconds from the kill to the next grant, and the MiB of wrapper and watchdog before it."""
    command = [sys.executable, "-m", "leaderlease", "run", "-q", "--lease", name, "--duration", "3s", *flags]
    command += ["--endpoints", ",".join(endpoints), "--", "sh", "-c", "echo; exec sleep 600"]
    wrapper = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    assert wrapper.stdout is not None
    async with leaderlease.connect(endpoints[1]) as client:
        try:
            await wrapper.stdout.readline()
            waiting = asyncio.create_task(client.acquire(name, "next"))
            # At any moment between two renewals.
            await asyncio.sleep(0.2 + random.random())
            memory = sum(map(pss_mib, (wrapper.pid, *children(wrapper.pid))))
        finally:
            began = time.monotonic()
            wrapper.kill()
        await waiting
        elapsed_ms = (time.monotonic() - began) * 1000
    await wrapper.communicate()
    return elapsed_ms, memory


def main() -> None:
    """Measure and print."""
    with tempfile.TemporaryDirectory() as name, LocalQuorum(Path(name), 3) as quorum:
        for flags in ([], ["--release-on-death"]):
            names = [f"bench/run-{len(flags)}-{number}" for number in range(KILLS)]
            times, memory = zip(*(asyncio.run(kill_once(quorum.endpoints, one, flags)) for one in names), strict=True)
            print(
                f"{' '.join(flags) or 'default'}: next grant, ms: median {statistics.median(times):.0f}, "
                f"{min(times):.0f} to {max(times):.0f}; PSS {statistics.median(memory):.1f} MiB; "
                f"load average {os.getloadavg()[0]:.1f}"
            )


if __name__ == "__main__":
    main()
