"""The sidecar's Prometheus metrics."""

from collections.abc import Callable, Iterable, Mapping

from leaderlease.pod.exposition import Page, lease_labels
from leaderlease.sidecar.health import HealthMonitor
from leaderlease.sidecar.view import View


def render(
    views: Iterable[View],
    health: HealthMonitor,
    *,
    is_connected: bool,
    responses: Mapping[int, int],
    streams: int,
    sets: Iterable[Callable[[Page], None]] = (),
) -> bytes:
    """Return the current values of all metrics in the Prometheus text format. Each of ``sets`` adds its own."""
    named = [(lease_labels(view.name), view) for view in views]
    page = Page()
    page.add_leases(
        is_leader=((labels, float(view.is_leader())) for labels, view in named),
        term=((labels, view.document().term) for labels, view in named),
        remaining_s=((labels, view.remaining_ms() / 1000) for labels, view in named),
        elected=((labels, view.elected) for labels, view in named),
        lost=((labels, view.lost) for labels, view in named),
    )
    page.add(
        "lease_fresh",
        "gauge",
        "1 while the state of the lease is recent enough to be reported.",
        ((labels, float(not view.is_stale())) for labels, view in named),
    )
    page.add(
        "transitions_total",
        "counter",
        "Changes of the leader seen by this process.",
        ((labels, view.changes) for labels, view in named),
    )
    if health.config is not None:
        page.add(
            "app_healthy",
            "gauge",
            "1 while the application is healthy, 0 while it is unhealthy or not checked yet.",
            [({}, float(bool(health.is_healthy)))],
        )
        page.add(
            "app_checks_total",
            "counter",
            "Health checks of the application.",
            (({"result": result}, count) for result, count in health.checks.items()),
        )
    for add_metrics in sets:
        add_metrics(page)
    codes = (({"code": str(code)}, count) for code, count in sorted(responses.items()))
    page.add("http_responses_total", "counter", "Responses of the HTTP API.", codes)
    page.add("event_streams", "gauge", "Open event streams.", [({}, streams)])
    return page.finish(is_connected=is_connected)
