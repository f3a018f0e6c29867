"""A Flask application whose nightly job runs on one replica. This file is also Gunicorn's configuration.

gunicorn --preload --workers 2 --config python:gunicorn_app gunicorn_app:app
"""

from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.cron import CronTrigger
from flask import Flask

import leaderlease

WHEN, ZONE = "30 2 * * *", "Europe/Berlin"
app = Flask(__name__)
scheduler = BackgroundScheduler(job_defaults={"misfire_grace_time": None})  # drops no late call
timeout = graceful_timeout = 120  # Gunicorn's settings: longer than the longest job


@scheduler.scheduled_job(CronTrigger.from_crontab(WHEN, ZONE))
@leaderlease.once_per(WHEN, "./jobs/report", timezone=ZONE)
def send_report() -> None:
    """Do the work. An exception ends the period as a failure."""
    run = leaderlease.current_run()
    run.check(need=0.5)  # before each act
    print("sending the report of", run.period, flush=True)


@app.get("/")
def home() -> str:
    """Answer in every worker."""
    return "ok"


def post_worker_init(worker: object) -> None:
    """Start in each worker, and never in the master. Gunicorn calls this."""
    scheduler.start()
