"""The write gate in front of a real API server, judged by its audit log (L25 to L27).

``electors/test_write_gate.py`` has more programs and faults.
"""

import contextlib
import json
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.apiserver import ApiServer, binary
from support.gated import Controller, Replica
from support.prerequisites import require
from support.processes import Quorum
from support.sidecars import Reply
from support.waiting import until

UPGRADE = {"Connection": "Upgrade", "uPgRaDe": "websocket"}


@pytest.fixture
def controller(api: ApiServer, namespace: str, quorum: Quorum, tmp_path: Path) -> Iterator[Controller]:
    with contextlib.closing(Controller(api, namespace, quorum.endpoints, tmp_path)) as made:
        yield made


def start_scheduler(controller: Controller, name: str, *, retry_s: int) -> Replica:
    """Start a kube-scheduler that is responsible for the pods of ``give_work``."""
    require(binary("kube-scheduler"), "no kube-scheduler")
    replica = controller.replica(name)
    (replica.folder / "scheduler.yaml").write_text(f"""
        apiVersion: kubescheduler.config.k8s.io/v1
        kind: KubeSchedulerConfiguration
        clientConnection: {{kubeconfig: "{replica.endpoint.kubeconfig}"}}
        leaderElection: {{resourceNamespace: {controller.namespace}, resourceName: controller,
          leaseDuration: 10s, renewDeadline: 8s, retryPeriod: {retry_s}s}}
        profiles: [{{schedulerName: {controller.namespace}-{name}}}]
    """)
    replica.run([str(binary("kube-scheduler")), "--config=scheduler.yaml", "--secure-port=0"])
    return replica


def give_work(controller: Controller, replica: Replica) -> None:
    """Create a pod that fits no node, so that the scheduler writes its status."""
    spec = {
        "schedulerName": f"{controller.namespace}-{replica.name}",
        "nodeSelector": {"example.com/exists": "false"},
        "containers": [{"name": "app", "image": "app:1"}],
    }
    pod = {"metadata": {"generateName": "work-"}, "spec": spec}
    controller.api.request("POST", f"/api/v1/namespaces/{controller.namespace}/pods", pod)


def test_l25_frozen_scheduler_writes_nothing_beside_its_successor(controller: Controller) -> None:
    controller.declare(11)
    old = start_scheduler(controller, "a", retry_s=3)
    give_work(controller, old)
    old.until_it_writes(beyond=0)
    old.freeze()
    new = start_scheduler(controller, "b", retry_s=1)
    give_work(controller, new)
    new.until_it_writes(beyond=0)
    give_work(controller, old)
    old.program.signal(signal.SIGCONT)
    old.check_is_stopped_by_the_gate(new)


def send(replica: Replica, method: str, target: str, body: object = None, **headers: str) -> Reply:
    headers |= {"Authorization": f"Bearer {replica.token}", "Content_Type": "application/json"}
    return replica.endpoint.ask_securely(method, target, None if body is None else json.dumps(body), **headers)


def test_l26_standby_gets_its_harmless_and_exempt_requests_through_and_stores_nothing_else(
    controller: Controller, api: ApiServer, namespace: str
) -> None:
    shop, since = f"/api/v1/namespaces/{namespace}", api.audit_end()
    standby = controller.replica("a", f"except {shop}/secrets")
    api.request("POST", f"{shop}/configmaps", {"metadata": {"name": "events"}})
    new = {"metadata": {"generateName": "a-"}}
    event = new | {"involvedObject": {"namespace": namespace}}
    review = {"metadata": {}, "spec": {"resourceAttributes": {"verb": "get"}}}
    passing = [
        (f"{shop}/events", event, "events"),
        (f"{shop}/%65vents", event, "events"),
        (f"{shop}%2Fevents/", event, "events"),
        (f"https://127.0.0.1{shop}/secrets?fieldManager=/configmaps", new, "secrets"),
        (f"{shop}/serviceaccounts/a/token", {"spec": {}}, "serviceaccounts"),
        ("/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": standby.token}}, "tokenreviews"),
        ("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review, "selfsubjectaccessreviews"),
    ]
    refused = [
        *(("POST", f"{shop}/{rest}") for rest in ("configmaps", "configmaps/", "%63onfigmaps", "secretsx")),
        *(("POST", f"{shop}/{exempt}/{up}/configmaps") for exempt in ("events", "secrets") for up in ("..", "%2e%2e")),
        ("POST", f"{shop}%2Fconfigmaps"),
        ("POST", f"/{shop}/configmaps"),
        ("POST", f"{shop}/configmaps?watch=true&a={shop}/events"),
        ("POST", f"{shop}/configmaps#{shop}/events"),
        ("POST", f"https://127.0.0.1{shop}/configmaps"),
        ("POST", f"ftp://127.0.0.1{shop}/configmaps"),
        ("post", f"{shop}/configmaps"),
        ("PUT", f"{shop}/configmaps/events"),
        ("PUT", f"{shop}%2Fconfigmaps/events"),
        ("DELETE", f"{shop}/configmaps/events?dryRun=All"),
    ]
    for method, target in refused:
        assert send(standby, method, target).status == 503, target
    assert send(standby, "GET", f"{shop}/pods/a/exec?command=true&watch=true", **UPGRADE).status == 503
    assert standby.refusals() == len(refused) + 1
    for target, body, _ in passing:
        assert send(standby, "POST", target, body).status == 201, target

    def audited() -> list[str]:
        return [one["objectRef"]["resource"] for one in api.audit(since) if one["user"].get("username") == standby.user]

    until("the requests are in the audit log", lambda: len(audited()) >= len(passing))
    assert sorted(audited()) == sorted(resource for _, _, resource in passing)


def test_l26_api_server_reads_the_doubtful_requests_as_the_gate_assumes(
    controller: Controller, api: ApiServer, namespace: str
) -> None:
    controller.declare(600)
    leader, shop = controller.replica("a"), f"/api/v1/namespaces/{namespace}"
    claim = json.loads(leader.endpoint.body("a", 500))
    until("it leads", lambda: send(leader, "PUT", leader.endpoint.path, claim).status == 200)

    # These are writes, although they look like an Event, a watch or a dry run.
    named = {"metadata": {"name": "events"}}
    assert send(leader, "POST", f"{shop}/configmaps?watch=true", named).status == 201
    assert send(leader, "PUT", f"{shop}%2Fconfigmaps/events", named).status == 200
    assert send(leader, "DELETE", f"{shop}/configmaps/events?dryRun=All", {}).status == 200
    assert api.get(f"{shop}/configmaps/events") is None

    since = api.audit_end()
    assert send(leader, "GET", f"{shop}/pods/a/exec?command=true&watch=true", **UPGRADE).status == 404
    [entry] = until("it is logged", lambda: [one for one in api.audit(since) if "/exec" in one["requestURI"]])
    assert (entry["verb"] != "watch", entry["objectRef"]["subresource"]) == (True, "exec")

    # A GET passes at any time, so no header may change its method.
    api.request("POST", f"{shop}/configmaps", named)
    assert send(leader, "GET", f"{shop}/configmaps/events", X_HTTP_Method_Override="DELETE").status == 200
    assert api.get(f"{shop}/configmaps/events") is not None
