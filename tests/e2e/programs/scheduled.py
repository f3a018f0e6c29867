"""Runs one job after another under an ``Elector`` that is given only the name, and logs each as ``Work`` expects."""

import json
import os
import signal
import sys
import threading
import time
import traceback
from pathlib import Path

import leaderlease

JOB_MS = float(os.environ["JOB_S"]) * 1000
STEP_S = 0.1
LOG = Path(os.environ["JOURNAL"], f"{os.environ['POD_UID']}.work")

leader = leaderlease.Elector(f"{os.environ['POD_NAMESPACE']}/app")


def now_ms() -> float:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


@leader.only
def job() -> None:
    began_ms = now_ms()
    fields = {"pod": leader.lease.identity, "uid": os.environ["POD_UID"], "term": leader.lease.term}
    is_last = False
    while not is_last:
        time.sleep(STEP_S)
        worked_ms = now_ms()
        leader.lease.check()
        is_last = worked_ms > began_ms + JOB_MS
        times = {"began_ms": began_ms, "worked_ms": worked_ms, "ended_ms": worked_ms if is_last else 0.0}
        with LOG.open("a") as file:
            file.write(json.dumps({**fields, **times, "led_to_the_end": is_last}) + "\n")


def schedule() -> None:
    while True:
        try:
            job()
        except leaderlease.LeaderLeaseError:
            traceback.print_exc()
        time.sleep(STEP_S)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
leader.start()
threading.Thread(target=schedule, daemon=True).start()  # Only the Elector makes the exit wait for the job.
threading.Event().wait()
