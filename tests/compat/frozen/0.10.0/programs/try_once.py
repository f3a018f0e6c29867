from leaderlease import Denied, blocking

with blocking.connect() as client:
    answer = client.try_acquire("shop/nightly", "alice", duration="2s")
    if isinstance(answer, Denied):
        print(f"try again in {answer.retry_after} s")
    else:
        print(f"alice works under term {answer.term}")
        answer.release()
