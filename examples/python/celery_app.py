"""Celery tasks that never run twice at the same time: celery --app celery_app worker

Each task makes its own client. That works in every pool, and the worker can start before the quorum.
For a periodic task, use `leaderlease.once_per` instead: see `leaderlease help schedulers`.
"""

import logging
from typing import Any

from celery import Celery

from leaderlease import ConnectionFailed, Denied, OutcomeUnknown, QuorumUnavailable, blocking

app = Celery("shop")
app.config_from_object("celeryconfig", silent=True)


@app.task(bind=True, max_retries=None)
def report(self: Any, name: str) -> int:
    """Write a report under a lease. Try again later if another task holds it, or the quorum does not answer."""
    try:
        with blocking.connect() as client:
            answer = client.try_acquire("shop/report", name)
            if isinstance(answer, Denied):
                raise self.retry(countdown=answer.retry_after or 1)
            with answer as lease:
                lease.check(need=0.2)  # before each act
                return lease.term
    except (ConnectionFailed, OutcomeUnknown, QuorumUnavailable) as error:
        logging.getLogger(__name__).warning("the report waits for the quorum: %s", error)
        raise self.retry(countdown=5) from error
