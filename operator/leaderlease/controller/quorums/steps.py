"""The steps of a check of the installation: each fails alone, and the next check tries it again."""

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
    """Log the failure of a step, and continue after it."""
    try:
        with contextlib.suppress(WriteFailed):  # it was logged, and the LeaderQuorum quotes it
            yield
    except LeaderLeaseError as error:
        logger.warning("the operator cannot %s: %s", what, error)


class Objects:
    """Reads and writes the objects that belong to one StatefulSet.

    Args:
        apply: Carries out actions.
        own_quorum: The desired LeaderQuorum. Its owners also own the ConfigMaps.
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
        """Return a ConfigMap; None if it does not exist."""
        return await self.api.get(CONFIG_MAP, self.namespace, self.name + suffix)

    async def write(self, suffix: str, found: Json | None, data: dict[str, str]) -> None:
        """Bring a ConfigMap up to date, if it is not."""
        named = self.own_quorum
        owners = owners_for(named, found, await find_owner_uid(self.api, named, is_required=found is None))
        if actions := plan_config_map(found, data, name=self.name + suffix, namespace=self.namespace, owners=owners):
            await self.apply(actions)

    async def post(self, body: Json) -> None:
        """Post an Event. No later step depends on it."""
        with step(f"post the Event {body['reason']}"):
            await self.apply([Post(body)])
