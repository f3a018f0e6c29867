"""A Flask application whose nightly job runs on one replica. This file is also Gunicorn's configuration.

gunicorn --preload --workers 2 --config python:gunicorn_app gunicorn_app:app
"""

from flask import Flask

import leaderlease

app = Flask(__name__)
jobs = leaderlease.Jobs()


@jobs.every("30 2 * * *", "./jobs/report", timezone="Europe/Berlin")
def report(run: leaderlease.Run) -> None:
    """Do the work. An exception is the result of the tick."""
    run.check(need=0.5)  # before each action
    print("sending the report of", run.tick, flush=True)


@app.get("/")
def home() -> str:
    """Answer in every worker."""
    return "ok"


def post_worker_init(worker: object) -> None:
    """Start in each worker, and never in the master. Gunicorn calls this."""
    jobs.start()
