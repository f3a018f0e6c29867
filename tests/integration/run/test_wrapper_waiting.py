"""Tests that `leaderlease run` says once whom it waits for."""

import subprocess

import pytest

from leaderlease import blocking
from support.durations import LONG_LEASE
from support.refusals import names
from support.tables import first_in_ci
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
