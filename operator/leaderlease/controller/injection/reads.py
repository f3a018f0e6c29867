"""What the webhook reads for a pod: its namespace's policies, its LeaderLeases, their Lease and their declarations.

The cache would not do: it has no replaced Lease, and may lack a LeaderLease that was created a moment ago. These reads
also let every replica of the operator decide the same.
"""

import asyncio
import logging
from collections.abc import Container
from typing import Final

import msgspec

from leaderlease.base.log_fields import about
from leaderlease.controller.injection.obstacles import Found, obstacle
from leaderlease.controller.injection.parameters import Parameters
from leaderlease.controller.injection.sizing import Policies
from leaderlease.controller.injection.targets import PodQuorum
from leaderlease.controller.kube.apiserver import FORBIDDEN, Api, ApiError
from leaderlease.controller.kube.resource import LEADER_LEASE, LEASE, Kind
from leaderlease.controller.kube.specs import LeaseSpec, is_gone, lease_spec
from leaderlease.controller.seals.lease_object import record_of
from leaderlease.controller.seals.values import LeaseRecord
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import Spec

LIMIT_RANGE: Final = Kind(name="LimitRange", group="", version="v1", plural="limitranges")
RESOURCE_QUOTA: Final = Kind(name="ResourceQuota", group="", version="v1", plural="resourcequotas")
POLICIES_TIMEOUT_S: Final = 0.5
"""Timeout for reading LimitRanges and ResourceQuotas. This is half of the shortest possible webhook timeout."""

logger = logging.getLogger("leaderlease.operator.webhook")


async def read_obstacle(
    api: Api, allowed: Container[tuple[str, str]], namespace: str, asked: Parameters, timeout_s: float
) -> str:
    """Return why a pod's endpoint could not lead, or an empty string if it may, or if that cannot be read in time."""
    if api.pause_s:
        return ""
    name = f"{namespace}/{asked.leases[0]}"
    try:
        async with asyncio.timeout(timeout_s):
            body = await api.get(LEADER_LEASE, namespace, asked.leases[0])
            lease = await _read_lease(api, asked.serves)
        return obstacle(Found(name=name, serves=asked.serves, body=body, lease=lease), allowed)
    except (ApiError, TimeoutError, msgspec.ValidationError) as error:
        why = str(error) or f"timed out after {timeout_s:g} s"
        logger.warning(
            "%s: could not check that a new pod can lead, so it is admitted: %s", name, why, extra=about(name)
        )
        return ""


async def read_declared(
    api: Api, target: PodQuorum, namespace: str, timeout_s: float
) -> dict[str, tuple[Spec, LeaseSpec | None]]:
    """Return the declaration and the LeaderLease of each doubtful name that is declared, and can be read in time."""
    found = {}
    try:
        async with asyncio.timeout(timeout_s):
            for name in () if api.pause_s else target.doubtful:
                if (declared := await target.watcher.look_up(f"{namespace}/{name}")) is None:
                    continue
                body = await api.get(LEADER_LEASE, namespace, name)
                spec = None if body is None or is_gone(body) else lease_spec(body)
                if spec is None or spec.quorum == target.watcher.name:
                    found[name] = (declared, spec)
    except (LeaderLeaseError, TimeoutError, msgspec.ValidationError) as error:
        why = str(error) or f"timed out after {timeout_s:g} s"
        lease = f"{namespace}/{name}"
        logger.warning(
            "%s: could not read the declaration for a new pod, so it is admitted: %s", lease, why, extra=about(lease)
        )
    return found


async def _read_lease(api: Api, lease: str) -> LeaseRecord | None:
    namespace, _, name = lease.partition("/")
    try:
        return record_of(await api.get(LEASE, namespace, name))
    except ApiError as error:
        if error.status == FORBIDDEN:
            return None
        raise


async def read_policies(api: Api, namespace: str) -> Policies:
    """Return a namespace's LimitRanges and ResourceQuotas.

    If they cannot be read in time, return an empty result so that sidecar injection can still proceed.
    """
    if api.pause_s:
        return Policies()
    try:
        async with asyncio.timeout(POLICIES_TIMEOUT_S):
            ranges, _ = await api.list(LIMIT_RANGE, namespace)
            quotas, _ = await api.list(RESOURCE_QUOTA, namespace)
    except (ApiError, TimeoutError) as error:
        why = str(error) or f"timed out after {POLICIES_TIMEOUT_S:g} s"
        logger.warning(
            "could not read the LimitRanges and ResourceQuotas in namespace %s, so the sidecar's resources may "
            "violate them: %s",
            namespace,
            why,
        )
        return Policies()
    return Policies(tuple(ranges), tuple(quotas))
