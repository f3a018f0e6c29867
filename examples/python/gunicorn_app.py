"""Gunicorn workers of which one leads: gunicorn --preload --workers 4 --config python:gunicorn_app gunicorn_app:app

With --preload the application is loaded before the workers are forked. A client works in the process that made it, so
each worker makes its own after the fork.
"""

import math
import os
import threading
from collections.abc import Callable, Iterable

from leaderlease import blocking

stop = threading.Event()
term = 0


def work(lease: blocking.Lease) -> None:
    """Lead until the lease is lost, somebody else should lead, or this worker ends."""
    global term
    term = lease.term
    try:
        while not stop.is_set() and not lease.ending.wait(0.1):
            lease.check(need=0.2)  # before each act
    finally:
        term = 0


def campaign() -> None:
    """Take part in the election for as long as this worker runs."""
    with blocking.connect(wait=math.inf) as client:  # nothing restarts this thread if it gives up
        blocking.elect(client, "shop/mails", f"worker-{os.getpid()}", on_started=work)


thread = threading.Thread(target=campaign, daemon=True)


def post_fork(server: object, worker: object) -> None:
    """Begin in the new worker; Gunicorn calls this."""
    thread.start()


def worker_exit(server: object, worker: object) -> None:
    """Release the lease, so that another worker leads at once; Gunicorn calls this."""
    stop.set()
    thread.join(5)


def app(environ: dict[str, object], start_response: Callable[..., object]) -> Iterable[bytes]:
    """Say which worker this is, and under which term it leads, or 0."""
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [f"{os.getpid()} {term}".encode()]
