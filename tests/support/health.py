"""Runs one check of the application, with a watchdog of its own."""

from leaderlease.run.check_watchdog import CheckWatchdog
from leaderlease.sidecar import health
from leaderlease.sidecar.config import HealthCheck


async def check(config: HealthCheck) -> str:
    """Return why the health check fails, or an empty string."""
    watchdog = CheckWatchdog(config.command)
    try:
        return await health.check(config, watchdog)
    finally:
        await watchdog.close()
