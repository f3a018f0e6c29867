"""Uses leases through the blocking client. Prints the SDK's path and the term."""

import json
import sys

import leaderlease
from leaderlease import blocking

with blocking.connect(sys.argv[1], wait=5, priority=1) as client:
    generation = client.declare("mixed/blocking", duration="5s", after=client.declaration("mixed/blocking").generation)
    assert client.declaration("mixed/blocking").generation == generation
    with client.lead("mixed/blocking", "alice", timeout=30) as lease:
        assert next(client.watch("mixed/blocking")).kind == "state"
        assert client.get("mixed/blocking").holder.name == "alice"
        assert client.verify("mixed/blocking", lease.term)
        assert not client.try_acquire("mixed/blocking", "bob")
        assert "mixed/blocking" in [info.name for info in client.list("mixed/")]
        client.step_down("mixed/blocking")
        assert lease.ending.wait(30)
    assert client.status(unready=[]).members_healthy == len(client.quorum.members().nodes) == 3
print(json.dumps({"sdk": leaderlease.__file__, "term": lease.term}))
