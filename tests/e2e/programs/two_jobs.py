"""Runs a long and a frequent job with ``Jobs``, and logs their steps. Only ``jobs.run()`` handles signals."""

import os
import signal
import threading
import time

from job_log import log, wait_if_held

import leaderlease

jobs = leaderlease.Jobs()


@jobs.every(os.environ["REPORT"], "./jobs/report", timezone=os.environ.get("ZONE"))
def report(run: leaderlease.Run) -> None:
    fields = {"job": "report", "period": run.period, "term": run.term}
    log("began", **fields)
    wait_if_held(**fields)
    time.sleep(float(os.environ["JOB_S"]))
    run.check(need=0.5)
    log("finished", **fields)


@jobs.every(os.environ["PULSE"], "./jobs/pulse")
async def pulse(run: leaderlease.Run) -> None:
    fields = {"job": "pulse", "period": run.period, "term": run.term}
    log("began", **fields)
    run.check(need=0.5)
    log("finished", **fields)


def log_sigterm() -> None:
    if os.read(signals, 1)[0] == signal.SIGTERM:
        log("sigterm")


# Python writes here only if the signal has a handler, so this does not help process 1 to get it.
signals, wakeup = os.pipe()
os.set_blocking(wakeup, False)
signal.set_wakeup_fd(wakeup)
threading.Thread(target=log_sigterm, daemon=True).start()

log("started", pid=os.getpid())
jobs.run()
log("stopped")
