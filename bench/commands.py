"""CPU time of everyday commands, including the start of Python: ``make bench-commands``.

One node serves them. The commands take turns, and the first turn, which compiles the modules, does not count.
"""

import argparse
import asyncio
import resource
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from checkouts import add_checkouts, environments

import leaderlease
from leaderlease.local.quorum import LocalQuorum

TURNS = 9
LEASES = 10_000
LIST_TURNS = 3
BATCH = 100
PLUGIN_GET = """
import sys
from leaderlease.cli import connection, root
get = sys.modules[root.get_command(None, "get").callback.__module__]
get._show_list(connection.Connection((sys.argv[1],) * 3, None, 60, has_all_nodes=True), "", "json")
"""
"""The plugin's ``get`` without kubectl. It asks each of three nodes for its candidates."""


def cpu_ms(words: list[str], environment: dict[str, str]) -> float:
    """Run a command, and return the CPU time of the process and its children."""

    def used_ms() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return (usage.ru_utime + usage.ru_stime) * 1000

    before_ms = used_ms()
    subprocess.run(words, env=environment, check=True, capture_output=True)
    return used_ms() - before_ms


def measure(
    commands: dict[str, list[str]],
    checkouts: dict[str, dict[str, str]],
    turns: int,
    programs: dict[str, list[str]] | None = None,
) -> None:
    """Print the median time of each command in each checkout. The commands are arguments of Python, or ``programs``."""
    times: dict[tuple[str, str], list[float]] = {(title, name): [] for title in commands for name in checkouts}
    for _ in range(turns + 1):
        for (title, name), found in times.items():
            program = programs[name] if programs else [sys.executable]
            found.append(cpu_ms([*program, *commands[title]], checkouts[name]))
    for title in commands:
        medians = (f"{statistics.median(times[title, name][1:]):6.1f} ms {name}" for name in checkouts)
        print(f"{title:32}", *medians, flush=True)


async def measure_lists(endpoints: str, checkouts: dict[str, dict[str, str]]) -> None:
    """Hold many leases, and measure their list."""
    get = ["-m", "leaderlease", "get", "--endpoints", endpoints, "--timeout", "60s", "-o"]
    commands = {f"get -o {output}, {LEASES:,} leases": [*get, output] for output in ("json", "yaml")}
    commands[f"the plugin's get, {LEASES:,} leases"] = ["-c", PLUGIN_GET, endpoints]
    async with leaderlease.connect(endpoints, timeout=60) as client:
        held = []
        for first in range(0, LEASES, BATCH):
            names = (f"shop/lease-{number}" for number in range(first, first + BATCH))
            held += await asyncio.gather(*(client.acquire(name, "bench", duration="600s") for name in names))
        await asyncio.to_thread(measure, commands, checkouts, LIST_TURNS)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    add_checkouts(parser)
    checkouts = environments(parser.parse_args().beside)
    with tempfile.TemporaryDirectory() as folder:
        quorum = LocalQuorum(Path(folder), 1)
        try:
            quorum.start()
            (endpoints,) = quorum.endpoints
            program, at = ["-m", "leaderlease"], ["--endpoints", endpoints]
            commands = {
                "Python and the libraries": ["-c", "import asyncio, click, msgspec, ssl"],
                "--help": [*program, "--help"],
                "get": [*program, "get", *at],
                "run -- true": [*program, "run", *at, "--lease", "shop/run", "--", "true"],
            }
            measure(commands, checkouts, TURNS)
            asyncio.run(measure_lists(endpoints, checkouts))
        finally:
            quorum.stop()


if __name__ == "__main__":
    main()
