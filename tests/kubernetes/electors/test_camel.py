"""Apache Camel, which leads because of what it reads, and writes only when ``renewTime`` is old."""

import json
from dataclasses import replace

import pytest

from electors.libraries import CAMEL, DEFAULT
from electors.tap import Request, Tap, failure
from electors.world import Pod, World
from support.sidecars import Reply
from support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.slow

TIMES = replace(DEFAULT, granted=26)
"""Camel's default times, and the duration that the manual gives for them."""
ELECTION_S = TIMES.granted + TIMES.lease + PATIENCE_S
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
PODS = {
    "apiVersion": "v1",
    "kind": "PodList",
    "items": [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "status": READY} for name in "ab"],
}


def _start(world: World, name: str) -> tuple[Pod, Tap]:
    """Start Camel behind a tap that lists the pods, as the API server would."""
    pod, tap = world.tapped_pod(name)
    pods = Reply(200, {"content-type": "application/json"}, json.dumps(PODS).encode())
    tap.answer = lambda request: pods if _lists_pods(request) else tap.forward(request)
    pod.start(CAMEL)
    return pod, tap


def _lists_pods(request: Request) -> bool:
    return request.path.partition("?")[0].endswith("/pods")


def _leader_and_standby(world: World) -> tuple[Pod, Tap, Pod]:
    world.declare(TIMES)
    first, tap = _start(world, "a")
    first.elector.until("started", timeout_s=ELECTION_S)
    second, _ = _start(world, "b")
    second.until_it_campaigns()
    return first, tap, second


def test_l9_camel_renews_and_keeps_its_term_until_it_is_killed(world: World) -> None:
    first, tap, second = _leader_and_standby(world)
    term = world.term()
    world.check_keeps_leading(first)
    assert world.term() == term
    assert len(tap.renewals()) >= 3
    first.elector.kill()
    second.elector.until("started", timeout_s=ELECTION_S)


def test_l8_camel_keeps_its_term_when_the_endpoint_restarts(world: World) -> None:
    first, _, _ = _leader_and_standby(world)
    term = world.term()
    first.endpoint.until_saved()
    first.endpoint.kill()
    first.endpoint.start()
    world.check_keeps_leading(first)
    assert world.term() == term


def test_l3_camel_that_is_cut_off_stops_before_the_standby_starts(world: World) -> None:
    first, _, second = _leader_and_standby(world)
    first.relay.cut()
    assert second.elector.until("started", timeout_s=ELECTION_S).at_s > first.elector.until("stopped").at_s


def test_l9_camel_waits_for_its_lease_duration_after_it_has_won_a_vacant_lease(world: World) -> None:
    """Its predecessor leads for the renew deadline after a read. Without a ``holderIdentity``, it would not wait."""
    world.declare(TIMES)
    pod, tap = _start(world, "a")
    started = pod.elector.until("started", timeout_s=ELECTION_S)
    assert started.at_s - tap.exchanges[0].at_s >= TIMES.lease


def test_camel_never_leads_with_the_duration_that_suits_other_libraries(world: World) -> None:
    world.declare(DEFAULT)
    first, tap = _start(world, "a")
    until("its third claim", lambda: len(tap.accepted_writes()) >= 3, ELECTION_S)
    assert not first.elector.logged("started")
    world.declare(TIMES)
    first.kill()
    second, _ = _start(world, "b")
    second.elector.until("started", timeout_s=ELECTION_S)


def test_camel_stops_leading_while_it_cannot_list_the_pods(world: World) -> None:
    world.declare(TIMES)
    pod, tap = _start(world, "a")
    pod.elector.until("started", timeout_s=ELECTION_S)
    tap.answer = lambda request: failure(503) if _lists_pods(request) else tap.forward(request)
    pod.elector.until("stopped")
