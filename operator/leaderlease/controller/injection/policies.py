"""Reads a namespace's LimitRanges and ResourceQuotas for the webhook."""

import asyncio
import logging
from typing import Final

from leaderlease.controller.injection.sizing import Policies
from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.resource import Kind

LIMIT_RANGE: Final = Kind(name="LimitRange", group="", version="v1", plural="limitranges")
RESOURCE_QUOTA: Final = Kind(name="ResourceQuota", group="", version="v1", plural="resourcequotas")
TIMEOUT_S: Final = 0.5
"""Timeout for reading LimitRanges and ResourceQuotas. This is half of the shortest possible webhook timeout."""

logger = logging.getLogger("leaderlease.operator.webhook")


async def read_policies(api: Api, namespace: str) -> Policies:
    """Return a namespace's LimitRanges and ResourceQuotas.

    If they cannot be read in time, return an empty result so that sidecar injection can still proceed.
    """
    if api.pause_s:
        return Policies()
    try:
        async with asyncio.timeout(TIMEOUT_S):
            ranges, _ = await api.list(LIMIT_RANGE, namespace)
            quotas, _ = await api.list(RESOURCE_QUOTA, namespace)
    except (ApiError, TimeoutError) as error:
        why = str(error) or f"timed out after {TIMEOUT_S:g} s"
        logger.warning(
            "could not read the LimitRanges and ResourceQuotas in namespace %s, so the sidecar's resources may "
            "violate them: %s",
            namespace,
            why,
        )
        return Policies()
    return Policies(tuple(ranges), tuple(quotas))
