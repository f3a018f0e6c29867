"""The real metrics of a node that runs in virtual time."""

from types import SimpleNamespace
from typing import Any, cast

from prometheus_client import generate_latest

from leaderlease.base.net.tls_reload import Reloader
from leaderlease.node.metrics import registry_of
from leaderlease.node.node import Node


def scrape_node(node: Any, files: Reloader | None = None, *, shows_keys: bool = True) -> str:
    """Scrape a node of the simulated cluster as the HTTP port would."""
    parts = SimpleNamespace(sessions=node.sessions, catchup=node.catchup, changes=node.changes, certificates=files)
    parts.storage, parts.is_disk_stalled = None, node.driver.is_disk_stalled
    return generate_latest(registry_of(cast(Node, parts), shows_keys=shows_keys)).decode()
