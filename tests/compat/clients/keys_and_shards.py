"""Uses keys and shards. Prints the SDK's path and the term of a key."""

import json
import sys
import threading

import leaderlease
from leaderlease import blocking

both = threading.Barrier(2, timeout=30)


def work(shard: int, lease: blocking.Lease) -> None:
    assert (lease.name, lease.shard_count) == (f"mixed/queues/{shard}", 2)
    assert client.verify(lease.name, lease.term)
    assert client.get("mixed/queues/seat-0").holder.name == "alice"
    both.wait()


with blocking.connect(sys.argv[1], wait=5) as client:
    client.declare("mixed/jobs", duration="1m", keys=True)
    assert client.declaration("mixed/jobs/a").spec.keys
    with client.lead("mixed/jobs/a", "alice", timeout=30) as lock, client.lead("mixed/jobs/b", "bob", timeout=30):
        assert not client.try_acquire(lock.name, "bob")
        assert lock.name in [info.name for info in client.list("mixed/jobs/")]
        assert lock.name not in [info.name for info in client.list("mixed/")]
        assert next(client.watch("mixed/jobs/")).kind == "state"

    client.declare("mixed/queues", duration="1m", shards=2, mode="Active")
    client.shards("mixed/queues", "alice", work)
    client.withdraw("mixed/queues")
    withdrawn = client.declaration("mixed/queues").spec
    assert (withdrawn.shards, withdrawn.mode) == (2, "Paused")
print(json.dumps({"sdk": leaderlease.__file__, "term": lock.term}))
