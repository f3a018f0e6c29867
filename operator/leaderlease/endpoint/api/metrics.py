"""The endpoint's Prometheus metrics. Those that a sidecar has too keep their names, so the same alerts cover both."""

from collections.abc import Mapping

from leaderlease.endpoint.messages import ElectionStatus
from leaderlease.pod.exposition import Page, lease_labels


def is_leader(election: ElectionStatus) -> bool:
    """Return whether the program may act as leader now."""
    return election.phase == "claimed" and election.remaining_ms > 0


def render(
    lease: str,
    election: ElectionStatus,
    *,
    answers: Mapping[tuple[int, str], int],
    upstream_connections: int | None,
    refused_writes: int | None,
) -> bytes:
    """Return the current values of all metrics in the Prometheus text format.

    Args:
        answers: The number of answers, by HTTP status and the code of the refusal.
        upstream_connections: None without pass-through.
        refused_writes: None without a write gate.
    """
    labels = lease_labels(lease)
    leads = is_leader(election)
    page = Page()
    page.add_leases(
        is_leader=[(labels, leads)],
        term=[(labels, election.term)],
        remaining_s=[(labels, election.remaining_ms / 1000 if leads else 0)],
        elected=[(labels, election.elected)],
        lost=[(labels, election.lost)],
    )
    page.add(
        "lease_fresh", "gauge", "1 unless the latest request to the quorum failed.", [(labels, not election.trouble)]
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
    if refused_writes is not None:
        page.add(
            "endpoint_refused_writes_total",
            "counter",
            "Requests that the write gate has refused, because the pod did not lead.",
            [(labels, refused_writes)],
        )
    return page.finish(is_connected=election.is_connected)
