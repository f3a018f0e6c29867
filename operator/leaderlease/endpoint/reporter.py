"""Tells a node of the requests that the endpoint refuses by itself, so that ``why`` can explain them anywhere.

A node forgets a report after a minute. A program repeats its request, and with it the report.
"""

import asyncio
import logging
from typing import Final

from leaderlease.base.log_fields import about
from leaderlease.client.queries import note_refusal
from leaderlease.client.sdk import Client
from leaderlease.conventions.endpoint import NOT_LEADER, Code
from leaderlease.endpoint.api.activity import Activity
from leaderlease.endpoint.config import EndpointConfig
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import EndpointRefusal

PAUSE_S: Final = 1.0
"""The shortest time between two reports. Only the latest refusal of that time is sent."""

log = logging.getLogger("leaderlease.endpoint")


async def report_refusals(activity: Activity, client: Client, config: EndpointConfig) -> None:
    """Report each lasting refusal, and its end, until cancelled."""
    while True:
        await activity.lasting_changed.wait()
        activity.lasting_changed.clear()
        try:
            await note_refusal(client, config.lease, _report(activity, config))
        except LeaderLeaseError as error:
            log.debug("%s: could not report a refusal: %s", config.lease, error, extra=about(config.lease))
        await asyncio.sleep(PAUSE_S)


def _report(activity: Activity, config: EndpointConfig) -> EndpointRefusal:
    refusal = activity.lasting
    if refusal is None and activity.refused_write is not None:
        return EndpointRefusal(config.identity, config.pod_uid, code=NOT_LEADER, message=activity.refused_write.request)
    if refusal is None:
        return EndpointRefusal(config.identity, config.pod_uid)
    others = activity.other_leases if refusal.code is Code.UNKNOWN_PATH else []
    return EndpointRefusal(
        identity=config.identity,
        pod_uid=config.pod_uid,
        code=refusal.code.value,
        message=refusal.message,
        serve_as=config.serve_as,
        other_lease=others[-1] if others else "",
        least_duration_s=refusal.least_duration_s,
    )
