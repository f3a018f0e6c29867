# prices.py
import logging
import signal
import sys
import time

import leaderlease

leader = leaderlease.Elector("shop/prices")


@leader.only  # on a standby, the call returns None
def poll():
    leader.lease.check(need=0.5)  # before each act
    print("polling under term", leader.lease.term, flush=True)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # a normal exit hands over
leader.start()
while True:
    try:
        poll()
    except leaderlease.LeaseLost as error:  # continue, because the Elector can win again
        logging.warning("%s", error)
    time.sleep(1)
