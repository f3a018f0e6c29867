"""The endpoint's Prometheus metrics. Those that a sidecar has too keep their names, so the same alerts cover both."""

from collections.abc import Mapping

from leaderlease.endpoint.messages import Standing
from leaderlease.pod.exposition import Page, lease_labels


def is_leader(standing: Standing) -> bool:
    """Return whether the program may act as leader now."""
    return standing.phase == "claimed" and standing.remaining_ms > 0


def render(
    lease: str, standing: Standing, answers: Mapping[tuple[int, str], int], upstream_connections: int | None
) -> bytes:
    """Return the current values of all metrics in the Prometheus text format.

    Args:
        answers: The number of answers, by HTTP status and the code of the refusal.
        upstream_connections: None without pass-through.
    """
    labels = lease_labels(lease)
    leads = is_leader(standing)
    page = Page()
    page.add_leases(
        is_leader=[(labels, leads)],
        term=[(labels, standing.term)],
        remaining_s=[(labels, standing.remaining_ms / 1000 if leads else 0)],
        elected=[(labels, standing.elected)],
        lost=[(labels, standing.lost)],
    )
    page.add(
        "lease_fresh", "gauge", "1 unless the latest request to the quorum failed.", [(labels, not standing.trouble)]
    )
    page.add(
        "endpoint_responses_total",
        "counter",
        "Responses of the Lease endpoint, without those that it passed on from the API server.",
        (({**labels, "code": str(status), "reason": code}, count) for (status, code), count in sorted(answers.items())),
    )
    if upstream_connections is not None:
        page.add(
            "endpoint_upstream_connections",
            "gauge",
            "Open connections to the API server.",
            [({}, upstream_connections)],
        )
    return page.finish(is_connected=standing.is_connected)
