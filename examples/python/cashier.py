"""Writes to the till, in one replica at a time."""

import os
import signal
import sys
from urllib.request import ProxyHandler, Request, build_opener

from leaderlease import blocking

TILL = os.environ.get("TILL_URL", "http://127.0.0.1:8080")
DIRECT = build_opener(ProxyHandler({}))  # ignores HTTP_PROXY


def write(term: int) -> str:
    """Send an amount and the term to the till."""
    try:
        with DIRECT.open(Request(TILL, b"10", {"Lease-Term": str(term)}, method="PUT"), timeout=1):
            return "writing"
    except OSError as error:
        return f"cannot write: {error}"


def work(lease: blocking.Lease) -> None:
    """Write twice a second until the lease ends."""
    shown = ""
    while not lease.ending.wait(0.5):
        lease.check(need=1)  # raises LeaseLost unless 1 s remains
        result = write(lease.term)
        if result != shown:
            print(f"{lease.identity} leads with term {lease.term}: {result}", flush=True)
            shown = result


if __name__ == "__main__":
    name = os.environ["POD_NAME"]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # releases the lease
    with blocking.connect(wait=30) as client:
        print(f"{name} is a candidate", flush=True)
        blocking.elect(client, "tutorial/cashier", name, on_started=work, duration="5s")
