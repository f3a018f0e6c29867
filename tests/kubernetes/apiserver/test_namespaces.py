"""A watched namespace that is missing or forbidden. The operator has the chart's permissions and no others."""

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from leaderlease.client.blocking.client import Client
from support.apiproxy import ApiProxy
from support.apiserver import ApiServer
from support.mirror import GROUP, QUORUM, SERVICE, World, declared, holder, series, start
from support.operators import Replica
from support.waiting import PATIENCE_S, until

RBAC = "/apis/rbac.authorization.k8s.io/v1"
INSTALL = Path(__file__).parents[3] / "manifests" / "install.yaml"
CLUSTER_WIDE = {"leaderquorums", "leaderquorums/status", "clusterroles", "events", "namespaces"}

pytestmark = pytest.mark.timeout(400)


class Tenants:
    """Two namespaces, and an operator user with the permissions that ``operator.watchNamespaces`` grants."""

    def __init__(self, api: ApiServer, replicas: list[Replica], home: Path, namespace: str) -> None:
        self.api, self._replicas, self._home = api, replicas, home
        self.user = f"operator-of-{namespace}"
        self.main, self.preview = World(api, namespace), World(api, f"{namespace}-preview")
        roles = [one for one in yaml.safe_load_all(INSTALL.read_text()) if one and one["kind"] == "ClusterRole"]
        rules = next(one["rules"] for one in roles if one["metadata"]["name"].endswith("-operator"))
        self._rules = [rule for rule in rules if set(rule.get("resources", ())) - CLUSTER_WIDE]
        self._bind(RBAC, "ClusterRole", [rule for rule in rules if rule not in self._rules])
        self.grant(self.main)

    def _bind(self, path: str, kind: str, rules: list[object]) -> None:
        head = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": self.user}}
        self.api.apply({**head, "kind": kind, "rules": rules}, f"{path}/{kind.lower()}s")
        binding = {"roleRef": {"kind": kind, "name": self.user}, "subjects": [{"kind": "User", "name": self.user}]}
        binding["roleRef"]["apiGroup"] = "rbac.authorization.k8s.io"
        self.api.apply({**head, "kind": f"{kind}Binding", **binding}, f"{path}/{kind.lower()}bindings")

    def grant(self, world: World, without: str = "") -> None:
        """Create a namespace and the operator's Role in it, if they are missing."""
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": world.namespace}}
        self.api.apply(namespace, "/api/v1/namespaces")
        rules = [rule for rule in self._rules if without not in rule["resources"]]
        self._bind(f"{RBAC}/namespaces/{world.namespace}", "Role", rules)

    def revoke(self, world: World) -> None:
        self.api.request("DELETE", f"{RBAC}/namespaces/{world.namespace}/roles/{self.user}")

    def start(self, *worlds: World) -> Replica:
        """Start an operator that watches the given namespaces (both by default), and wait until it is active."""
        names = ",".join(world.namespace for world in worlds or (self.preview, self.main))
        kubeconfig = self.api.write_kubeconfig(self._home / "tenants.kubeconfig", self.user)
        options = ("--watch-namespace", names, "--resync", "86400")
        replica = start(self.api, self._replicas, self._home, *options, kubeconfig=kubeconfig)
        until("it is active", lambda: replica.is_active)
        return replica

    def requests(self, world: World, since: int) -> list[str]:
        """Return the URIs of the operator's requests in a namespace, from position ``since`` of the audit log."""
        ours = (one["requestURI"] for one in self.api.audit(since) if one["user"]["username"] == self.user)
        return [uri for uri in ours if f"/namespaces/{world.namespace}/" in uri]


@pytest.fixture
def tenants(api: ApiServer, replicas: list[Replica], tmp_path: Path, namespace: str) -> Tenants:
    return Tenants(api, replicas, tmp_path, namespace)


def reported(api: ApiServer) -> str:
    """Return the message of the ``NamespacesUnreadable`` condition, or an empty string if it is not set."""
    conditions = (api.get(f"{GROUP}/leaderquorums/{QUORUM}").get("status") or {}).get("conditions") or ()
    return next(
        (one["message"] for one in conditions if one["type"] == "NamespacesUnreadable" and one["status"] == "True"), ""
    )


@contextlib.contextmanager
def served(world: World, client: Client) -> Iterator[None]:
    """Check that the operator reports a new lease as held before the block runs, and as released afterwards."""
    world.pod("billing-0", "10.0.0.10")
    world.apply(leaderService=SERVICE)
    until("declared", lambda: declared(world))
    lease = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("the Service follows", lambda: world.addresses() == ["10.0.0.10"] and holder(world) == "billing-0")
    yield
    lease.release()
    until("the release is reported", lambda: not holder(world) and not world.addresses())


@pytest.mark.slow
def test_missing_namespace_does_not_block_reconciliation_of_other_namespaces(
    tenants: Tenants, api: ApiServer, client: Client
) -> None:
    operator = tenants.start()
    with served(tenants.main, client):
        until("reported", lambda: tenants.preview.namespace in reported(api))
        assert "forbidden" in reported(api)
        since = api.audit_end()
        until("it has tried again", lambda: len(tenants.requests(tenants.preview, since)) >= 2, poll_s=0.5)
        assert all(uri.endswith("/leaderleases?limit=1") for uri in tenants.requests(tenants.preview, since))
        assert not [uri for uri in tenants.requests(tenants.main, since) if "limit=500" in uri]
    assert operator.output.count(f"ignoring namespace {tenants.preview.namespace} until") == 1
    assert " E " not in operator.output
    tenants.grant(tenants.preview)
    with served(tenants.preview, client):
        until("no longer reported", lambda: not reported(api))
    assert operator.is_running


