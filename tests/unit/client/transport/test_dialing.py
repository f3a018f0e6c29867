"""Tests for when a session dials which address (``client/transport/dialing.py``)."""

from leaderlease.client.core.clock import Instant
from leaderlease.client.transport.dialing import Dialing
from leaderlease.client.transport.endpoints import parse_endpoint
from leaderlease.client.transport.routes import Routes

SPARE_MS = 400


def test_holder_dials_a_refusing_node_again_in_time_although_its_last_attempt_hangs() -> None:
    """The first node is restarting, and is back a moment later."""
    routes = Routes([parse_endpoint("restarting:1"), parse_endpoint("hung:1")], has_tls=False)
    restarting, hung = routes.own
    dialing = Dialing(routes, restarting, chance=lambda: 0.99, on_all_failed=lambda now: None)
    dialed = []
    for now_ms in range(SPARE_MS // 2):
        busy = [hung] if hung in dialed else []
        if route := dialing.next(busy, None, SPARE_MS - now_ms, Instant(now_ms, now_ms), is_holder=True):
            dialed.append(route)
        if route == restarting:
            dialing.failed(route)
    assert dialed[:3] == [restarting, hung, restarting]
