"""The dependencies that ``import leaderlease`` loads."""

import asyncio
import subprocess
import sys

from support.fakenode import FakeNode

HEAVY = (
    "aiohttp click cryptography jwt kopf kubernetes prometheus_client rich sqlite3 yaml "
    "leaderlease.client.shards.balancer"
)
"""Modules that only the nodes, the operator, the CLI and users of shards need."""


async def test_importing_sdk_does_not_load_heavy_dependencies(node: FakeNode) -> None:
    program = (
        "import sys, leaderlease, leaderlease.blocking, leaderlease.client.sdk; "
        "leaderlease.connect, leaderlease.Lease\n"
        f"with leaderlease.blocking.connect({node.endpoint!r}, wait=30): "
        f"print(*(name for name in {HEAVY!r}.split() if name in sys.modules), sep=',')"
    )
    command = [sys.executable, "-P", "-c", program]
    run = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=True)
    assert run.stdout.strip() == ""


def test_job_with_a_length_does_not_load_the_library_for_cron_expressions() -> None:
    program = "import sys, leaderlease; leaderlease.once_per('1h', 'shop/jobs/a')(lambda: 0).__wrapped__()\n"
    command = [sys.executable, "-P", "-c", program + "print('cronsim' in sys.modules)"]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "False\n"
