"""Tests that `leaderlease run` says once whom it waits for."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.client.transport import pod_directory
from support.durations import LONG_LEASE
from support.installation import Volume
from support.refusals import names
from support.tables import first_in_ci
from support.waiting import until
from support.wrappers import Runs, end, next_line


@pytest.mark.parametrize("options", first_in_ci(["", "--once", "--wait 10m"]))
def test_standby_names_the_holder_and_then_its_own_election(runs: Runs, options: str) -> None:
    with blocking.connect(runs.quorum.endpoints) as client, client.acquire(runs.lease, "alice", duration=LONG_LEASE):
        standby = runs.start("true", options=tuple(options.split()), stderr=subprocess.STDOUT)
        names(next_line(standby), runs.lease, "waiting", "alice", "term 1")
    names(next_line(standby), "elected")
    assert end(standby)[:2] == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize(("options", "lines"), [((), 1), (("-q",), 0)])
def test_wait_is_mentioned_once_on_standard_error_unless_quiet(
    runs: Runs, options: tuple[str, ...], lines: int
) -> None:
    with blocking.connect(runs.quorum.endpoints) as client, client.acquire(runs.lease, "alice", duration=LONG_LEASE):
        code, out, err = end(runs.start("true", options=("--wait", "5s", *options)))
    assert (code, out, err.count("waiting")) == (75, "", lines), err


def test_restarted_container_does_not_make_its_replica_set_the_newest(
    runs: Runs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs.declare()
    for name, age_s in (("app-new-a", 60), ("app-old-a", 3_600)):
        volume = Volume(tmp_path / name)
        volume.write({pod_directory.POD_UID: b""})
        created_s = time.time() - age_s
        os.utime(volume.path / pod_directory.POD_UID, (created_s, created_s), follow_symlinks=False)
        volume.write({pod_directory.POD_UID: b"\n"})  # The kubelet replaces all files when it renews the token.
        monkeypatch.setenv(pod_directory.VARIABLE, str(volume.path))
        next_line(runs.start("sleep", 600, options=("--identity", name), stderr=subprocess.STDOUT))
    runs.ask(lambda client: client.step_down(runs.lease, "app-old-a"))
    until("the pod whose container has started last leads", lambda: runs.holder() == "app-old-a")
    runs.declare(preference="NewestReplicaSet")
    until("the pod that was created last leads", lambda: runs.holder() == "app-new-a")
