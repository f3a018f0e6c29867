"""The Python SDK beside the libraries. It asks the nodes themselves. See ../../README.md."""

import json
import os
import sys
import time
from pathlib import Path

import leaderlease
from leaderlease import blocking

POLL_S = 0.02
SCENARIO = json.loads(sys.argv[1])
NAME = f"test/{SCENARIO['name']}"


def emit(event, **content):
    print(json.dumps({"event": event, "at_ms": time.time() * 1000, **content}), flush=True)


def work(lease, **content):
    emit("start", term=lease.term, shard=0, **content)
    while not Path(SCENARIO["gate"]).exists():
        lease.check()
        time.sleep(POLL_S)
    emit("end", term=lease.term, shard=0)


if SCENARIO["use"] == "job":
    jobs = leaderlease.Jobs()
    jobs.add(SCENARIO["schedule"], NAME, lambda run: work(run, tick=run.period))
    jobs.run()
else:
    with blocking.connect() as client:
        identity = f"python-{os.getpid()}"
        if SCENARIO["use"] == "leader":
            with client.lead(NAME, identity) as lease:
                work(lease)
        else:
            with client.slot(NAME, SCENARIO["limit"], identity) as lease:
                work(lease, slot=int(lease.name.rpartition("/")[2]))
emit("returned")
