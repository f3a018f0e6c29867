"""Helpers that record the messages between the nodes of a ``Cluster`` and deliver delayed ones."""

from typing import Any

from support.nodes import Cluster, Filter, nowhere


class Traffic:
    """Records the messages that match ``wanted`` with relative timestamps, and drops those that match ``lost``."""

    def __init__(self, cluster: Cluster, wanted: Filter, lost: Filter = nowhere) -> None:
        self.messages: list[Any] = []
        self.targets: list[str] = []
        self.times_ms: list[int] = []
        began_ms = cluster.now_ms

        def record(source: str, target: str, message: Any) -> bool:
            if wanted(source, target, message):
                self.messages.append(message)
                self.targets.append(target)
                self.times_ms.append(cluster.now_ms - began_ms)
            return lost(source, target, message)

        cluster.loses = record


def deliver_held(cluster: Cluster, after_ms: int = 0) -> None:
    """Advance the clock, then deliver the held messages. New messages continue to be held."""
    cluster.run(after_ms)
    held, cluster.held = cluster.held, []
    for source, target, message in held:
        cluster[target].driver.on_message(source, message)
    cluster.run()
