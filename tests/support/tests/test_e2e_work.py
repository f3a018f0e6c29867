"""The application used in the cluster scenarios, and the check that detects two pods working at once."""

import contextlib
import http.client
import json
import os
import signal
import sys
from pathlib import Path

import pytest

from e2e.harness import kube
from e2e.harness.work import Job, Work, overlap_ms
from support.program import Program, free_ports
from support.waiting import PATIENCE_S, until


@pytest.mark.parametrize(
    ("times", "found"),
    [
        ([(0, 10), (10, 20)], 0),
        ([(0, 10), (3, 20)], 7),
        ([(0, 10), (1, 2), (5, 8)], 3),
        ([(0, 10), (4, 0)], 6),
        ([(1, 0), (4, 8)], 0),
    ],
    ids=["one after the other", "overlap", "within a long one", "the second still runs", "the first was killed"],
)
def test_overlap_ms_returns_longest_overlap_between_jobs(times: list[tuple[int, int]], found: int) -> None:
    """A job without an end time overlaps earlier jobs that are still running, but not jobs that start later."""
    assert overlap_ms([Job("pod", "uid", 1, began, ended) for began, ended in times]) == found


def health(port: int) -> int:
    """Return the status of the application's health check."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/healthz")
        return connection.getresponse().status


def test_application_fails_health_check_after_sigterm(tmp_path: Path) -> None:
    """SIGTERM must take effect during a job, even if the kernel tries to deliver it to the server thread first."""
    work, (port,) = Work("shop", tmp_path), free_ports(1)
    file = tmp_path / "leader.json"
    file.write_text(json.dumps({"is_leader": True, "term": 1, "valid_until_boottime_ms": 1e15}))
    variables = {"JOB_S": "600", "PORT": str(port), "POD_NAME": "pod", "POD_UID": "uid", "JOURNAL": str(tmp_path)}
    application = Program("the application", tmp_path / "log")
    application.launch([sys.executable, str(kube.PROGRAMS / "worker.py")], {**variables, "LEADERLEASE_FILE": str(file)})
    try:
        until("a job begins", work.jobs)
        assert application.process is not None
        pid = application.process.pid
        (server,) = {int(thread.name) for thread in Path(f"/proc/{pid}/task").iterdir()} - {pid}
        assert health(port) == 200
        os.kill(server, signal.SIGTERM)
        until("the health check fails", lambda: health(port) == 503)
    finally:
        application.kill()
