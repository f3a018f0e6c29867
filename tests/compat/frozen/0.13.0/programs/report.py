# report.py
from apscheduler.schedulers.blocking import BlockingScheduler

import leaderlease

scheduler = BlockingScheduler()


@scheduler.scheduled_job("cron", second="*/10")
@leaderlease.once_per("10s", "shop/jobs/report")  # below the scheduler's decorator
def send_report():
    run = leaderlease.current_run()
    run.check(need=0.5)  # before each act
    print("sending the report of", run.period, flush=True)


scheduler.start()
