"""Uses ``once_per``. Prints the SDK's path and the term of a job of ``once_per``."""

import json
import sys
import time
from contextlib import suppress

import leaderlease
from leaderlease import blocking

with blocking.connect(sys.argv[1], wait="5s") as client:
    client.declare("mixed/periodic", duration="1m", keys=True)


@leaderlease.once_per("1s", "mixed/periodic/report", endpoints=sys.argv[1])
def report() -> leaderlease.Run:
    run = leaderlease.current_run()
    run.check(need=0.5)
    return run


# An earlier run of this program may have finished the current period, and a call gives up after one period.
runs: list[leaderlease.Run] = []
while len(runs) < 2:
    with suppress(leaderlease.QuorumUnavailable, TimeoutError):
        if run := report():
            runs.append(run)
    time.sleep(0.1)
first, second = runs
assert first.period < second.period
assert first.term < second.term


@leaderlease.once_per("0 0 1 1 *", "mixed/periodic/sync-{tenant}", timezone="Europe/Berlin", endpoints=sys.argv[1])
def sync(tenant: int) -> int:
    return tenant


assert sync(second.term) == second.term
print(json.dumps({"sdk": leaderlease.__file__, "term": second.term}))
