"""The formats and request checks of ``leaderlease lease-endpoint`` as a process, with real nodes (L13, L14)."""

import contextlib
import gzip
import http.client
import itertools
import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kubernetes import client, config

from leaderlease.endpoint.http.server import BODY_BYTES_MAX
from leaderlease.wire.spec import Spec
from support.endpoints import LeaseEndpoint, LeaseEndpoints, code_of, declare
from support.lease_bodies import (
    COLLECTION,
    GO_CLAIM,
    GO_NEGATIVE,
    GO_RELEASE,
    JSON,
    MERGE,
    PATH,
    PROTOBUF,
    SERVE_AS,
    STRATEGIC,
    VERSION,
    field,
)
from support.processes import Quorum
from support.sidecars import ask
from support.waiting import PATIENCE_S, until

HOLDER = "pod-a_ü"
RELEASE = b'{"spec": {"holderIdentity": ""}}'
_numbers = itertools.count()


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1, auto_declare=False) as made:
        yield made


@contextlib.contextmanager
def _started(quorum: Quorum, folder: Path) -> Iterator[LeaseEndpoint]:
    """Run an endpoint whose lease neither expires nor finishes closing during a test."""
    lease = f"shop/wire-{next(_numbers)}"
    declare(quorum.endpoints, lease, Spec(600_000))
    with contextlib.closing(LeaseEndpoints(folder, quorum.endpoints)) as endpoints:
        yield endpoints.start("pod-a", lease, "--step-down-grace", "60s", serve_as=SERVE_AS)


@pytest.fixture
def free(quorum: Quorum, tmp_path: Path) -> Iterator[LeaseEndpoint]:
    with _started(quorum, tmp_path) as endpoint:
        yield endpoint


@pytest.fixture(scope="module")
def claimed(quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LeaseEndpoint]:
    with _started(quorum, tmp_path_factory.mktemp("claimed")) as endpoint:
        endpoint.until_accepted(HOLDER, 15)
        yield endpoint


def _accepted(endpoint: LeaseEndpoint, method: str, body: bytes, **headers: str) -> Any:
    """Return the spec in the answer to a write. A busy machine may answer 409, which an elector repeats too."""

    def look() -> Any:
        reply = endpoint.ask(method, PATH, body, **headers)
        assert code_of(reply) in ((200, ""), (409, "NoMajority"), (409, "Busy")), reply
        assert reply.headers["content-type"] == JSON
        return reply.json.get("spec")

    return until(f"the {method} is accepted", look)


def _unversioned(body: bytes) -> bytes:
    """Replace the resourceVersion of a recorded body by a generateName of the same length."""
    return body.replace(field(6, VERSION), field(2, VERSION))


def test_l13_lease_is_claimed_renewed_and_released_in_every_format(free: LeaseEndpoint) -> None:
    go = {"Content_Type": PROTOBUF, "Accept": f"{PROTOBUF},{JSON}"}
    assert code_of(free.ask("PUT", PATH, GO_NEGATIVE, **go)) == (422, "InvalidDuration")
    spec = _accepted(free, "PUT", _unversioned(GO_CLAIM), **go)
    assert (spec["holderIdentity"], spec["leaseDurationSeconds"]) == (HOLDER, 15)
    assert code_of(free.ask("PUT", PATH, GO_RELEASE, **go)) == (409, "OutdatedVersion")
    renewals = [
        ("PUT", free.body(HOLDER, 16).encode(), {}),
        ("PATCH", free.body(HOLDER, 17).encode(), {"Content_Type": STRATEGIC}),
        ("PATCH", b'{"spec": {"leaseDurationSeconds": 18}}', {"Content_Type": MERGE}),
    ]
    for seconds, (method, body, headers) in enumerate(renewals, 16):
        spec = _accepted(free, method, body, **headers)
        assert (spec["holderIdentity"], spec["leaseDurationSeconds"]) == (HOLDER, seconds)
    assert _accepted(free, "PUT", _unversioned(GO_RELEASE), **go)["holderIdentity"] == ""
    assert free.report()["endpoint"]["phase"] == "closing"


