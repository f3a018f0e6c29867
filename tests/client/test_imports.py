"""What ``import leaderlease`` costs a program."""

import asyncio
import subprocess
import sys

from support.fakenode import FakeNode

HEAVY = "aiohttp click cryptography jwt kopf kubernetes prometheus_client rich sqlite3 yaml"
"""What nodes, the operator and the command line need, and a client does not."""


async def test_a_client_loads_only_what_it_needs(node: FakeNode) -> None:
    """Also once it has connected: a program that holds a lease does not pay for a node."""
    program = (
        "import sys, leaderlease, leaderlease.blocking, leaderlease.client.sdk; "
        "leaderlease.connect, leaderlease.Lease\n"
        f"with leaderlease.blocking.connect({node.endpoint!r}, wait=30): "
        f"print(*(name for name in {HEAVY!r}.split() if name in sys.modules), sep=',')"
    )
    command = [sys.executable, "-P", "-c", program]
    run = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=True)
    assert run.stdout.strip() == ""
