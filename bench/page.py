"""What the web page costs with few and with many leases or jobs: ``make bench-page``.

Each checkout has three nodes with TLS and a ``leaderlease ui`` of its own, and all are measured in the same seconds. A
tab polls as the page's script does. ``tests/integration/cli/ui/test_browser_scale.py`` times the browser.
"""

import argparse
import asyncio
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

from checkouts import add_checkouts, cpu_s, environments, millicores
from once_per import add_jobs

import leaderlease
from leaderlease.cli.bench.sessions import CA_FILE, tls_options
from leaderlease.local.quorum import LocalQuorum
from support.ui import Tab, Ui

COUNTS = (10, 10_000)
BATCH = 100
POLL_S = 0.5
SETTLE_S = 3


async def add_leases(client: leaderlease.Client, count: int) -> None:
    """Hold leases that need no renewal during the measurement."""
    for first in range(0, count, BATCH):
        names = (f"team-{number % 100}/lease-{number}" for number in range(first, min(count, first + BATCH)))
        await asyncio.gather(*(client.acquire(name, "bench", duration="1h") for name in names))


KINDS = {"leases": add_leases, "jobs": add_jobs}


@contextlib.contextmanager
def new_site(environment: dict[str, str]) -> Iterator[tuple[LocalQuorum, Ui, Path]]:
    """Yield the nodes and the page of a checkout, and their CA."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        with patch.dict(os.environ, environment, clear=True):
            quorum = stack.enter_context(LocalQuorum(folder, options=tls_options(folder)))
            ui = stack.enter_context(Ui(folder, quorum.endpoints, "--tls-ca", folder / CA_FILE))
        yield quorum, ui, folder / CA_FILE


async def keep_open(tab: Tab) -> None:
    """Poll until cancelled."""
    while True:
        await asyncio.to_thread(tab.poll)
        if tab.state["phase"] != "live":
            print(f"the page is {tab.state['phase']}", file=sys.stderr)
        await asyncio.sleep(POLL_S)


async def measure(kind: str, count: int, checkouts: dict[str, dict[str, str]], seconds: float) -> None:
    """Print the CPU time of the first list, and that of each process while the page is closed and while it is open."""
    async with contextlib.AsyncExitStack() as stack:
        tabs, processes = {}, {}
        for name, environment in checkouts.items():
            quorum, ui, ca = stack.enter_context(new_site(environment))
            connection = leaderlease.connect(quorum.endpoints, tls=(None, None, ca), timeout=60)
            await KINDS[kind](await stack.enter_async_context(connection), count)
            tabs[name] = Tab(ui)
            processes |= {(name, "ui"): ui.process} | {(name, node.name): node.process for node in quorum.nodes}
        await asyncio.sleep(SETTLE_S)
        closed = await asyncio.to_thread(millicores, processes, seconds / 6)
        for name, tab in tabs.items():
            own = [process for key, process in processes.items() if key[0] == name]
            began_s, before_s = time.monotonic(), sum(map(cpu_s, own))
            await asyncio.to_thread(tab.until, "live")
            print(
                f"{count:,} {kind}, {name}: first list after {time.monotonic() - began_s:.2f} s, with "
                f"{sum(map(cpu_s, own)) - before_s:.2f} s of CPU; load average {os.getloadavg()[0]:.1f}"
            )
            stack.callback(asyncio.create_task(keep_open(tab)).cancel)
        await asyncio.sleep(SETTLE_S)
        opened = await asyncio.to_thread(millicores, processes, seconds)
        for name in checkouts:
            used = (f"{key[1]} {closed[key]:.1f} and {opened[key]:.1f}" for key in processes if key[0] == name)
            print(f"{count:,} {kind}, {name}: millicores while closed and open: {', '.join(used)}", flush=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=60, help="for which the page is open")
    parser.add_argument("--kind", choices=KINDS, action="append", help="default: all")
    parser.add_argument("--count", type=int, action="append", help=f"default: {COUNTS}")
    add_checkouts(parser)
    arguments = parser.parse_args()
    for kind in arguments.kind or KINDS:
        for count in arguments.count or COUNTS:
            asyncio.run(measure(kind, count, environments(arguments.beside), arguments.seconds))


if __name__ == "__main__":
    main()
