"""Calls a job of ``once_per`` once a minute, and logs its steps. Like APScheduler, it calls it in a pool."""

import os
import signal
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from job_log import log, wait_if_held

import leaderlease

PERIOD_S = 60
JOB_S = float(os.environ["JOB_S"])


@leaderlease.once_per("* * * * *", "./jobs/report")
def report() -> None:
    run = leaderlease.current_run()
    wait_if_held()
    time.sleep(JOB_S)
    run.check(need=0.5)
    log("finished", period=run.period)


def call(period: int) -> None:
    log("tick", period=period)
    try:
        report()
    except Exception:
        traceback.print_exc()
        log("raised", period=period)


def stop(*_: object) -> None:
    log("sigterm")
    sys.exit()  # Python then waits for the calls in the pool.


signal.signal(signal.SIGTERM, stop)
pool = ThreadPoolExecutor()
tick = int(time.time()) // PERIOD_S * PERIOD_S
while True:
    tick += PERIOD_S
    time.sleep(max(0.0, tick - time.time()))
    pool.submit(call, tick)
