# reminders.py
import signal
import sys

from apscheduler.schedulers.blocking import BlockingScheduler

import leaderlease

leader = leaderlease.Elector("shop/mails")
scheduler = BlockingScheduler()


@scheduler.scheduled_job("cron", second="*/5")
@leader.only  # on a standby, the call returns None
def send_reminders():
    leader.lease.check(need=0.5)  # before each act
    print("sending reminders under term", leader.lease.term, flush=True)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # a normal exit waits for the job, and hands over
leader.start()
scheduler.start()
