"""Unit tests of the test cluster driver that need neither root nor a cluster."""

import json
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster import cgroups, control_plane, ledger, lifecycle, network, programs, volumes
from cluster.layout import Cluster
from cluster.shell import ClusterError
from e2e.harness import kube


def _drive(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(control_plane.DRIVER), "--folder", str(folder), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=kube.COMMAND_TIMEOUT_S)


def _claim(storage_class: str, host: str = "", **spec: str) -> dict[str, Any]:
    annotations = {volumes.SELECTED_NODE: host} if host else {}
    size = {"resources": {"requests": {"storage": "1Gi"}}, "accessModes": ["ReadWriteOnce"]}
    return {
        "metadata": {"namespace": "shop", "name": "data", "uid": "u1", "annotations": annotations},
        "spec": {"storageClassName": storage_class, **size, **spec},
    }


def test_machine_without_cgroups_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ClusterError, match="is not mounted"):
        cgroups.require_usable(tmp_path)


def test_container_on_cgroup_v2_is_rejected_until_its_processes_leave_the_top_group(tmp_path: Path) -> None:
    (tmp_path / "cgroup.procs").write_text("1\n")
    cgroups.require_usable(tmp_path)  # the root group of a machine
    (tmp_path / "cgroup.type").write_text("domain\n")
    with pytest.raises(ClusterError, match="move every process"):
        cgroups.require_usable(tmp_path)
    (tmp_path / "cgroup.procs").write_text("")
    cgroups.require_usable(tmp_path)


def test_down_command_succeeds_when_no_cluster_exists(tmp_path: Path) -> None:
    assert _drive(tmp_path / "none", "down").returncode == 0


def test_folder_with_unrelated_files_is_neither_used_nor_removed(tmp_path: Path) -> None:
    (tmp_path / "thesis").touch()
    with pytest.raises(ClusterError, match="is taken"):
        ledger.begin(tmp_path)
    done = _drive(tmp_path, "down")
    assert (done.returncode, "holds no cluster" in done.stderr) == (1, True)
    assert [path.name for path in tmp_path.iterdir()] == ["thesis"]


def test_second_cluster_in_same_folder_is_rejected(tmp_path: Path) -> None:
    ledger.begin(tmp_path / "cluster")
    with pytest.raises(ClusterError, match="make cluster-down"):
        ledger.begin(tmp_path / "cluster")


@pytest.mark.parametrize("record", ["", "7", '[["planet", "earth"]]', '[["cgroup", ""]]'])
def test_cleanup_removes_nothing_when_record_of_created_resources_is_corrupt(tmp_path: Path, record: str) -> None:
    (tmp_path / ledger.RECORD).write_text(record)
    with pytest.raises(ClusterError, match="is damaged"):
        ledger.remove_all(tmp_path)
    assert (tmp_path / ledger.RECORD).exists()


def test_cleanup_does_not_follow_symlinks_or_remove_nonempty_mount_points(tmp_path: Path) -> None:
    folder, used, unused = tmp_path / "cluster", tmp_path / "used", tmp_path / "unused"
    ledger.begin(folder)
    for point in (used, unused):
        ledger.claim(folder, "mount point", str(point))
        point.mkdir()
    (used / "file").touch()
    (folder / "link").symlink_to(used)
    ledger.remove_all(folder)
    assert sorted(tmp_path.rglob("*")) == [used, used / "file"]


def test_port_in_use_is_rejected() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(ClusterError, match=f"127.0.0.1:{port} is taken"):
            network.require_free_port("127.0.0.1", port)


def test_killing_a_node_fails_if_the_cluster_is_not_up_or_the_node_is_unknown(tmp_path: Path) -> None:
    folder = tmp_path / "cluster"
    assert "no cluster is up" in _drive(folder, "node", "kill", "node-1").stderr
    ledger.begin(folder)
    assert "is incomplete" in _drive(folder, "node", "kill", "node-1").stderr
    Cluster(folder, name="unused", version="1.34", size=2).save()
    assert "the nodes are node-1, node-2" in _drive(folder, "node", "kill", "node-3").stderr


def test_cluster_with_different_kubernetes_version_is_neither_used_nor_removed(tmp_path: Path) -> None:
    folder = tmp_path / "cluster"
    ledger.begin(folder)
    Cluster(folder, name="unused", version="1.34", size=3).save()
    with pytest.raises(ClusterError, match=r"1\.34 is up, not 1\.29"), lifecycle.borrowed(folder, "1.29", 3):
        pass
    assert Cluster.load(folder).version == "1.34"


@pytest.mark.parametrize("action", [("up",), ("with-cluster", "true")])
def test_cluster_is_refused_for_a_version_without_kubelet(tmp_path: Path, action: tuple[str, ...]) -> None:
    done = _drive(tmp_path / "cluster", "--kubernetes=1.37", *action)
    assert done.returncode == 1
    assert "KUBERNETES: invalid value '1.37': must be 1.34 or 1.29" in done.stderr
    assert not (tmp_path / "cluster").exists()


def test_kubernetes_from_source_reports_the_release_that_the_go_module_pins() -> None:
    (release,) = (versions.kubernetes for versions in programs.VERSIONS.values() if not versions.is_packaged)
    assert f"\tk8s.io/kubernetes v{release} " in (programs.GO_MODULE / "go.mod").read_text()


def test_tool_installation_is_retried_after_failure_and_cached_after_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(programs.CACHE_VARIABLE, str(tmp_path))

    def fail(folder: Path) -> None:
        (folder / "half").mkdir(parents=True)
        raise ClusterError("no network")

    with pytest.raises(ClusterError, match="no network"):
        programs.cached("tool", "1.0", fail)
    folder = programs.cached("tool", "1.0", Path.mkdir)
    assert not (folder / "half").exists()
    assert programs.cached("tool", "1.0", fail) == folder
    assert programs.cached("tool", "2.0", Path.mkdir) != folder


def test_error_suggests_installing_micromamba_when_conda_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(programs.CACHE_VARIABLE, str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    done = _drive(tmp_path / "cluster", "with-helm", "true")
    assert (done.returncode, "install micromamba" in done.stderr) == (1, True)


def test_local_volume_is_pinned_to_host_of_its_first_pod(tmp_path: Path) -> None:
    assert volumes.volume_for(_claim(volumes.LOCAL), tmp_path) is None
    volume = volumes.volume_for(_claim(volumes.LOCAL, "node-2"), tmp_path)
    assert volume is not None
    (term,) = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
    assert term["matchExpressions"] == [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"]}]


def test_movable_volume_is_provisioned_without_pod_or_node_affinity(tmp_path: Path) -> None:
    volume = volumes.volume_for(_claim(volumes.MOVABLE), tmp_path)
    assert volume is not None
    assert "nodeAffinity" not in json.dumps(volume)


@pytest.mark.parametrize("claim", [_claim("fast", "node-1"), _claim(volumes.MOVABLE, volumeName="bound")])
def test_no_volume_is_provisioned_for_bound_claim_or_other_storage_class(tmp_path: Path, claim: dict[str, Any]) -> None:
    assert volumes.volume_for(claim, tmp_path) is None


def test_e2e_suite_and_cluster_driver_use_same_opt_in_configmap() -> None:
    assert kube.CONSENT == lifecycle.CONSENT
