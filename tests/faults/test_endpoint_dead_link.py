"""The Lease endpoint when the link to the API server dies without a reset (L18)."""

import contextlib
from pathlib import Path

import pytest

from leaderlease.endpoint.http.pass_through import PassThrough
from support.network import Network
from support.pass_through import CHUNKED, CLAIM, LEASE, OK, ScriptedApiServer, Served, point_at, request

pytestmark = pytest.mark.slow

DEAD_MAX_S = 45
PODS = request("GET", "/api/v1/pods")
PUT = request("PUT", LEASE, body=CLAIM)


def test_l18_dead_connections_end_and_the_lease_is_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with contextlib.closing(Network(2)) as network:
        pod, control_plane = network.places
        assert pod.thread is not None
        assert control_plane.thread is not None

        def scenario(stack: contextlib.ExitStack, api: ScriptedApiServer) -> None:
            point_at(api, tmp_path, monkeypatch, control_plane.host)
            # The server's thread inherits the network namespace.
            served = Served(stack, PassThrough(tmp_path / "shared", tmp_path / "state", "127.0.0.1"))
            watching, reusing, leader, new = (served.connect() for _ in range(4))
            for client, answer in ((watching, CHUNKED), (reusing, OK), (leader, OK)):
                client.socket.settimeout(DEAD_MAX_S)
                client.send(PODS)
                server = api.accept()
                server.head()
                server.send(answer)
                assert client.read(len(answer)) == answer
            network.cut([0], [1])
            reusing.send(PODS)
            new.send(PODS)
            assert leader.ask(PUT).status == 200
            assert watching.is_closed_by_peer()
            assert reusing.is_closed_by_peer()
            assert leader.ask(PUT).status == 200
            network.heal()
            assert api.accept().head().line == "GET /api/v1/pods HTTP/1.1"

        with contextlib.ExitStack() as stack:
            api = control_plane.thread.submit(ScriptedApiServer, stack, control_plane.host).result()
            pod.thread.submit(scenario, stack, api).result()
