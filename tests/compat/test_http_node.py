"""The HTTP port of a node has the routes, status codes, keys and metrics that it had in the latest release."""

from collections.abc import Iterator

import pytest

from compat import metrics
from compat.promises import PROMISES
from leaderlease import blocking
from support.processes import Quorum
from support.sidecars import ask

ROUTES = [
    ("GET", "/", 200),
    ("GET", "/livez", 200),
    ("GET", "/readyz", 200),
    ("GET", "/readyz?verbose", 200),
    ("GET", "/v1/quorum", 200),
    ("GET", "/v1/members", 200),
    ("GET", "/v1/leases", 200),
    ("GET", "/v1/leases?prefix=http/", 200),
    ("GET", "/v1/leases?after=http/more", 200),
    ("GET", "/v1/leases/http/web", 200),
    ("GET", "/v1/leases/http/nobody", 404),
    ("GET", "/v1/leases/http/no.name", 400),
    ("GET", "/nothing", 404),
    ("POST", "/livez", 405),
]


@pytest.fixture(scope="module")
def port(quorum: Quorum) -> Iterator[int]:
    """The HTTP port of a node that has one released lease, one held lease and one permanent lock."""
    node = quorum.nodes[0]
    with blocking.connect(node.endpoint) as client:
        client.acquire("http/vacant", "alice").release()
        with client.lead("http/web", "alice"), client.lead("http/more", "bob", duration="never"):
            assert not client.try_acquire("http/web", "carol")
            yield node.http_port


@pytest.mark.parametrize(("method", "path", "status"), ROUTES)
def test_status_code_and_json_keys_of_each_route_are_backward_compatible(
    port: int, method: str, path: str, status: int
) -> None:
    PROMISES.check_reply("http.node", path, ask(port, method, path), status)


def test_metric_names_types_and_labels_are_backward_compatible(port: int) -> None:
    PROMISES.check("metrics", "node", metrics.describe(ask(port, "GET", "/metrics").body.decode()), metrics.lost)


def test_every_node_is_ready_while_it_serves_clients(quorum: Quorum, port: int) -> None:
    assert [ask(node.http_port, "GET", "/readyz").status for node in quorum.nodes] == [200, 200, 200]
