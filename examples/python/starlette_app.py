"""A web application of which one process does the work that must not run twice: uvicorn starlette_app:app.

The election has a task of its own, so that the application campaigns again after a loss and serves on meanwhile.
If that task fails, the server stops and logs the error. Otherwise it would look healthy and never lead.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import socket
from collections.abc import AsyncIterator

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

import leaderlease


@contextlib.asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[None]:
    """Take part in the election for as long as the application runs."""

    async def work(lease: leaderlease.Lease) -> None:
        app.state.term = lease.term
        for step in itertools.count(1):  # cancelled when the lease is lost, or when somebody else should lead
            lease.check(need=0.2)  # before each act
            app.state.steps = step
            await asyncio.sleep(1)

    def stopped() -> None:
        app.state.term = 0

    def ended(task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            signal.raise_signal(signal.SIGTERM)

    stopped()
    identity = f"{socket.gethostname()}-{os.getpid()}"
    async with leaderlease.connect(wait=30) as client:
        election = leaderlease.elect(client, "shop/reports", identity, on_started=work, on_stopped=stopped)
        task = asyncio.create_task(election)
        task.add_done_callback(ended)
        yield
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def leader(request: Request) -> JSONResponse:
    """Say whether this process leads: under which term, or 0."""
    return JSONResponse({"term": request.app.state.term})


app = Starlette(routes=[Route("/leader", leader)], lifespan=lifespan)
