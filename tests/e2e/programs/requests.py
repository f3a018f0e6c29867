"""A standalone program for a pod: calls a Service over a new connection every 50 ms, and logs the results."""

import http.client
import json
import os
import signal
import sys
import threading
import time
from pathlib import Path

PERIOD_S = 0.05
TIMEOUT_S = 1.0
SERVICE = os.environ["SERVICE"]
"""host:port"""
JOURNAL = Path(os.environ["JOURNAL"]) / "requests.jsonl"


def ask(journal: int) -> None:
    """Send one request over a new connection."""
    at = time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6
    connection = http.client.HTTPConnection(SERVICE, timeout=TIMEOUT_S)
    try:
        connection.request("GET", "/")
        answer = connection.getresponse()
        who = answer.read().decode() if answer.status == 200 else ""
    except OSError, http.client.HTTPException:
        who = ""
    finally:
        connection.close()
    os.write(journal, (json.dumps({"at": at, "who": who}) + "\n").encode())


def main() -> None:
    """Send requests until SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    journal = os.open(JOURNAL, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)
    due = time.monotonic()
    while True:
        threading.Thread(target=ask, args=(journal,), daemon=True).start()
        due += PERIOD_S
        time.sleep(max(0.0, due - time.monotonic()))


if __name__ == "__main__":
    main()
