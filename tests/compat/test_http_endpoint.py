"""A Lease endpoint has the routes, codes, keys, files and metrics that it had in the latest release."""

import contextlib
import json
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

from compat import metrics
from compat.mixed import mixed_quorum, restart_as
from compat.promises import PROMISES, changed
from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.api.answers import status_response
from leaderlease.endpoint.messages import Refusal
from support.certificates import write
from support.endpoints import LeaseEndpoint, LeaseEndpoints, code_of, lease_path
from support.processes import Quorum
from support.program import free_ports
from support.releases import RELEASES, V0_10_0, Release, unpack
from support.sidecars import ask
from support.tables import first_in_ci

DURATION_S = 600
LEASE = lease_path("shop/lock")
CLAIM = {"holderIdentity": "alice", "leaseDurationSeconds": DURATION_S}
REQUESTS = [
    ("leader", "GET", LEASE, {}, 200, ""),
    ("leader", "PUT", LEASE, CLAIM, 200, ""),
    ("leader", "PATCH", LEASE, CLAIM, 200, ""),
    ("leader", "PUT", LEASE, CLAIM | {"holderIdentity": "bob"}, 409, "OtherClaimant"),
    ("leader", "PUT", f"{LEASE}?dryRun=All", CLAIM, 400, "DryRun"),
    ("leader", "DELETE", LEASE, {}, 405, "MethodNotAllowed"),
    ("leader", "POST", LEASE.removesuffix("/lock"), CLAIM, 409, "AlreadyExists"),
    ("leader", "GET", lease_path("shop/other"), {}, 404, "UnknownPath"),
    ("standby", "GET", LEASE, {}, 200, ""),
    ("standby", "PUT", LEASE, CLAIM | {"leaseDurationSeconds": -1}, 422, "InvalidDuration"),
]
"""Requests to the program's port that do not change the holder, each with its ``spec``, status and code."""
POD_ROUTES = [
    ("GET", "/v1/leases/web", 200),
    ("GET", "/v1/leases/endpoint/web", 200),
    ("GET", "/v1/leases/nobody", 404),
    ("GET", "/livez", 200),
    ("GET", "/readyz", 200),
    ("POST", "/livez", 405),
]


@pytest.fixture(scope="module")
def pair(quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, LeaseEndpoint]]:
    """Two endpoints for the Lease ``shop/lock``. The program of the leader is ``alice``."""
    with contextlib.closing(LeaseEndpoints(tmp_path_factory.mktemp("endpoints"), quorum.endpoints)) as endpoints:
        started = {who: endpoints.start(who, "endpoint/web", serve_as="shop/lock") for who in ("leader", "standby")}
        started["leader"].until_accepted("alice", DURATION_S)
        started["standby"].until_answer((409, "HeldElsewhere"), "bob", DURATION_S)
        yield started


@pytest.mark.parametrize(("who", "method", "path", "spec", "status", "code"), REQUESTS)
def test_answers_to_the_program_are_backward_compatible(
    pair: dict[str, LeaseEndpoint], who: str, method: str, path: str, spec: object, status: int, code: str
) -> None:
    media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    reply = pair[who].ask(method, path, json.dumps({"spec": spec}) if spec else None, Content_Type=media_type)
    assert code_of(reply) == (status, code)
    PROMISES.check_reply("http.endpoint", path, reply, status)


def test_lease_shows_the_holder_and_the_term_as_in_earlier_releases(pair: dict[str, LeaseEndpoint]) -> None:
    assert [endpoint.holder() for endpoint in pair.values()] == ["alice", "leaderlease/leader"]
    assert pair["leader"].get()["metadata"]["annotations"]["leaderlease.dev/term"] == "1"


def test_every_refusal_keeps_its_code_and_status() -> None:
    """The tests in endpoint/ check when each one is given."""
    statuses = {code.value: status_response(Refusal(code, ""), "shop/lock").status for code in Code}
    PROMISES.check("codes", "endpoint", statuses, changed("refusal of the endpoint "))


