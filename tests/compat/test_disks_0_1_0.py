"""Disks of release 0.1.0 open without data loss.

They come from a ``leaderlease dev`` that declared 200 leases, granted terms, was restarted, and was killed while five
leases were held.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.disks import PORTS_0_1_0, reserved, stored, terms_of, unpack_disks
from compat.promises import PROMISES
from compat.sdk import fields
from compat.shell import Shell, until_printed
from leaderlease import blocking
from support.nonces import resume_blocking
from support.releases import V0_1_0
from support.waiting import PATIENCE_S

STORED = stored(V0_1_0)
HOLDERS = STORED["holders"]
ENDPOINTS = [f"127.0.0.1:{port}" for port in PORTS_0_1_0]


@pytest.fixture
def disks(tmp_path: Path) -> Path:
    unpack_disks(V0_1_0, tmp_path)
    return tmp_path


@contextlib.contextmanager
def served(disks: Path) -> Iterator[blocking.Client]:
    """Run the current ``leaderlease dev`` on the disks. It must exit with 0 on SIGTERM."""
    with reserved(PORTS_0_1_0), Shell(disks) as shell:
        dev = shell.start("dev", "--data", disks / "data")
        until_printed(dev, "In another terminal")
        with blocking.connect(ENDPOINTS, wait=5, timeout=PATIENCE_S) as client:
            yield client
        assert dev.stop() == 0


@pytest.mark.parametrize("node", ["node-0", "node-1", "node-2"])
def test_node_inspect_lists_all_registers_and_reports_no_problems(disks: Path, node: str) -> None:
    inspected = Shell(disks).json("node", "inspect", disks / "data" / node)
    PROMISES.check_shape("cli.node inspect", inspected)
    assert inspected["problems"] == []
    # The other two nodes are stored as their differences from node-0.
    expected = STORED["registers"]["node-0"] | STORED["registers"][node]
    found = terms_of(inspected)
    assert {register: found.get(register) for register in expected} == expected


def test_node_inspect_exits_with_74_on_a_damaged_disk(disks: Path) -> None:
    database = disks / "data" / "node-0" / "leaderlease.db"
    content = database.read_bytes()
    database.write_bytes(content[:4096].ljust(len(content), b"\0"))
    assert Shell(disks).run("node", "inspect", database.parent).code == 74


class TestWithoutChanges:
    """These tests share one running quorum."""

    @pytest.fixture(scope="class")
    @staticmethod
    def disks(tmp_path_factory: pytest.TempPathFactory) -> Path:
        folder = tmp_path_factory.mktemp("disks")
        unpack_disks(V0_1_0, folder)
        return folder

    @pytest.fixture(scope="class")
    @staticmethod
    def client(disks: Path) -> Iterator[blocking.Client]:
        with served(disks) as connected:
            yield connected

    def test_node_inspect_exits_with_78_while_the_node_runs(self, client: blocking.Client, disks: Path) -> None:
        assert Shell(disks).run("node", "inspect", disks / "data" / "node-0").code == 78

    def test_lease_declarations_and_withdrawals_survive_upgrade(self, client: blocking.Client) -> None:
        keys = STORED["declared"]["fields"]
        found = {name: [fields(getattr(spec, key)) for key in keys] for name, spec in client.declared().items()}
        assert found == STORED["declared"]["leases"]

    def test_terms_are_unchanged_after_upgrade(self, client: blocking.Client) -> None:
        found = {name: info.term for name in STORED["terms"] if (info := client.get(name))}
        assert found == STORED["terms"]

    @pytest.mark.parametrize("name", ["leases/long", "locks/backup", "locks/migration", "locks/sidecar"])
    def test_held_lease_keeps_its_holder_after_an_upgrade(self, client: blocking.Client, name: str) -> None:
        info = client.get(name)
        assert info.state == "held"
        assert (info.holder.name, info.holder.nonce) == (HOLDERS[name]["identity"], HOLDERS[name]["nonce"])
        assert isinstance(client.try_acquire(name, "alice"), blocking.Denied)

    def test_sidecar_resumes_its_term_from_its_state_directory(self, client: blocking.Client, disks: Path) -> None:
        with Shell(disks, ENDPOINTS) as shell:
            sidecar = shell.sidecar(
                "pod-0", "--namespace", "locks", "--lease", "sidecar", "--duration", "never", state=disks / "state"
            )
            assert sidecar.until_leader()["term"] == HOLDERS["locks/sidecar"]["term"]


def test_old_nonces_still_work_and_terms_keep_increasing_after_upgrade(disks: Path) -> None:
    with served(disks) as client:
        lease = resume_blocking(
            client, "leases/long", HOLDERS["leases/long"]["nonce"], identity="dora", left_s=PATIENCE_S
        )
        assert lease.term == HOLDERS["leases/long"]["term"]
        lease.release()
        for name in ("locks/migration", "locks/backup", "locks/sidecar"):
            client.release_for(name, HOLDERS[name]["nonce"])
        for name, term in STORED["terms"].items():
            client.declare(name, duration="10s", after=client.declaration(name).generation)
            with client.acquire(name, "next", timeout=PATIENCE_S) as lease:
                assert lease.term > term, name
