"""The operator behind a fault-injecting proxy: expired watches, conflicts, throttling and API server outages.

After each fault, the operator repairs its objects with a bounded number of writes, and its metrics record the fault.
"""

import re
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from leaderlease.client.blocking.client import Client
from leaderlease.controller.kube.cache import WATCHED
from leaderlease.controller.workers import WORKERS
from support import messages as said
from support.apiproxy import ApiProxy, Seen
from support.apiserver import ApiServer
from support.mirror import GROUP, LEASES, SERVICE, SLICES, World, declared, holder, series, start
from support.operators import Replica, condition
from support.waiting import PATIENCE_S, until

WRITES_MAX = 30
"""The maximum number of API writes for recovering from one fault.

It allows a few writes each for the status, Lease, EndpointSlice, labels and Events.
"""
THROTTLED = 20
"""The number of LeaderLeases that need a write while the API server is throttling."""
PAUSE_S = 2
FOR_LONG = 1_000_000

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def is_write(method: str, path: str) -> bool:
    """Return whether the request is a write."""
    return method != "GET"


def patches(world: World, part: str) -> Any:
    """Return a predicate that matches PATCH requests in the namespace whose path contains ``part``."""
    return lambda method, path: method == "PATCH" and f"/{world.namespace}/" in path and part in path


def written(proxy: ApiProxy, world: World, since: int) -> list[Seen]:
    """Return the writes in this test's namespace, ignoring any writes to the namespaces of earlier tests."""
    return [one for one in proxy.seen[since:] if one.is_write and f"/{world.namespace}/" in one.path]


def led(world: World, client: Client, **spec: Any) -> Any:
    """Acquire the lease as billing-0 and wait until the Kubernetes objects reflect it."""
    world.pod("billing-0", "10.0.0.10")
    world.apply(leaderService=SERVICE, **spec)
    until("declared", lambda: declared(world))
    lease = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("the mirror tells", lambda: is_told(world, "billing-0", "10.0.0.10"))
    return lease


def is_told(world: World, name: str, address: str) -> bool:
    """Return whether the status, Lease, role label and EndpointSlice all show this pod as leader."""
    told = (holder(world), world.mirror().get("holderIdentity", ""), world.role(name), world.addresses())
    return told == (name, name, "leader", [address])


def counted(operator: Replica, code: str) -> float:
    """Return the operator's count of API requests with the given status code."""
    lines = re.findall(rf'^leaderlease_api_requests_total{{code="{code}",.*}} (\S+)$', operator.http("/metrics"), re.M)
    return sum(map(float, lines))


def gaps(operator: Replica) -> float:
    """Return how many times the operator relisted because a watch may have missed events."""
    return series(operator.http("/metrics"), "leaderlease_reconcile_gaps_total")


