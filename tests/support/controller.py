"""What a part of the operator needs around it, when a test runs it alone."""

from typing import Any

from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.settings import Settings

SETTINGS = Settings(quorums={}, namespace="leaderlease-system", lease_quorum="default", identity="operator-0")


class Listener:
    """Takes the place of ``Replica``, and ignores all news except that for which it is given a function."""

    def __init__(self, **methods: Any) -> None:
        vars(self).update(methods)

    def __getattr__(self, name: str) -> Any:
        return lambda *_: None


class RecordingQueue(Queue[QueueKey]):
    """A work queue that also remembers each key that was added, and whether it was urgent."""

    def __init__(self) -> None:
        super().__init__()
        self.added: list[tuple[QueueKey, bool]] = []

    def add(self, key: QueueKey, *, is_urgent: bool = False) -> None:
        self.added.append((key, is_urgent))
        super().add(key, is_urgent=is_urgent)

    def take(self, subject: Subject = Subject.LEASE) -> list[tuple[tuple[str, str], bool]]:
        """Return the objects of one subject that were added since the last call."""
        added, self.added = self.added, []
        return [((key.namespace, key.name), is_urgent) for key, is_urgent in added if key.subject is subject]


def empty_cache() -> Cache:
    """Return a cache whose changes nobody follows."""
    return Cache(Queue(), Listener())
