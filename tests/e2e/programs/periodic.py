"""Calls a job of ``once_per`` once a minute, and logs its steps. Like APScheduler, it calls it in a pool."""

import json
import logging
import os
import signal
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import leaderlease

PERIOD_S = 60
JOB_S = float(os.environ["JOB_S"])
STEP_S = 0.1
JOURNAL = Path(os.environ["JOURNAL"])


def log(event: str, **fields: object) -> None:
    with (JOURNAL / f"{os.environ['POD_UID']}.jsonl").open("a") as file:
        file.write(json.dumps({"event": event, "uid": os.environ["POD_UID"], **fields}) + "\n")


@leaderlease.once_per("* * * * *", "./jobs/report")
def report() -> None:
    run = leaderlease.current_run()
    is_held = (JOURNAL / "hold").exists()
    log("held" if is_held else "began", period=run.period)
    while is_held and (JOURNAL / "hold").exists():
        time.sleep(STEP_S)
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


logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s %(message)s")
signal.signal(signal.SIGTERM, stop)
pool = ThreadPoolExecutor()
tick = int(time.time()) // PERIOD_S * PERIOD_S
while True:
    tick += PERIOD_S
    time.sleep(max(0.0, tick - time.time()))
    pool.submit(call, tick)
