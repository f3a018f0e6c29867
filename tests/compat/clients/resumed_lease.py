"""Uses a lease that it resumes, if its SDK offers that, or else acquires again. Prints the SDK's path and the term."""

import json
import sys

import leaderlease
from leaderlease import blocking

with blocking.connect(sys.argv[1], wait=5) as client:
    with blocking.connect(sys.argv[1], wait=5) as earlier:
        first = earlier.acquire("mixed/resumed", "alice", duration="1m", ready=False, timeout=30)
        assert first.renew(timeout=30)
        assert first.lock_delay == 0
        earlier.let_expire(first)
    if hasattr(client, "resume_for"):
        lease = client.resume_for(first.name, "alice", first.nonce, lambda: 30)
        assert lease.term == first.term
    else:
        client.release_for(first.name, first.nonce)
        lease = client.acquire(first.name, "alice", duration="1m", timeout=30)
    assert lease.name in [info.name for info in client.list("mixed/", recent=True)]
    assert next(client.watch("mixed/", recent=True)).kind == "state"
    assert client.step_down(lease.name, term=lease.term) == lease.term
    assert client.release_for(lease.name, lease.nonce) == lease.term
    assert client.carried() == []
    assert not client.status().locks_wait
print(json.dumps({"sdk": leaderlease.__file__, "term": lease.term}))
