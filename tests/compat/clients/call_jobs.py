"""Calls daily jobs at a given time, and prints the name and the period of each call that has started its job.

Arguments: the Unix time, and ``NAME=ENDING`` for each call. The endings are ``return``, ``raise`` and ``exit``.
"""

import json
import sys
from contextlib import suppress

import time_machine

import leaderlease

started = []


class JobError(Exception):
    pass


def job() -> None:
    """Do what the current call says. A parameter would need ``ignore``, which the release before lacks."""
    started.append((name, leaderlease.current_run().period))
    if ending == "raise":
        raise JobError
    if ending == "exit":
        sys.exit()


calls = [word.split("=") for word in sys.argv[2:]]
jobs = {name: leaderlease.once_per("24h", name)(job) for name in dict(calls)}
with time_machine.travel(int(sys.argv[1])):
    for name, ending in calls:  # noqa: B007
        with suppress(JobError, SystemExit):
            jobs[name]()
print(json.dumps(started))
