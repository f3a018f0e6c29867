from leaderlease import blocking

with blocking.connect() as client:
    client.declare("shop/jobs", keys=True)  # omit this in a pod: the LeaderLease declares
    with client.lead("shop/jobs/report-42", "alice", timeout=5) as lock:
        lock.check(need=0.2)  # before each action
        print("locked under term", lock.term)  # send it with each write
