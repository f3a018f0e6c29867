"""Helpers for the steps of the periodic quorum check. Steps fail independently and are retried by the next check."""

import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence

from leaderlease.controller.actions import Action, Post
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.resource import CONFIG_MAP, Json
from leaderlease.controller.quorums.config_maps import plan_config_map
from leaderlease.controller.quorums.own_quorum import find_owner_uid, owners_for
from leaderlease.controller.writer import WriteFailed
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


class Objects:
    """Reads and writes the ConfigMaps and Events associated with the quorum's StatefulSet.

    Args:
        apply: Executes a sequence of actions.
        own_quorum: The desired LeaderQuorum. Its owner references are also set on the ConfigMaps.
    """

    def __init__(
        self,
        api: Api,
        apply: Callable[[Sequence[Action]], Awaitable[None]],
        *,
        name: str,
        namespace: str,
        own_quorum: Json | None,
    ) -> None:
        self.api = api
        self.apply = apply
        self.name = name
        self.namespace = namespace
        self.own_quorum = own_quorum or {}

    async def config_map(self, suffix: str) -> Json | None:
        """Fetch the ConfigMap whose name is the StatefulSet's name plus ``suffix``, or return None if it is missing."""
        return await self.api.get(CONFIG_MAP, self.namespace, self.name + suffix)

    async def write(self, suffix: str, found: Json | None, data: dict[str, str]) -> None:
        """Create or update a ConfigMap, unless it is already up to date."""
        named = self.own_quorum
        owners = owners_for(named, found, await find_owner_uid(self.api, named, is_required=found is None))
        if actions := plan_config_map(found, data, name=self.name + suffix, namespace=self.namespace, owners=owners):
            await self.apply(actions)

    async def post(self, body: Json) -> None:
        """Post a Kubernetes Event. A failure is logged rather than raised."""
        with step(f"post the Event {body['reason']}"):
            await self.apply([Post(body)])
