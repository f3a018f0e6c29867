"""Waits until real nodes have stored a lease. The majority for a grant need not include the granting node."""

from collections.abc import Sequence

from prometheus_client.parser import text_string_to_metric_families

from support.processes import Node
from support.sidecars import ask
from support.waiting import until


def until_stored(nodes: Sequence[Node], name: str, term: int) -> None:
    """Wait until the metrics of each node show this term. Unlike a list, they show only what is on the node's disk."""
    until(f"term {term} of {name} is stored", lambda: all(_terms(node).get(name) == term for node in nodes))


def _terms(node: Node) -> dict[str, float]:
    families = text_string_to_metric_families(ask(node.http_port, "GET", "/metrics").body.decode())
    samples = [sample for family in families if family.name == "leaderlease_term" for sample in family.samples]
    return {f"{sample.labels['namespace']}/{sample.labels['lease']}": sample.value for sample in samples}
