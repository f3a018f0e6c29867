"""The operator survives persistent watch failures, backs off and reports them."""

import time
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import Client
from leaderlease.controller.kube.cache import WATCHED
from support.apiproxy import ApiProxy
from support.apiserver import ApiServer
from support.mirror import GROUP, QUORUM, World, declared, start
from support.operators import Replica, condition
from support.waiting import until

FOR_LONG = 1_000_000
ROUNDS = 4
ROUNDS_S = 0.25 + 0.5 + 1 + 2
"""The total backoff after ``ROUNDS`` consecutive failures."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def watches(proxy: ApiProxy, path: str = "") -> int:
    return sum(one.is_watch and one.path.endswith(path) for one in proxy.seen)


def test_watch_that_keeps_failing_backs_off_and_logs_once(world: World, proxied: Replica, proxy: ApiProxy) -> None:
    began_s = time.monotonic()
    for _ in range(ROUNDS):
        before = watches(proxy, "/pods")
        proxy.send_error(500)
        until("pods are watched again", lambda: watches(proxy, "/pods") > before)  # noqa: B023
    assert time.monotonic() - began_s >= ROUNDS_S
    assert proxied.output.count("the watch of pods failed") == 1
    world.apply()
    until("declared", lambda: declared(world))


@pytest.mark.parametrize("status", [400, 401, 410, 500])
def test_operator_recovers_from_http_errors_on_watch_requests(
    world: World, proxied: Replica, proxy: ApiProxy, status: int
) -> None:
    proxy.cut_watches()
    refusal = proxy.refuse(2 * len(WATCHED), status, lambda method, path: method == "GET")
    proxy.mend_watches()
    until("all were refused", lambda: refusal.left == 0)
    world.apply()
    until("declared", lambda: declared(world))
    assert proxied.http("/readyz") == "ok\n"


def test_deletion_while_watch_is_down_is_detected(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    world.apply()
    until("declared", lambda: declared(world))
    refusal = proxy.refuse(FOR_LONG, 503, lambda method, path: path == f"{GROUP}/leaderleases")
    proxy.send_error(410)
    until("the list after the watch is refused", lambda: refusal.left < FOR_LONG)
    world.delete()
    refusal.left = 0
    until("withdrawn", lambda: not client.declared(f"{world.namespace}/billing"))


def test_operator_reports_a_forbidden_watch_until_access_is_restored(
    api: ApiServer, proxied: Replica, proxy: ApiProxy
) -> None:
    def reported() -> tuple[str, str]:
        return condition(api.get(f"{GROUP}/leaderquorums/{QUORUM}"), "WatchesRefused")

    refusal = proxy.refuse(FOR_LONG, 403, lambda method, path: path == "/api/v1/services")
    proxy.send_error(410)
    until("reported", lambda: reported() == ("True", "WatchFailed"))
    assert proxied.output.count("the watch of services") == 1
    refusal.left = 0
    until("no longer reported", lambda: reported() == ("", ""))


def test_kinds_missing_from_initial_discovery_are_still_watched(
    world: World, api: ApiServer, replicas: list[Replica], proxy: ApiProxy, tmp_path: Path
) -> None:
    """A new CRD appears in API discovery after a delay, and kopf runs discovery only once."""
    refusal = proxy.refuse(2, 404, lambda method, path: path == GROUP)
    start(api, replicas, tmp_path, "--resync", "86400", kubeconfig=proxy.kubeconfig)
    until("LeaderLeases are watched", lambda: watches(proxy, "/leaderleases"))
    assert refusal.left == 0
    world.apply()
    until("declared", lambda: declared(world))
