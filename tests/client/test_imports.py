"""What ``import leaderlease`` costs a program."""

import subprocess
import sys

HEAVY = "aiohttp click cryptography jwt kopf kubernetes prometheus_client rich sqlite3 yaml"
"""What nodes, the operator and the command line need, and a client does not."""


def test_a_client_loads_only_what_it_needs() -> None:
    """Also once it has connected: a program that holds a lease does not pay for a node."""
    program = (
        "import sys, leaderlease, leaderlease.blocking, leaderlease.client.sdk; "
        "leaderlease.connect, leaderlease.Lease; "
        f"print(*(name for name in {HEAVY!r}.split() if name in sys.modules), sep=',')"
    )
    run = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=True)
    assert run.stdout.strip() == ""
