"""The records of scheduled jobs survive a rollback and another upgrade, and work in a mixed quorum."""

import json
import queue
import time
from functools import partial
from pathlib import Path

import pytest

from compat.mixed import LATEST, mixed_quorum, restart_as, stop_cleanly, versions
from compat.shell import Shell
from leaderlease import Client, Jobs, blocking
from leaderlease.client.queries import raise_record, read_record
from leaderlease.node.engine.requests.job_limits import PERIOD
from leaderlease.node.engine.requests.job_records import AHEAD_MAX_S
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobRecord
from support.durations import LONG_LEASE
from support.processes import Quorum, wait_connected
from support.releases import CURRENT, Code, unpack
from support.waiting import PATIENCE_S, until

SET = "shop/jobs"
START_S = 1_700_000_000
STEPS = {f"{SET}/report": SUCCEEDED, f"{SET}/import": 2, "shop/backup": FAILED}


async def raise_all(client: Client, steps: dict[str, int]) -> dict[str, JobRecord]:
    ask = partial(raise_record, client, start_s=START_S, timeout_s=PATIENCE_S)
    return {name: await ask(name, step=step) for name, step in steps.items()}


async def read_all(client: Client) -> dict[str, JobRecord]:
    return {name: await read_record(client, name) for name in STEPS}


def declare_set(quorum: Quorum) -> None:
    wait_connected(quorum.nodes)
    with blocking.connect(quorum.endpoints) as client:
        client.declare(SET, keys=True, duration=LONG_LEASE)


def test_j1_records_survive_a_rollback_with_a_compaction_and_new_members_and_another_upgrade(tmp_path: Path) -> None:
    earlier = unpack(LATEST)
    with mixed_quorum(tmp_path) as quorum:
        declare_set(quorum)
        written = quorum.ask(partial(raise_all, steps=STEPS))
        assert {name: record.step for name, record in written.items()} == STEPS
        first, *replaced = quorum.nodes

        for node in quorum.nodes:
            restart_as(quorum, node, earlier)
        assert versions(quorum) == [LATEST.reported_version] * 3
        spares = [quorum.add(), quorum.add()]
        for spare in spares:
            spare.code = earlier
            quorum.join(spare)
        with blocking.connect(first.endpoint, wait=PATIENCE_S) as client:
            for name in STEPS:
                client.acquire(name, "alice", timeout=PATIENCE_S).release()
            assert client.quorum.compact(timeout=PATIENCE_S).floor > 0
            added, removed = ([node.name for node in nodes] for nodes in (spares, replaced))
            client.quorum.change(add=added, remove=removed, timeout=PATIENCE_S)
        for node in replaced:
            node.kill()
        quorum.wait_ready()

        # Only the members that have never run this version are left, so they must have copied the records.
        stop_cleanly(first)
        for spare in spares:
            stop_cleanly(spare)
            assert {key for key in spare.terms() if key.startswith(PERIOD)} == {PERIOD + name for name in STEPS}
            spare.code = CURRENT
            quorum.launch(spare)
        quorum.wait_ready()
        assert quorum.ask(read_all, 3, 4) == written
        assert quorum.ask(partial(raise_all, steps=dict.fromkeys(STEPS, 1)), 4, 3) == written


def test_commands_of_both_versions_list_jobs_at_nodes_of_both_versions(tmp_path: Path) -> None:
    earlier = unpack(LATEST)
    with mixed_quorum(tmp_path, (CURRENT, earlier, earlier)) as quorum:
        declare_set(quorum)
        add_jobs(quorum, "report", "added")
        quorum.ask(partial(raise_all, steps=STEPS), 1, 2)
        expected = {f"{SET}/import": "Unfinished", f"{SET}/report": "Succeeded"}
        for code, node in ((earlier, quorum.nodes[0]), (CURRENT, quorum.nodes[1])):
            ran = Shell(tmp_path, [node.endpoint]).run("get", SET, "-o", "json", code=code)
            assert ran.code == 0, ran.err
            assert {name: job["result"] for name, job in json.loads(ran.out)["jobs"].items()} == expected


def add_jobs(quorum: Quorum, *keys: str) -> None:
    """Let the first node store a first read of each job, from a caller whose clock is far ahead."""
    ahead_s = int(time.time()) + AHEAD_MAX_S - 10

    async def add(client: Client) -> set[int]:
        for key in keys:
            await raise_record(client, f"{SET}/{key}", start_s=ahead_s, step=NO_STEP, timeout_s=PATIENCE_S)
        return {(await read_record(client, f"{SET}/{key}")).added_s for key in keys}

    assert quorum.ask(add, 0) == {ahead_s}


def check_runs_once(shell: Shell, key: str, code: Code) -> None:
    words = (
        "run",
        "-q",
        "--lease",
        f"{SET}/{key}",
        "--once-per",
        "0 0 1 1 *",
        "--timezone",
        "UTC",
        "--",
        "echo",
        "ran",
    )
    runs = [shell.run(*words, code=code) for _ in range(2)]
    assert [(ran.code, ran.out) for ran in runs] == [(0, "ran\n"), (0, "")], runs[0].err


@pytest.mark.slow
def test_j1_first_read_blocks_no_start_for_callers_and_nodes_of_either_version(tmp_path: Path) -> None:
    earlier = unpack(LATEST)
    with mixed_quorum(tmp_path, (CURRENT, earlier, earlier)) as quorum:
        declare_set(quorum)
        add_jobs(quorum, "a", "b", "c")
        at_new, at_old = (Shell(tmp_path, [node.endpoint]) for node in quorum.nodes[:2])
        assert at_old.json("why", f"{SET}/a", exit_code=77)["reason"] == "JobAdded"
        check_runs_once(at_new, "a", earlier)
        check_runs_once(at_old, "b", earlier)
        check_runs_once(at_old, "c", CURRENT)


@pytest.mark.slow
def test_j1_first_read_on_disk_blocks_no_start_after_a_rollback_and_survives_it(tmp_path: Path) -> None:
    earlier = unpack(LATEST)
    with mixed_quorum(tmp_path) as quorum:
        declare_set(quorum)
        add_jobs(quorum, "a", "b", "c", "d")
        shell = Shell(tmp_path, quorum.endpoints)
        check_runs_once(shell, "a", earlier)
        kept = quorum.ask(partial(read_record, name=f"{SET}/d"))
        for node in quorum.nodes:
            restart_as(quorum, node, earlier)
        assert versions(quorum) == [LATEST.reported_version] * 3
        check_runs_once(shell, "b", earlier)
        check_runs_once(shell, "c", CURRENT)
        check_runs_once(shell, "new", CURRENT)
        for node in quorum.nodes:
            restart_as(quorum, node)
        assert quorum.ask(partial(read_record, name=f"{SET}/d")) == kept


@pytest.mark.slow
def test_jobs_makes_up_for_a_missed_tick_at_nodes_of_the_latest_release(tmp_path: Path) -> None:
    with mixed_quorum(tmp_path, [unpack(LATEST)] * 3) as quorum:
        declare_set(quorum)
        jobs, periods = Jobs(endpoints=quorum.endpoints), queue.Queue()
        jobs.add("10s", f"{SET}/report", lambda run: periods.put(run.period))
        with jobs:
            first = periods.get(timeout=PATIENCE_S)
        until("a tick has passed", lambda: time.time() > first + 10)
        with jobs:
            assert periods.get(timeout=PATIENCE_S) == first + 10
        assert quorum.ask(partial(read_record, name=f"{SET}/report")).rank == (first + 10, SUCCEEDED)