@pytest.mark.slow
def test_restarted_operator_keeps_leases_declared_in_a_namespace_it_cannot_read(
    tenants: Tenants, api: ApiServer, client: Client
) -> None:
    """Redeclaring the lease without being able to list pods would exclude every pod, including the leader."""
    preview = tenants.preview
    tenants.grant(preview)
    first = tenants.start()
    uid = preview.pod("billing-0", "10.0.0.20")
    preview.apply(candidates={"podSelector": {"matchLabels": {"app": "billing"}}})
    preview.apply("gone")
    until("declared", lambda: declared(preview) and declared(preview, "gone"))
    name = f"{preview.namespace}/billing"
    until("the pod is admitted", lambda: client.declared(name)[name].pods == (uid,))
    before = client.declared(f"{preview.namespace}/")
    tenants.revoke(preview)
    until("reported while the watches are still open", lambda: preview.namespace in reported(api))
    assert first.stop() == 0
    preview.delete("gone")
    tenants.grant(preview, without="pods")
    since = api.audit_end()
    tenants.start()
    with served(tenants.main, client):
        until("the refused kind is reported", lambda: "pods is forbidden" in reported(api))
    assert client.declared(f"{preview.namespace}/") == before
    assert all("limit=" in uri or "watch=" in uri for uri in tenants.requests(preview, since))
    tenants.grant(preview)
    until("withdrawn", lambda: list(client.declared(f"{preview.namespace}/")) == [name])
    until("no longer reported", lambda: not reported(api))


def test_leases_stay_declared_when_the_operator_stops_watching_their_namespace(
    tenants: Tenants, api: ApiServer, client: Client
) -> None:
    preview = tenants.preview
    tenants.grant(preview)
    first = tenants.start()
    preview.apply()
    until("declared", lambda: declared(preview))
    assert first.stop() == 0
    since = api.audit_end()
    tenants.start(tenants.main)
    with served(tenants.main, client):
        pass
    assert not [uri for uri in tenants.requests(preview, since) if "watch=" not in uri]
    assert client.declared(f"{preview.namespace}/")


@pytest.mark.slow
def test_operator_is_ready_even_if_it_cannot_read_any_namespace(tenants: Tenants, api: ApiServer) -> None:
    tenants.start(tenants.preview)
    until("reported", lambda: tenants.preview.namespace in reported(api))
    events = api.request("GET", "/apis/events.k8s.io/v1/namespaces/default/events")["items"]
    assert [one["reason"] for one in events if tenants.preview.namespace in one["note"]] == ["NamespacesUnreadable"]


@pytest.mark.slow
def test_api_server_outage_does_not_mark_namespaces_as_unreadable(
    tenants: Tenants, api: ApiServer, client: Client
) -> None:
    tenants.grant(tenants.preview)
    operator = tenants.start()
    api.kill_api()
    try:
        until("it knows", lambda: operator.http("/metrics").count('code="none",kind="LeaderQuorum",verb="list"'))
        assert operator.http("/readyz") == "ok\n"
    finally:
        api.start_api()
    with served(tenants.preview, client):
        assert series(operator.http("/metrics"), "leaderlease_reconcile_gaps_total") > 0
    assert "ignoring namespace" not in operator.output


@pytest.mark.slow
@pytest.mark.parametrize("status", [500, 504])
def test_list_error_in_one_namespace_does_not_block_others(
    tenants: Tenants, api: ApiServer, replicas: list[Replica], tmp_path: Path, client: Client, status: int
) -> None:
    """This simulates an API server that cannot decode one of the namespace's pods."""
    main, preview = tenants.main, tenants.preview
    proxy = ApiProxy(api, tmp_path / "proxy", "failing")
    try:
        proxy.refuse(1_000_000, status, lambda method, path: path.endswith(f"/{preview.namespace}/pods"))
        names = f"{preview.namespace},{main.namespace}"
        operator = start(api, replicas, tmp_path, "--watch-namespace", names, kubeconfig=proxy.kubeconfig)
        with served(main, client):
            until("reported", lambda: preview.namespace in reported(api) and str(status) in reported(api))
        assert operator.stop() == 0
    finally:
        proxy.stop()


@pytest.mark.slow
def test_list_timeout_in_one_namespace_does_not_block_others(
    tenants: Tenants, api: ApiServer, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    main, preview, may_answer = tenants.main, tenants.preview, threading.Event()
    proxy = ApiProxy(api, tmp_path / "proxy", "slow")

    def is_slow(method: str, path: str) -> bool:
        return path.endswith(f"/{preview.namespace}/pods")

    def wait() -> None:
        proxy.before(is_slow, wait)  # for the next request
        may_answer.wait(PATIENCE_S)

    try:
        proxy.before(is_slow, wait)
        names = f"{preview.namespace},{main.namespace}"
        operator = start(api, replicas, tmp_path, "--watch-namespace", names, kubeconfig=proxy.kubeconfig)
        with served(main, client):
            until("a list has timed out", lambda: 'code="none",kind="Pod"' in operator.http("/metrics"))
        assert series(operator.http("/metrics"), "leaderlease_reconcile_gaps_total") == 0
        assert operator.stop() == 0
    finally:
        may_answer.set()
        proxy.stop()
