"""A Starlette application whose scheduled job runs once per period: uvicorn starlette_app:app"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from apscheduler.schedulers.asyncio import AsyncIOScheduler
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

import leaderlease

scheduler = AsyncIOScheduler()


@scheduler.scheduled_job("cron", second="*/10")
@leaderlease.once_per("10s", "shop/jobs/report")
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
