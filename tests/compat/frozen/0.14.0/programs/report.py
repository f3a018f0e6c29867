# jobs.py
import signal
import sys

from apscheduler.schedulers.blocking import BlockingScheduler
from apscheduler.triggers.cron import CronTrigger

import leaderlease

WHEN, ZONE = "30 2 * * *", "Europe/Berlin"
scheduler = BlockingScheduler(job_defaults={"misfire_grace_time": None})  # drops no late call


@scheduler.scheduled_job(CronTrigger.from_crontab(WHEN, ZONE))
@leaderlease.once_per(WHEN, "./jobs/report", timezone=ZONE)  # below the scheduler's decorator
def send_report():
    print("sending the report of", leaderlease.current_run().period, flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 would ignore the signal
    try:
        scheduler.start()
    finally:
        scheduler.shutdown()  # waits for running jobs
