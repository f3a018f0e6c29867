"""A sidecar on a host must have a way to see that its application has crashed."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trustme

from leaderlease import blocking, testing
from support.processes import Quorum
from support.program import free_ports
from support.refusals import names
from support.releases import CURRENT
from support.sidecars import Sidecar
from support.tables import first_in_ci
from support.waiting import until


class BareSidecar(Sidecar):
    """A sidecar with only the settings that the test names."""

    def __init__(self, folder: Path, endpoints: str, line: str) -> None:
        super().__init__(folder, "alice", [*line.split(), "--namespace", "shop", "--endpoints", endpoints])
        self.variables = {"LEADERLEASE_APP_PORT": "", "KUBERNETES_SERVICE_HOST": ""}

    def refusal(self) -> str:
        """Run the sidecar until it exits with code 2, and return its last line."""
        self.launch([*CURRENT.command, "sidecar", "--listen=127.0.0.1:0", *self.options], CURRENT.environment())
        assert self.exit_code() == 2, self.output
        assert "Traceback" not in self.output
        return self.tail(1)

    def close(self) -> None:
        self.kill()


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The endpoint of a node that was started as on a host."""
    with Quorum(tmp_path_factory.mktemp("hosts"), 1, is_on_hosts=True) as quorum:
        with blocking.connect(quorum.endpoints) as client:
            client.declare("shop/queues", shards=2)
        yield quorum.endpoints[0]


@pytest.mark.parametrize(
    "line", first_in_ci(["--lease a", "--shards queues", "--lease a --locks jobs", "--lease a --drain tcp://[::1]:9"])
)
def test_sidecar_that_cannot_see_a_crash_exits_before_it_takes_anything(hosts: str, tmp_path: Path, line: str) -> None:
    flag, name, *_ = line.split()
    names(BareSidecar(tmp_path, hosts, line).refusal(), f"{flag} shop/{name}", "--app-port none", "--lock-file")
    with blocking.connect(hosts) as client:
        assert not any(client.get(f"shop/{one}") for one in ("a", "queues/seat-0"))


@pytest.mark.slow
def test_sidecar_with_tls_is_refused_without_waiting_for_a_node(tmp_path: Path) -> None:
    trustme.CA().cert_pem.write_to_path(ca := tmp_path / "ca.crt")
    sidecar = BareSidecar(tmp_path, f"127.0.0.1:{free_ports(1)[0]}", f"--lease a --tls-ca {ca}")
    names(sidecar.refusal(), "--lease shop/a", "--app-port none")


@pytest.mark.slow
@pytest.mark.parametrize(
    "choice",
    [
        "--app-port none",
        "--app-port {port}",
        "--lock-file {folder}/lock",
        "--health exec:true",
        "LEADERLEASE_APP_PORT=none",
        "POD_UID=uid",
        "KUBERNETES_SERVICE_HOST=127.0.0.1",
    ],
)
def test_sidecar_leads_with_a_way_to_see_a_crash_or_in_a_pod(hosts: str, tmp_path: Path, choice: str) -> None:
    (port,) = free_ports(1)
    flags = choice.format(port=port, folder=tmp_path) if choice.startswith("--") else ""
    with closing(BareSidecar(tmp_path, hosts, f"--lease lease-{port} {flags}")) as sidecar:
        sidecar.variables |= {} if flags else dict([choice.split("=")])
        sidecar.start().until_leader()


@pytest.mark.slow
@pytest.mark.parametrize("line", ["--locks jobs", "--lease jobs --locks jobs"])
def test_locks_alone_need_nothing(hosts: str, tmp_path: Path, line: str) -> None:
    with blocking.connect(hosts) as client:
        client.declare("shop/jobs", keys=True)
    with closing(BareSidecar(tmp_path, hosts, line)) as sidecar:
        sidecar.start()
        request = json.dumps({"name": f"jobs/key-{sidecar.port}"})
        until("a lock", lambda: sidecar.ask("POST", "/v1/locks", request).status == 200)


def test_sidecar_at_a_local_quorum_needs_nothing_even_if_it_starts_first(tmp_path: Path) -> None:
    quorum = Quorum(tmp_path / "dev", 1)
    with closing(BareSidecar(tmp_path, quorum.endpoints[0], "--lease a")) as sidecar:
        sidecar.start()
        with quorum:
            sidecar.until_leader()


@pytest.mark.slow
def test_sidecar_at_the_quorum_of_a_test_needs_nothing_for_its_shards(tmp_path: Path) -> None:
    with testing.Quorum() as quorum, blocking.connect() as client:
        client.declare("shop/queues", shards=2)
        with closing(BareSidecar(tmp_path, quorum.endpoints, "--shards queues")) as sidecar:
            sidecar.start()
            until("a shard is owned", lambda: (info := client.get("shop/queues/0")) and info.holder)
