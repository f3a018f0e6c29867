"""Checks that ``down`` removes exactly what ``up`` created, using real links, namespaces, cgroups and processes.

Each test uses its own network namespace in place of the machine, so a real cluster can run at the same time.
"""

import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster import cgroups, control_plane, ledger
from cluster.shell import ClusterError, run, system_path
from support.prerequisites import require
from support.waiting import PATIENCE_S, until

DRIVER = """
import sys
from pathlib import Path
from cluster import cli, images, programs

stand_ins = lambda *_: Path(sys.argv[1])
programs.helm = programs.kubernetes = programs.pod_programs = images.pause_archive = stand_ins
programs.install_system_packages = lambda: None
sys.exit(cli.main(sys.argv[2:]))
"""
"""The driver with stubs for the installed programs. Its API server never becomes ready."""


@dataclass(frozen=True)
class Machine:
    namespace: str
    home: Path

    @property
    def folder(self) -> Path:
        return self.home / "cluster"

    def run(self, *command: str) -> str:
        return run("nsenter", f"--net=/run/netns/{self.namespace}", *command)

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        inside = ("nsenter", f"--net=/run/netns/{self.namespace}", sys.executable, "-c", DRIVER, str(self.home))
        command = (*inside, "--folder", str(self.folder), *arguments)
        return subprocess.Popen(command, cwd=control_plane.DRIVER.parents[1], stderr=subprocess.PIPE, text=True)

    def drive(self, *arguments: str) -> tuple[int, str]:
        process = self.start(*arguments)
        _, said = process.communicate(timeout=PATIENCE_S)
        return process.returncode, said

    def network(self) -> list[str]:
        return [self.run("ip", "-br", "address"), self.run("ip", "route"), self.run("cat", FORWARDING)]

    def wait_for_daemons(self) -> set[int]:
        files = [self.home / f"{name}.pid" for name in DAEMONS]
        until("the daemons run", lambda: all(file.exists() and file.read_text() for file in files))
        return {int(file.read_text()) for file in files}


FORWARDING = "/proc/sys/net/ipv4/ip_forward"
DAEMONS = ("etcd", "kube-apiserver")


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    require(os.geteuid() == 0, "not root")
    for program in ("ip", "nsenter", "openssl"):
        require(shutil.which(program, path=system_path()), f"no {program}")
    require(os.access(cgroups.TRACKER, os.W_OK), "no writable cgroups")
    for name in DAEMONS:
        (tmp_path / name).write_text('#!/bin/sh\necho $$ >"$0.pid"\nexec sleep infinity\n')
        (tmp_path / name).chmod(0o755)
    made = Machine(f"cni-{secrets.token_hex(4)}", tmp_path)  # named as container runtimes name theirs
    run("ip", "netns", "add", made.namespace)
    try:
        made.run("ip", "link", "set", "lo", "up")
        made.run("sh", "-c", f"echo 0 >{FORWARDING}")
        yield made
        made.drive("down")
    finally:
        run("ip", "netns", "delete", made.namespace)


def _is_running(pid: int) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_text())
    except OSError:
        return False


def _remains(entries: list[tuple[str, str]]) -> list[tuple[str, str]]:
    return [(kind, name) for kind, name in entries if ledger.KINDS[kind].exists(name)]


def test_down_command_cleans_up_after_cluster_startup_is_killed(machine: Machine) -> None:
    before = machine.network()
    with machine.start("up") as up:
        try:
            pids = machine.wait_for_daemons()
        finally:
            up.kill()
    made = ledger.entries(machine.folder)
    assert {kind for kind, _ in _remains(made)} == {"namespace", "cgroup"}
    assert machine.network() != before
    assert all(map(_is_running, pids))
    assert machine.drive("down") == (0, "")
    assert not _remains(made)
    assert not any(map(_is_running, pids))
    assert not machine.folder.exists()
    assert machine.network() == before


def test_temporary_cluster_is_removed_after_sigterm(machine: Machine) -> None:
    before = machine.network()
    with machine.start("with-cluster", "true") as driver:
        try:
            pids = machine.wait_for_daemons()
            made = ledger.entries(machine.folder)
        finally:
            driver.send_signal(signal.SIGTERM)
    assert driver.returncode != 0
    assert not _remains(made)
    assert not any(map(_is_running, pids))
    assert not machine.folder.exists()
    assert machine.network() == before


def test_failed_cluster_startup_reports_cause_and_can_be_cleaned_up(machine: Machine) -> None:
    before = machine.network()
    (machine.home / "etcd").unlink()
    code, said = machine.drive("up")
    assert (code, "etcd" in said, "make cluster-down" in said) == (1, True, True)
    made = ledger.entries(machine.folder)
    assert machine.drive("down") == (0, "")
    assert not _remains(made)
    assert machine.network() == before


@pytest.mark.parametrize("address", ["10.99.0.7/24", "10.244.2.1/24", "10.1.2.3/8"])
def test_cluster_startup_rejects_address_conflict_and_creates_nothing(machine: Machine, address: str) -> None:
    machine.run("ip", "address", "add", address, "dev", "lo")
    before = machine.network()
    code, said = machine.drive("up")
    assert (code, "are taken" in said) == (1, True)
    assert not machine.folder.exists()
    assert machine.network() == before


def test_cluster_driver_does_not_use_or_delete_an_existing_network_namespace(machine: Machine) -> None:
    ledger.begin(machine.folder)
    with pytest.raises(ClusterError, match=f"{machine.namespace} is taken"):
        ledger.claim(machine.folder, "namespace", machine.namespace)
    ledger.remove_all(machine.folder)
    assert ledger.KINDS["namespace"].exists(machine.namespace)


def test_down_command_skips_resources_that_were_recorded_but_never_created(machine: Machine) -> None:
    ledger.begin(machine.folder)
    for kind in ("cgroup", "link", "namespace"):
        ledger.claim(machine.folder, kind, f"ll{secrets.token_hex(4)}")
    assert machine.drive("down") == (0, "")
    assert not machine.folder.exists()
