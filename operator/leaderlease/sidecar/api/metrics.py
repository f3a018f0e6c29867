"""The sidecar's Prometheus metrics."""

from collections.abc import Callable, Iterable, Mapping, Sequence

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
    shards: Mapping[str, Sequence[View]],
    sets: Iterable[Callable[[Page], None]] = (),
    fresh_sets: Iterable[tuple[str, bool]] = (),
    drain_allowed_s: float = 0.0,
) -> bytes:
    """Return the current values of all metrics in the Prometheus text format.

    ``shards`` has the views of each set of shards, which are counted together. Each of ``sets`` adds its own metrics.
    ``fresh_sets`` says for each set whether the quorum answers. ``drain_allowed_s`` is the configured time for a drain.
    """
    named = [(lease_labels(view.name), view) for view in views]
    sharded = [(lease_labels(name), parts) for name, parts in shards.items()]
    counted = [*((labels, [view]) for labels, view in named), *sharded]
    page = Page()
    page.add_leases(
        is_leader=((labels, float(view.is_leader())) for labels, view in named),
        term=((labels, view.document().term) for labels, view in named),
        remaining_s=((labels, view.remaining_ms() / 1000) for labels, view in named),
        elected=((labels, sum(view.elected for view in parts)) for labels, parts in counted),
        lost=((labels, sum(view.lost for view in parts)) for labels, parts in counted),
    )
    fresh = {**dict(fresh_sets), **{view.name: not view.is_stale() for _, view in named}}
    page.add(
        "lease_fresh",
        "gauge",
        "1 while the state of the lease is recent enough to be reported.",
        ((lease_labels(name), float(is_fresh)) for name, is_fresh in fresh.items()),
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
    if sharded:
        owned = ((labels, sum(view.is_leader() for view in parts)) for labels, parts in sharded)
        page.add("shards_owned", "gauge", "Shards that this process may work on.", owned)
        draining = ((labels, sum(view.is_stepping_down for view in parts)) for labels, parts in sharded)
        page.add("shards_draining", "gauge", "Shards that this process still holds while their work ends.", draining)
        remaining = ((labels, _drain_remaining_s(parts, drain_allowed_s)) for labels, parts in sharded)
        page.add("drain_remaining_seconds", "gauge", "Time until the first draining shard is overdue.", remaining)
    for add_metrics in sets:
        add_metrics(page)
    codes = (({"code": str(code)}, count) for code, count in sorted(responses.items()))
    page.add("http_responses_total", "counter", "Responses of the HTTP API.", codes)
    page.add("event_streams", "gauge", "Open event streams.", [({}, streams)])
    return page.finish(is_connected=is_connected)


def _drain_remaining_s(shards: Sequence[View], allowed_s: float) -> float:
    draining = (view for view in shards if view.is_stepping_down)
    return min((view.drain_remaining_ms(allowed_s * 1000) for view in draining), default=0.0) / 1000
