"""A Flask application whose scheduled job runs in one Gunicorn worker of one replica.

gunicorn --preload --workers 2 --config python:gunicorn_app gunicorn_app:app
"""

from apscheduler.schedulers.background import BackgroundScheduler
from flask import Flask

import leaderlease

app = Flask(__name__)
leader = leaderlease.Elector("shop/mails")
scheduler = BackgroundScheduler()
timeout = graceful_timeout = 120  # Gunicorn's settings: longer than the longest job


@scheduler.scheduled_job("cron", second="*/5")
@leader.only
def send_reminders() -> None:
    """Do the work. An exception ends only this call."""
    leader.lease.check(need=0.5)  # before each act
    print("sending reminders under term", leader.lease.term, flush=True)


@app.get("/")
def status() -> dict[str, bool]:
    """Say whether this worker leads."""
    return {"is_leader": leader.is_leader}


def post_worker_init(worker: object) -> None:
    """Start in each worker, and never in the master. Gunicorn calls this."""
    leader.start()
    scheduler.start()


def worker_exit(server: object, worker: object) -> None:
    """Wait for a running job, and hand over. Gunicorn calls this."""
    leader.close()
