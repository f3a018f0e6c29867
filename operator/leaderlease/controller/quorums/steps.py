"""Helpers for the steps of the periodic quorum check. Steps fail independently and are retried by the next check."""

import contextlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass

from leaderlease.controller.actions import Post
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.resource import CONFIG_MAP, Json
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.quorums.config_maps import plan_config_map
from leaderlease.controller.quorums.own_quorum import find_owner_uid, owners_for
from leaderlease.controller.writer import WriteFailed, Writes
from leaderlease.errors import LeaderLeaseError

logger = logging.getLogger("leaderlease.operator.nodes")


@contextlib.contextmanager
def step(what: str) -> Iterator[None]:
    """Log and suppress a ``LeaderLeaseError`` raised in the block, so that later steps still run."""
    try:
        with contextlib.suppress(WriteFailed):  # already logged, and reported on the LeaderQuorum
            yield
    except LeaderLeaseError as error:
        logger.warning("the operator cannot %s: %s", what, error)


@dataclass(eq=False, repr=False)
class Objects:
    """Reads and writes the ConfigMaps and Events of the nodes' StatefulSet, during one check."""

    settings: Settings
    api: Api
    writes: Writes

    async def config_map(self, suffix: str) -> Json | None:
        """Fetch the ConfigMap whose name is the StatefulSet's name plus ``suffix``, or return None if it is missing."""
        return await self.api.get(CONFIG_MAP, self.settings.namespace, self.settings.nodes + suffix)

    async def write(self, suffix: str, found: Json | None, data: dict[str, str]) -> None:
        """Create or update a ConfigMap, unless it is up to date. It gets the owners of the operator's LeaderQuorum."""
        named = self.settings.own_quorum or {}
        owners = owners_for(named, found, await find_owner_uid(self.api, named, is_required=found is None))
        name, namespace = self.settings.nodes + suffix, self.settings.namespace
        await self.writes.require(plan_config_map(found, data, name=name, namespace=namespace, owners=owners))

    async def post(self, body: Json) -> None:
        """Post a Kubernetes Event. A failure is logged rather than raised."""
        with step(f"post the Event {body['reason']}"):
            await self.writes.require([Post(body)])