@pytest.mark.parametrize(("method", "path", "status"), POD_ROUTES)
def test_status_code_and_json_keys_of_each_read_only_route_are_backward_compatible(
    pair: dict[str, LeaseEndpoint], method: str, path: str, status: int
) -> None:
    # An accepted write clears the leader's last refusal. The standby has one.
    pair["leader"].until_accepted("alice", DURATION_S)
    for endpoint in pair.values():
        PROMISES.check_reply("http.endpoint", path, ask(endpoint.pod_port, method, path), status)


def test_metric_names_types_and_labels_are_backward_compatible(pair: dict[str, LeaseEndpoint]) -> None:
    scrape = ask(pair["leader"].pod_port, "GET", "/metrics").body.decode()
    PROMISES.check("metrics", "endpoint", metrics.describe(scrape), metrics.lost)


def test_keys_of_the_kubeconfig_are_backward_compatible(pair: dict[str, LeaseEndpoint]) -> None:
    PROMISES.check_shape("files.kubeconfig", json.loads(pair["leader"].kubeconfig.read_text()))


def test_write_gate_refuses_and_reports_a_write_as_in_earlier_releases(quorum: Quorum, tmp_path: Path) -> None:
    write(tmp_path / "ca.crt", trustme.CA().cert_pem.bytes())
    pods, secrets = "/api/v1/namespaces/shop/pods", "/api/v1/namespaces/shop/secrets"
    with contextlib.closing(LeaseEndpoints(tmp_path, quorum.endpoints)) as endpoints:
        options = ("--pass-through", str(tmp_path / "shared"), "--gate-writes", f"except {secrets}")
        endpoint = endpoints.make("pod-0", "endpoint/gated", *options)
        endpoint.variables = {
            "LEADERLEASE_SERVICE_ACCOUNT_DIR": str(tmp_path),
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(free_ports(1)[0]),
        }
        endpoint.start()
        PROMISES.check_shape("http.endpoint with a gate", endpoint.report())
        refused = endpoint.ask_securely("POST", pods, "{}")
        assert "NotLeader" in refused.json["message"]
        PROMISES.check_reply("http.endpoint", pods, refused, 503)
        for method, path in (("GET", pods), ("POST", secrets), ("POST", "/api/v1/namespaces/shop/events")):
            # No API server listens, so a request that passes the gate gets no answer.
            with pytest.raises((ConnectionError, ssl.SSLError)):
                endpoint.ask_securely(method, path)

        report = endpoint.report()
        assert report["endpoint"]["refused_write"]["request"] == f"POST {pods}"
        PROMISES.check_shape("http.endpoint after a refused write", report["endpoint"]["refused_write"])
        scrape = ask(endpoint.pod_port, "GET", "/metrics").body.decode()
        of_gate = {name: one for name, one in metrics.describe(scrape).items() if "refused_writes" in name}
        assert of_gate
        PROMISES.check("metrics", "endpoint with a gate", of_gate, metrics.lost)


@pytest.mark.parametrize("release", first_in_ci(RELEASES[RELEASES.index(V0_10_0) :][::-1]), ids=str)
def test_endpoint_continues_the_term_that_an_older_endpoint_has_saved(release: Release, tmp_path: Path) -> None:
    old = unpack(release)
    with (
        mixed_quorum(tmp_path / "nodes", [old]) as quorum,
        contextlib.closing(LeaseEndpoints(tmp_path, quorum.endpoints)) as endpoints,
    ):
        endpoint = endpoints.make("pod-0", "endpoint/saved")
        endpoint.variables = {"PYTHONPATH": str(old.package.parent)}
        term = endpoint.start().until_accepted("alice", DURATION_S)
        assert f'version="{release.reported_version}"' in ask(endpoint.pod_port, "GET", "/metrics").body.decode()
        endpoint.until_saved()
        endpoint.kill()
        restart_as(quorum, quorum.nodes[0])
        endpoint.variables = {}
        assert endpoint.start().until_accepted("alice", DURATION_S) == term
