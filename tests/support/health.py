"""Runs one check of the application, with a watchdog of its own."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from leaderlease.run.check_watchdog import CheckWatchdog
from leaderlease.sidecar import health
from leaderlease.sidecar.config import HealthCheck


async def check(config: HealthCheck) -> str:
    """Return why the health check fails, or an empty string."""
    async with _watchdog(config) as watchdog:
        return await health.check(config, watchdog)


async def has_ended(config: HealthCheck) -> bool:
    """Return whether the check shows that the application has ended."""
    async with _watchdog(config) as watchdog:
        return await health.has_ended(config, watchdog)


@asynccontextmanager
async def _watchdog(config: HealthCheck) -> AsyncIterator[CheckWatchdog]:
    watchdog = CheckWatchdog(config.command)
    try:
        yield watchdog
    finally:
        await watchdog.close()
