from leaderlease import Denied, blocking

with blocking.connect() as client:
    answer = client.try_acquire("shop/nightly", "alice", duration="2s")
    if isinstance(answer, Denied):
        print(f"try again in {answer.retry_after} s")
    else:
        with answer as lease:
            lease.check(need=0.2)
            print(f"alice works under term {lease.term}")