@pytest.mark.parametrize(
    ("method", "target", "body", "headers", "refusal"),
    [
        ("PUT", PATH, b"", {}, (400, "Malformed")),
        ("PUT", PATH, b"{}", {}, (400, "Malformed")),
        ("PUT", PATH, b'{"spec": {"holder_identity": "pod-a"}}', {}, (400, "Malformed")),
        ("PUT", PATH, b'{"metadata": {"name": "other"}, "spec": {}}', {}, (400, "Malformed")),
        ("PUT", PATH, b"[" * BODY_BYTES_MAX, {}, (400, "Malformed")),
        ("PUT", PATH, _unversioned(GO_CLAIM)[:37], {"Content_Type": PROTOBUF}, (400, "Malformed")),
        ("PATCH", PATH, b'{"spec": null}', {"Content_Type": MERGE}, (400, "Malformed")),
        ("PATCH", PATH, b'{"spec": {"$patch": "replace"}}', {"Content_Type": STRATEGIC}, (400, "Malformed")),
        ("PUT", f"{PATH}?dryRun=All", RELEASE, {}, (400, "DryRun")),
        ("PUT", f"{PATH}?dryRun=All&dryRun=", RELEASE, {}, (400, "DryRun")),
        ("PUT", f"{PATH}-2", RELEASE, {}, (404, "UnknownPath")),
        ("GET", f"{COLLECTION}?watch=true", None, {}, (404, "UnknownPath")),
        ("DELETE", PATH, None, {}, (405, "MethodNotAllowed")),
        ("POST", COLLECTION, RELEASE, {}, (409, "AlreadyExists")),
        ("PUT", PATH, RELEASE.ljust(BODY_BYTES_MAX + 1), {}, (413, "TooLarge")),
        ("PUT", PATH, RELEASE, {"Content_Type": MERGE}, (415, "UnsupportedMediaType")),
        ("PATCH", PATH, RELEASE, {"Content_Type": "application/apply-patch+yaml"}, (415, "UnsupportedMediaType")),
        ("PUT", PATH, gzip.compress(RELEASE), {"Content_Encoding": "gzip"}, (415, "UnsupportedMediaType")),
    ],
    ids=lambda value: value[1] if isinstance(value, tuple) else "",
)
def test_l13_refused_request_leaves_the_claim_alone(
    claimed: LeaseEndpoint, method: str, target: str, body: bytes | None, headers: dict[str, str], refusal: Any
) -> None:
    reply = claimed.ask(method, target, body, **headers)
    assert code_of(reply) == refusal
    assert (reply.json["kind"], reply.json["code"]) == ("Status", reply.status)
    assert "retry-after" not in reply.headers
    reported = claimed.report()["endpoint"]
    assert (reported["phase"], reported["refusal"]["status"], reported["refusal"]["code"]) == ("claimed", *refusal)
    assert claimed.holder() == HOLDER


@pytest.mark.parametrize(
    "headers", [{"Host": "example.com"}, {"Origin": "https://example.com"}, {"Sec_Fetch_Site": "cross-site"}], ids=str
)
def test_l14_foreign_sender_can_neither_read_nor_release(claimed: LeaseEndpoint, headers: dict[str, str]) -> None:
    assert code_of(claimed.ask("GET", PATH, **headers)) == (403, "ForeignOrigin")
    assert code_of(claimed.ask("PUT", PATH, RELEASE, **headers)) == (403, "ForeignOrigin")
    assert claimed.holder() == HOLDER


def test_l14_read_only_port_does_not_serve_the_lease(claimed: LeaseEndpoint) -> None:
    assert ask(claimed.pod_port, "PUT", PATH, RELEASE).status == 404
    assert claimed.holder() == HOLDER


def test_l13_request_that_ends_before_its_declared_length_is_not_carried_out(claimed: LeaseEndpoint) -> None:
    head = f"PUT {PATH} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(RELEASE) + 1}\r\n\r\n"
    with socket.create_connection(("127.0.0.1", claimed.port), PATIENCE_S) as connection:
        connection.sendall(head.encode() + RELEASE)
        connection.shutdown(socket.SHUT_WR)
        assert not connection.recv(1_024).startswith(b"HTTP/1.1 200")
    assert claimed.holder() == HOLDER


def test_l13_connection_is_reusable_after_head_and_a_chunked_body(claimed: LeaseEndpoint) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", claimed.port, timeout=PATIENCE_S)) as connection:

        def send(method: str, target: str, body: Any = None) -> tuple[int, bytes]:
            connection.request(method, target, body)
            response = connection.getresponse()
            assert not response.will_close
            return response.status, response.read()

        assert send("HEAD", PATH) == (405, b"")
        status, body = send("PUT", PATH, iter([b'{"spec": {"holderIde', b'ntity": "pod-b"}}']))
        assert (status, json.loads(body)["details"]["causes"][0]["reason"]) == (409, "OtherClaimant")
        status, body = send("GET", f"{PATH}?watch=true&timeout=5s")
        assert (status, json.loads(body)["spec"]["holderIdentity"]) == (200, HOLDER)


def test_l13_python_client_parses_the_lease_and_a_refusal(claimed: LeaseEndpoint) -> None:
    namespace, _, name = SERVE_AS.partition("/")
    with config.new_client_from_config(str(claimed.kubeconfig)) as connection:
        leases = client.CoordinationV1Api(connection)
        lease = leases.read_namespaced_lease(name, namespace)
        assert lease.spec.holder_identity == HOLDER
        assert lease.spec.acquire_time <= lease.spec.renew_time
        lease.spec.holder_identity = "pod-b"
        with pytest.raises(client.ApiException) as raised:
            leases.replace_namespaced_lease(name, namespace, lease)
    assert (raised.value.status, json.loads(raised.value.body)["reason"]) == (409, "Conflict")
