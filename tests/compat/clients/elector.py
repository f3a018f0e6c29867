"""Uses an ``Elector`` and keys with any text. Prints the SDK's path and the term of a scheduled job."""

import asyncio
import json
import sys
from datetime import timedelta

import leaderlease
from leaderlease import blocking

KEY = "mixed/mails/ann@example.org"
STORED = "mixed/mails/ann_example.org-438c4c7afe600cdf1e455c369bec76dc970fc8ca463447c7b387a347f3c79331"

leader = leaderlease.Elector("mixed/scheduled", "alice", duration=timedelta(minutes=1), endpoints=sys.argv[1])
standby = leaderlease.Elector("mixed/scheduled", "bob", duration="1m", endpoints=sys.argv[1])


def job() -> int:
    leader.lease.check(need=timedelta(0))
    return leader.lease.term


async def async_job() -> int:
    return job()


leader.start()
term = leader.only(job)()
assert term
assert asyncio.run(leader.only(async_job)()) == term
standby.start()
assert standby.only(job)() is None
assert (leader.is_leader, standby.is_leader) == (True, False)
standby.close()
leader.close()

with blocking.connect(sys.argv[1], wait="5s") as client:
    assert not client.verify("mixed/scheduled", term)
    client.declare("mixed/mails", duration=timedelta(minutes=1), keys=True, identities=["alice"])
    with client.lead(KEY, "alice", timeout="30s") as lock:
        assert lock.name == STORED
        assert client.verify(KEY, lock.term)
        assert not client.try_acquire(STORED, "alice")
    refusals = []
    for name, identity in ((KEY, "bob"), ("mixed/mails", "alice")):
        try:
            client.try_acquire(name, identity)
        except leaderlease.LeaseRefused as error:
            refusals.append((error.cause, error.field))
    assert refusals == [("NotAdmitted", "identities"), ("SetMismatch", "")]
print(json.dumps({"sdk": leaderlease.__file__, "term": term}))
