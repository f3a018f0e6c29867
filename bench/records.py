"""Measures what the records of scheduled jobs cost a node in memory and in a scrape: ``python bench/records.py``.

Three nodes store a start and a success for each job. No key is locked, so only the records count.
"""

import asyncio
import statistics
import tempfile
import time
import urllib.request
from pathlib import Path

from leaderlease.cli.bench.scenarios import cpu_seconds, rss_mib
from leaderlease.client.queries import raise_record
from leaderlease.client.sdk import TIMEOUT_S, Client
from leaderlease.local.quorum import LocalNode, LocalQuorum
from leaderlease.wire.session.job_records import JOBS_MAX, SUCCEEDED

SCRAPES = 21


async def _record(endpoints: list[str], name: str) -> None:
    async with Client(endpoints) as client:
        await client.declare(name, keys=True)
        for number in range(JOBS_MAX):
            for step in (1, SUCCEEDED):
                job = f"{name}/report-{number:04}"
                await raise_record(
                    client, job, start_s=int(time.time()) // 86_400 * 86_400, step=step, timeout_s=TIMEOUT_S
                )


def _report(node: LocalNode, records: int) -> None:
    before_mib, before_s = rss_mib(node), cpu_seconds([node])
    times_ms = []
    for _ in range(SCRAPES):
        time.sleep(0.2)  # A node delays a scrape that follows another at once.
        began_s = time.perf_counter()
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/metrics") as answer:
            text = answer.read()
        times_ms.append((time.perf_counter() - began_s) * 1_000)
    cpu_ms = (cpu_seconds([node]) - before_s) * 1_000 / SCRAPES
    series = sum(not line.startswith(b"#") for line in text.splitlines())
    print(
        f"{records} records: {before_mib:.1f} MiB, and {rss_mib(node):.1f} MiB after scrapes; a scrape has {series} "
        f"series and {len(text) / 1_000:.0f} kB, and takes {statistics.median(times_ms):.0f} ms "
        f"({cpu_ms:.0f} ms of CPU time)",
        flush=True,
    )


def main() -> None:
    """Print one line for a node without records, and one after each full set."""
    with tempfile.TemporaryDirectory(prefix="leaderlease-records-") as folder, LocalQuorum(Path(folder)) as quorum:
        _report(quorum.nodes[0], 0)
        for count, name in enumerate(("shop/jobs", "team/jobs"), start=1):
            asyncio.run(_record(quorum.endpoints[:1], name))
            _report(quorum.nodes[0], count * JOBS_MAX)


if __name__ == "__main__":
    main()
