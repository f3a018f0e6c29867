"""A Starlette application whose nightly job runs on one replica: uvicorn starlette_app:app"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.triggers.cron import CronTrigger
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

import leaderlease

WHEN, ZONE = "30 2 * * *", "Europe/Berlin"
scheduler = AsyncIOScheduler(job_defaults={"misfire_grace_time": None})  # drops no late call


@scheduler.scheduled_job(CronTrigger.from_crontab(WHEN, ZONE))
@leaderlease.once_per(WHEN, "./jobs/report", timezone=ZONE)
async def send_report() -> None:
    """Do the work. An exception ends the period as a failure."""
    run = leaderlease.current_run()
    run.check(need=0.5)  # before each act
    print("sending the report of", run.period, flush=True)


@asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[None]:
    """Keep the schedule for as long as the application runs."""
    scheduler.start()
    yield
    scheduler.shutdown()  # cancels a running job, and another replica takes over


app = Starlette(routes=[Route("/", lambda _: PlainTextResponse("ok"))], lifespan=lifespan)
