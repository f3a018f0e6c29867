from leaderlease import blocking

with blocking.connect() as client:
    with client.lead("shop/jobs/report-42", "alice", timeout=5) as lock:
        lock.check(need=0.2)  # before each action
        print("locked under term", lock.term)  # send it with each write
