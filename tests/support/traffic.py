"""Records the messages between the nodes of a ``Cluster``, and delivers those that it has held back."""

from typing import Any

from support.nodes import Cluster, Filter, nowhere


class Traffic:
    """The messages that ``wanted`` selects, and their times from now on. The network drops what ``lost`` selects."""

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
    """Wait, then deliver the held messages. Later ones are held again."""
    cluster.run(after_ms)
    held, cluster.held = cluster.held, []
    for source, target, message in held:
        cluster[target].driver.on_message(source, message)
    cluster.run()
