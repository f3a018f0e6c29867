"""The operator keeps working without a restart when its CRDs are deleted and reinstalled."""

from pathlib import Path

import pytest

from apiserver.conftest import CRDS, install_crds
from support.apiserver import ApiServer
from support.mirror import QUORUM, World, announce, declared, start
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

PATH = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def test_operator_resumes_watching_after_crds_are_reinstalled(api: ApiServer, quorum: Quorum, tmp_path: Path) -> None:
    """The resync period is one day, so only a watch can deliver the new LeaderLease."""
    (tmp_path / "server").mkdir()
    server = ApiServer(tmp_path / "server")
    replicas: list[Replica] = []
    try:
        server.start()
        install_crds(server)
        announce(quorum, server, QUORUM)
        world = World(server, "default")
        operator = start(server, replicas, tmp_path, "--resync", "86400")
        world.apply()
        until("declared", lambda: declared(world))
        for name in [f"{file.stem}.leaderlease.dev" for file in CRDS]:
            server.request("DELETE", f"{PATH}/{name}")
            until("it is gone", lambda: server.get(f"{PATH}/{name}") is None)  # noqa: B023
        until("it says so", lambda: "waiting for leader" in operator.http("/readyz?verbose"))
        install_crds(server)
        announce(quorum, server, QUORUM)
        until("it watches again", lambda: operator.http("/readyz") == "ok\n")
        until("everything is listed once", lambda: "queue_depth 0.0" in operator.http("/metrics"))
        world.apply("later")
        until("declared", lambda: declared(world, "later"))
        assert operator.process.poll() is None
    finally:
        for one in replicas:
            one.stop()
        server.stop()