def test_operator_relists_and_restarts_watches_after_410_gone(
    world: World, api: ApiServer, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    """The relist must detect the objects that were created, changed or deleted while the watches were down."""
    lease = led(world, client)
    world.apply("gone")
    until("declared", lambda: declared(world, "gone"))
    gone, late = f"{world.namespace}/gone", f"{world.namespace}/late"
    proxy.cut_watches()
    world.delete("gone")
    world.apply("late")
    world.apply(leaderService=SERVICE, leaseDuration="9s")
    api.request("DELETE", f"{SLICES.format(world.namespace)}/billing-leader-leader")
    api.compact()
    api.kill_api()
    api.start_api()
    before, since = gaps(proxied), len(proxy.seen)
    proxy.mend_watches()
    until("a watch is refused as too old", lambda: proxy.gone > 0)
    until("withdrawn", lambda: gone not in client.declared(gone))
    until("the new one is declared", lambda: late in client.declared(late) and declared(world, "late"))
    until("the change is declared", lambda: client.declared()[f"{world.namespace}/billing"].duration_ms == 9_000)
    until("the slice again", lambda: is_told(world, "billing-0", "10.0.0.10"))
    until("counted", lambda: gaps(proxied) > before)
    assert len(written(proxy, world, since)) < WRITES_MAX, written(proxy, world, since)
    # The next resync is a day away, so only a working watch can deliver this change.
    world.apply("later")
    until("declared", lambda: declared(world, "later"))
    assert proxied.process.poll() is None
    lease.release()


def test_operator_restarts_watch_after_server_error(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    lease = led(world, client)
    proxy.send_error(500)
    world.apply("late")
    until("the new one is declared", lambda: declared(world, "late"))
    lease.release()
    until("the end is told", lambda: not holder(world))
    assert proxied.process.poll() is None


def test_operator_stays_ready_while_api_server_rejects_its_watches_with_503(
    world: World, proxied: Replica, proxy: ApiProxy
) -> None:
    """An unready operator would leave the webhook without endpoints after the outage, so pods would get no sidecar."""
    world.apply()
    until("declared", lambda: declared(world))
    refusal = proxy.refuse(FOR_LONG, 503, lambda method, path: method == "GET")
    proxy.send_error(500)
    until("each watch has asked several times", lambda: refusal.left < FOR_LONG - 3 * len(WATCHED))
    assert proxied.http("/readyz") == "ok\n"
    refusal.left = 0
    world.apply("late")
    until("the new one is declared", lambda: declared(world, "late"))


def test_write_is_retried_after_409_conflict(world: World, proxied: Replica, proxy: ApiProxy, client: Client) -> None:
    world.pod("billing-0", "10.0.0.10")
    world.apply(leaderService=SERVICE)
    until("declared", lambda: declared(world))
    until("all is written", lambda: world.role("billing-0") == "standby" and world.mirror())
    since = len(proxy.seen)
    parts = ("/leaderleases/billing/status", "/endpointslices/", "/leases/billing", "/pods/")
    refusals = [proxy.refuse(1, 409, patches(world, part)) for part in parts]
    lease = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("the mirror tells", lambda: is_told(world, "billing-0", "10.0.0.10"))
    assert [one.left for one in refusals] == [0] * len(parts)
    assert counted(proxied, "409") >= len(parts)
    assert len(written(proxy, world, since)) < WRITES_MAX, written(proxy, world, since)
    lease.release()


def test_status_is_written_to_a_leaderlease_that_is_recreated_during_a_reconcile(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    """The LeaderLease is recreated between the operator's read and its write, so the write fails with 409."""
    world.apply()
    until("declared", lambda: declared(world))
    old = world.lease()["metadata"]["uid"]

    def make_anew() -> None:
        world.delete()
        world.apply()

    since = len(proxy.seen)
    proxy.before(patches(world, "/leaderleases/billing/status"), make_anew)
    lease = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("the new object tells", lambda: holder(world) == "billing-0" and declared(world))
    assert world.lease()["metadata"]["uid"] != old
    assert 409 in {one.status for one in written(proxy, world, since) if "leaderleases/billing/status" in one.path}
    assert len(written(proxy, world, since)) < WRITES_MAX, written(proxy, world, since)
    lease.release()


def test_operator_sets_the_role_label_on_a_pod_that_is_recreated_during_a_reconcile(
    world: World, api: ApiServer, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    """A StatefulSet pod that is recreated with the same name must not receive its predecessor's role.

    The API server rejects the stale UID as invalid. The operator neither counts this as an error nor retries the write.
    """
    world.apply()
    until("declared", lambda: declared(world))
    uids, is_running = [], threading.Event()

    def make_anew() -> None:
        # The operator can react to the first pod before the test has written its status.
        assert is_running.wait(PATIENCE_S)
        api.request("DELETE", f"/api/v1/namespaces/{world.namespace}/pods/billing-0?gracePeriodSeconds=0")
        uids.append(world.pod("billing-0", "10.0.0.20"))

    since = len(proxy.seen)
    proxy.before(patches(world, "/pods/billing-0"), make_anew)
    world.pod("billing-0", "10.0.0.10")
    is_running.set()
    until("made anew", lambda: uids)
    until("the new pod has a role", lambda: world.role("billing-0") == "standby")
    assert [one.status for one in written(proxy, world, since) if one.path.endswith("/pods/billing-0")] == [422, 200]
    assert 'result="error"' not in proxied.http("/metrics")
    assert proxied.process.poll() is None


def test_operator_restores_fields_overwritten_by_another_field_manager(
    world: World, api: ApiServer, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    """Traffic must reach the elected leader even if another client edits the EndpointSlice."""
    lease = led(world, client)
    slices, leases = SLICES.format(world.namespace), LEASES.format(world.namespace)
    since = len(proxy.seen)
    theirs = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "ports": []}
    endpoints = [{"addresses": ["10.9.9.9"]}]
    api.apply({**theirs, "metadata": {"name": "billing-leader-leader"}, "endpoints": endpoints}, slices, "thief")
    mirror = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "billing"}}
    api.apply({**mirror, "spec": {"holderIdentity": "thief"}}, leases, "thief")
    status = {"holder": {"identity": "thief"}, "term": 99}
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": "billing"}}
    path = f"{GROUP}/namespaces/{world.namespace}/leaderleases/billing/status"
    api.request("PATCH", f"{path}?fieldManager=thief&force=true", {**body, "status": status}, content=APPLY)
    until("all is taken back", lambda: is_told(world, "billing-0", "10.0.0.10"))
    assert world.status()["term"] == lease.term
    assert len(written(proxy, world, since)) < WRITES_MAX, written(proxy, world, since)
    lease.release()


APPLY = "application/apply-patch+yaml"


def test_writes_honor_retry_after_when_throttled(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    """Each worker runs at most one reconcile per Retry-After interval, regardless of the backlog.

    A failed write does not abort the rest of a reconcile. Each reconcile writes the Kubernetes Lease once, so the test
    counts Lease writes to count reconciles.
    """
    names = [f"lease-{i}" for i in range(THROTTLED)]
    for name in names:
        world.apply(name)
    until("declared", lambda: all(declared(world, name) for name in names))
    began, since = time.monotonic(), len(proxy.seen)
    refusal = proxy.refuse(FOR_LONG, 429, is_write, {"Retry-After": str(PAUSE_S)})
    leases = [client.acquire(f"{world.namespace}/{name}", "billing-0") for name in names]

    def plans() -> int:
        return sum(one.status == 429 and "/leases/" in one.path for one in written(proxy, world, since))

    until("three rounds are refused", lambda: plans() > 2 * WORKERS)
    refused, took_s = plans(), time.monotonic() - began
    refusal.left = 0
    assert refused <= WORKERS * (took_s / PAUSE_S + 1), f"{refused} in {took_s:.1f} s"
    until("all is told", lambda: all(holder(world, name) == "billing-0" for name in names))
    assert counted(proxied, "429") >= refused
    writes = [one for one in written(proxy, world, since) if one.status != 429]
    assert len(writes) <= 6 * THROTTLED, "per lease: Lease, Event and status, plus 2 Events and a status for 429s"
    for lease in leases:
        lease.release()


def test_watches_and_lists_recover_after_throttling(
    world: World, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    lease = led(world, client)
    proxy.cut_watches()
    world.delete()
    refusal = proxy.refuse(12, 429, lambda method, path: method == "GET", {"Retry-After": "1"})
    proxy.mend_watches()
    until("withdrawn", lambda: f"{world.namespace}/billing" not in client.declared(world.namespace))
    world.apply("late")
    until("declared", lambda: declared(world, "late"))
    until("all were refused", lambda: refusal.left == 0)
    assert proxied.process.poll() is None
    lease.release()


def test_operator_reconciles_deletions_made_while_it_was_down(
    world: World, api: ApiServer, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    """The new operator gets no watch events for the deleted LeaderLease, child objects, pod and role label."""
    first = start(api, replicas, tmp_path)
    until("it writes", lambda: first.is_active)
    lease = led(world, client, candidates={"podSelector": {"matchLabels": {"app": "billing"}}})
    other = world.pod("billing-1", "10.0.0.11")
    world.apply("gone", leaderService={**SERVICE, "name": "gone-leader"})
    name, gone = f"{world.namespace}/billing", f"{world.namespace}/gone"
    until("two pods are admitted", lambda: other in (client.declared(name)[name].pods or ()))
    until("declared", lambda: declared(world, "gone"))
    assert first.stop() == 0
    world.delete("gone")
    pods = f"/api/v1/namespaces/{world.namespace}/pods"
    api.request("DELETE", f"{pods}/billing-1?gracePeriodSeconds=0")
    api.request("DELETE", f"{SLICES.format(world.namespace)}/billing-leader-leader")
    api.request("DELETE", f"{LEASES.format(world.namespace)}/billing")
    none = {"metadata": {"labels": {"leaderlease.dev/role": None}}}
    api.request("PATCH", f"{pods}/billing-0", none, content="application/merge-patch+json")
    second = start(api, replicas, tmp_path)
    until("withdrawn", lambda: gone not in client.declared(gone))
    until("everything is back", lambda: is_told(world, "billing-0", "10.0.0.10"))
    until("one pod is admitted", lambda: other not in (client.declared(name)[name].pods or ()))
    writes = [write for write in second.writes(api) if f"/namespaces/{world.namespace}/" in write[1]]
    assert len(writes) < WRITES_MAX, writes
    lease.release()


def test_request_rate_stays_bounded_during_and_after_api_server_outage(
    world: World, api: ApiServer, proxied: Replica, proxy: ApiProxy, client: Client
) -> None:
    lease = led(world, client)
    before = gaps(proxied)
    api.kill_api()
    try:
        began = time.monotonic()
        for _ in range(5):
            lease.release()
            lease = client.acquire(f"{world.namespace}/billing", "billing-0")
        until("it knows", lambda: said.API_SILENT in proxied.http("/readyz?verbose"))
        until("it has asked some times", lambda: counted(proxied, "none") > 3)
        assert proxied.http("/readyz") == "ok\n"
        unanswered, took_s = counted(proxied, "none"), time.monotonic() - began
    finally:
        api.start_api()
    # Allow one probe per second, plus retries with exponential backoff for the one lease that changed.
    assert unanswered <= 20 + 4 * took_s, f"{unanswered} in {took_s:.1f} s"
    since = len(proxy.seen)
    until("the latest term", lambda: world.status().get("term") == lease.term)
    until("the mirror tells", lambda: is_told(world, "billing-0", "10.0.0.10"))
    assert condition(world.lease(), "Ready") == ("True", "LeaderElected")
    until("counted", lambda: gaps(proxied) > before)
    assert len(written(proxy, world, since)) < WRITES_MAX, written(proxy, world, since)
    lease.release()
