import signal
import sys
import threading
from contextlib import suppress

from leaderlease import LeaseLost, blocking

stopping = threading.Event()


def work(lease: blocking.Lease) -> None:
    with suppress(LeaseLost):
        while not (stopping.is_set() or lease.ending.is_set()):
            lease.check(need=1)
            print(f"export with term {lease.term}")
            stopping.wait(0.2)
    stopping.set()


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with blocking.connect() as client, client.lead("shop/exports", "alice") as lease:
    worker = threading.Thread(target=work, args=(lease,))
    try:
        worker.start()
        stopping.wait(0.5)  # a service omits the timeout
    finally:
        stopping.set()
        worker.join()
        lease.release()
