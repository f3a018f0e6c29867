"""A Starlette application whose scheduled job runs in one process of one replica: uvicorn starlette_app:app"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from apscheduler.schedulers.asyncio import AsyncIOScheduler
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

import leaderlease

leader = leaderlease.Elector("shop/mails")
scheduler = AsyncIOScheduler()


@scheduler.scheduled_job("cron", second="*/5")
@leader.only
async def send_reminders() -> None:
    """Do the work. An exception ends only this call."""
    leader.lease.check(need=0.5)  # before each act
    print("sending reminders under term", leader.lease.term, flush=True)


@asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[None]:
    """Compete for as long as the application runs."""
    leader.start()
    scheduler.start()
    yield
    await asyncio.to_thread(leader.close)  # first, because the scheduler's shutdown cancels running jobs
    scheduler.shutdown()


app = Starlette(routes=[Route("/", lambda _: JSONResponse({"is_leader": leader.is_leader}))], lifespan=lifespan)
