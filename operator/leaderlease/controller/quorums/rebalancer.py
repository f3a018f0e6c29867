"""Fetches the hosts and volumes that the ``rebalance`` planner needs, and tracks previous attempts to move a node."""

import math
from collections.abc import Sequence
from typing import Final

from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.resource import Json, Kind
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.controller.quorums.placement import claims_of, hosts_for
from leaderlease.controller.quorums.rebalance import Move, MoveAttempts, plan_move, shared_pairs, still_failed

HOST: Final = Kind(name="Node", group="", version="v1", plural="nodes", is_namespaced=False)
CLAIM: Final = Kind(name="PersistentVolumeClaim", group="", version="v1", plural="persistentvolumeclaims")
VOLUME: Final = Kind(name="PersistentVolume", group="", version="v1", plural="persistentvolumes", is_namespaced=False)
PAUSE_PER_HOST_S: Final = 0.5
"""Seconds to wait per host before listing the hosts again, because listing a large cluster is expensive."""


class Rebalancer:
    """Chooses the next quorum node to move when the quorum is stable and several nodes run on the same host.

    Attributes:
        attempts: The moves that have not improved the spread. The caller updates this after evicting a pod.
        note: The status message from the latest plan, or empty if no nodes share a host.
    """

    def __init__(self, api: Api) -> None:
        self._api = api
        self._next_list_s = -math.inf
        self.attempts = MoveAttempts()
        self.note = ""

    async def next_move(self, nodes: NodeSet, pods: Sequence[Json], now_s: float) -> Move:
        """Return the next rebalancing step. Hosts and volumes are fetched only if some nodes share a host.

        Args:
            nodes: The parsed StatefulSet.
            pods: The StatefulSet's pods, as returned by the API server.
            now_s: The current Unix time.
        """
        self.attempts = still_failed(self.attempts, nodes)
        if not shared_pairs(nodes):
            move = Move("")
        elif now_s < self._next_list_s:
            move = Move(self.note)
        else:
            try:
                hosts, _ = await self._api.list(HOST)
                self._next_list_s = now_s + PAUSE_PER_HOST_S * len(hosts)
                reach = {pod["metadata"]["name"]: await self._reach(pod, hosts) for pod in pods}
                move = plan_move(nodes, reach, self.attempts, now_s)
            except ApiError as error:
                move = Move(f"the operator cannot look for a free host: {error}")
        self.note = move.note
        return move

    async def _reach(self, pod: Json, hosts: Sequence[Json]) -> frozenset[str]:
        """Return the hosts to which a pod can be moved.

        The result is empty for a pod without a persistent volume, because moving that pod would destroy its data.
        """
        volumes = []
        for name in claims_of(pod["spec"]):
            claim = await self._api.get(CLAIM, pod["metadata"]["namespace"], name)
            # A claim that is being deleted disappears with its pod.
            is_kept = claim is not None and "deletionTimestamp" not in claim["metadata"]
            bound = claim["spec"].get("volumeName") if claim is not None and is_kept else None
            volume = await self._api.get(VOLUME, "", bound) if bound else None
            if volume is None:
                return frozenset()
            volumes.append(volume)
        return hosts_for(pod["spec"], volumes, hosts) if volumes else frozenset()
