"""``get`` and ``why`` list scheduled jobs, at real nodes."""

import asyncio
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from integration.cli.test_why import why
from leaderlease import Client, blocking, connect
from leaderlease.cli import lease_facts
from leaderlease.cli.jobs import JOBS_SHOWN
from leaderlease.client import queries
from leaderlease.client.queries import list_jobs, raise_record
from leaderlease.client.requester import Requester
from leaderlease.diagnosis import jobs
from leaderlease.node.engine.requests.job_records import AHEAD_MAX_S
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED
from support.commands import Cli
from support.durations import LONG_LEASE, SHORT_LEASE
from support.processes import Quorum
from support.refusals import names
from support.waiting import PATIENCE_S, until

SET = "shop/jobs"
RESULTS = {f"{SET}/a": "Succeeded", f"{SET}/b": "Failed", f"{SET}/c": "Unfinished", f"{SET}/d": "Running"}


def record(endpoints: str, steps: dict[str, int], *, start_s: int = 60) -> None:
    """Record a step of each job, by default in the period that begins a minute after 1970."""

    async def write() -> None:
        async with connect(endpoints) as client:
            for name, step in steps.items():
                await raise_record(client, name, start_s=start_s, step=step, timeout_s=PATIENCE_S)

    asyncio.run(write())


def results(text: str) -> dict[str, str]:
    """Return the first two columns of the table of jobs."""
    return dict(re.findall(r"^(\S+) +(\w+)(?: \w+ ago)? +1970-01-01 00:01:00 UTC", text, re.MULTILINE))


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "LIST_TIMEOUT_S", PATIENCE_S)
    monkeypatch.setattr(lease_facts, "STRAGGLERS_S", PATIENCE_S)
    monkeypatch.setattr(lease_facts, "RECORD_TIMEOUT_S", PATIENCE_S)


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Nodes with a job for each result. They are for this file only, because nothing removes a record."""
    with Quorum(tmp_path_factory.mktemp("jobs"), 3) as made, blocking.connect(made.endpoints) as client:
        endpoints = ",".join(made.endpoints)
        client.declare(SET, keys=True, duration=LONG_LEASE)
        with client.acquire(f"{SET}/d", "alice", timeout=PATIENCE_S):
            record(endpoints, dict(zip(RESULTS, (SUCCEEDED, FAILED, 1, 1), strict=True)))
            yield endpoints


@pytest.mark.parametrize("line", [f"get {SET}", f"get {SET}/", "get --prefix shop/", "get", f"why {SET}"])
def test_command_lists_each_job_in_text_and_json(ask: Cli, line: str) -> None:
    ran = ask(*line.split())
    assert (ran.code, results(ran.out).items() >= RESULTS.items()) == (77 if "why" in line else 0, True), ran.out
    assert re.search(rf"{SET}/a .* ago .*\n", ran.out)
    assert re.search(rf"{SET}/b .* never .*\n", ran.out)
    found = json.loads(ask(*line.split(), "-o", "json").out)["jobs"]
    assert {name: found[name]["result"] for name in RESULTS} == RESULTS
    assert found[f"{SET}/a"]["succeeded_at_ms"] > found[f"{SET}/a"]["period_start_ms"] == 60_000


def test_items_and_names_of_a_set_are_only_its_held_leases(ask: Cli) -> None:
    assert ask("get", SET, "-o", "name").out.split() == [f"{SET}/d"]
    assert [one["name"] for one in json.loads(ask("get", SET, "-o", "json").out)["items"]] == [f"{SET}/d"]


def test_why_names_the_troubled_jobs_of_a_set_and_leads_to_one(ask: Cli, endpoints: str) -> None:
    answer = why(ask, SET, endpoints)
    assert (answer["code"], answer["reason"], answer["notes"]) == (77, "JobsFailing", [])
    names(answer["message"], "4 jobs", "1 failed (b)", "1 unfinished (c)")
    assert ask(*answer["command"].split()[1:]).out.startswith(f"{SET}/b: JobFailed")


@pytest.mark.parametrize(("reader_s", "period_s"), [(-3_600, 0), (3_600, AHEAD_MAX_S)])
def test_period_is_in_the_future_by_the_clocks_of_the_nodes_whatever_the_reader_has(
    ask: Cli, endpoints: str, monkeypatch: pytest.MonkeyPatch, reader_s: int, period_s: int
) -> None:
    parent, now, is_ahead = f"clock/jobs-{period_s}", time.time, period_s > 0
    assert ask("declare", parent, "--keys").code == 0
    record(endpoints, {f"{parent}/a": SUCCEEDED}, start_s=int(now()) + period_s)
    monkeypatch.setattr(time, "time", lambda: now() + reader_s)
    answer = why(ask, f"{parent}/a", endpoints)
    assert (answer["code"], answer["reason"]) == ((77, "JobInFuture") if is_ahead else (0, "JobSucceeded"))
    texts = (answer["message"], why(ask, parent, endpoints)["message"], ask("get", parent).out)
    assert ["in the future" in text for text in texts] == [is_ahead] * 3


def test_get_of_one_job_shows_its_row_and_keeps_its_json(ask: Cli, endpoints: str) -> None:
    record(endpoints, {"one/job": FAILED, "one/job-2": SUCCEEDED})
    for name, result in {**RESULTS, "one/job": "Failed"}.items():
        ran = ask("get", name)
        assert (ran.code, results(ran.out), ran.err) == (0, {name: result}, "")
    assert json.loads(ask("get", f"{SET}/d", "-o", "json").out)["name"] == f"{SET}/d"


@pytest.mark.parametrize("target", [SET, f"{SET}/", "--prefix=shop/"])
def test_get_asks_for_jobs_beside_the_leases_and_not_at_all_for_names(
    ask: Cli, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    """While a majority is frozen, each list takes a second."""
    steps, list_leases = [], Client.list

    async def note_leases(*given: Any, **named: Any) -> Any:
        found = await list_leases(*given, **named)
        steps.append("leases are listed")
        return found

    async def note_jobs(client: Client, prefix: str, **named: Any) -> Any:
        steps.append("jobs are asked for")
        return await list_jobs(client, prefix, **named)

    monkeypatch.setattr(Client, "list", note_leases)
    monkeypatch.setattr(queries, "list_jobs", note_jobs)
    assert (ask("get", target, "-o", "name").code, set(steps)) == (0, {"leases are listed"})
    steps.clear()
    assert (ask("get", target).code, steps[0]) == (0, "jobs are asked for")


def test_summary_is_short_and_begins_with_the_failed_job(ask: Cli, endpoints: str) -> None:
    assert ask("declare", "many/jobs", "--keys").code == 0
    steps = {f"many/jobs/{number:02}": SUCCEEDED for number in range(JOBS_SHOWN + 2)} | {"many/jobs/z": FAILED}
    record(endpoints, steps)
    assert list(results(ask("get", "many/jobs").out)) == list(steps)
    for ran in (ask("get", "--prefix", "many/"), ask("why", "many/jobs")):
        assert list(results(ran.out)) == ["many/jobs/z", *list(steps)[: JOBS_SHOWN - 1]]
        names(ran.out, "and 3 more")


def test_advice_for_a_retired_job_makes_its_set_healthy(ask: Cli, endpoints: str) -> None:
    assert ask("declare", "retired/jobs", "--keys").code == 0
    record(endpoints, {"retired/jobs/report": FAILED})
    assert why(ask, "retired/jobs", endpoints)["reason"] == "JobsFailing"
    clear = ("run", "--endpoints", endpoints, "--lease", "retired/jobs/report", "--once-per", "1s", "--", "true")
    subprocess.run([sys.executable, "-m", "leaderlease", *clear], check=True, timeout=PATIENCE_S)
    assert why(ask, "retired/jobs", endpoints)["code"] == 0


def test_list_that_fails_leaves_the_leases_and_says_so(ask: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "LIST_TIMEOUT_S", 0)
    ran = ask("get", SET, "-o", "json")
    assert (ran.code, json.loads(ran.out)["jobs"], len(json.loads(ran.out)["items"])) == (0, None, 1)
    names(ran.err, "jobs are not listed")


async def test_job_whose_lease_was_read_too_early_is_not_unfinished(
    endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_pages = Requester.read_pages

    async def read_before_the_grant(*arguments: Any) -> Any:
        monkeypatch.setattr(Requester, "read_pages", read_pages)
        (page,) = await read_pages(*arguments)
        return [replace(page, items=tuple(replace(one, is_running=False) for one in page.items))]

    monkeypatch.setattr(Requester, "read_pages", read_before_the_grant)
    async with connect(endpoints, timeout=PATIENCE_S) as client:
        found = await list_jobs(client, f"{SET}/")
    assert [one.name for one in found.items if one.is_running] == [f"{SET}/d"]


@pytest.mark.parametrize("stale", [2, 3])
def test_why_prefers_a_current_list_and_says_if_no_node_has_one(
    ask: Cli, endpoints: str, monkeypatch: pytest.MonkeyPatch, stale: int
) -> None:
    async def list_while_catching_up(client: Client, prefix: str, **named: Any) -> Any:
        found = await list_jobs(client, prefix, **named)
        is_stale = client.endpoint in endpoints.split(",")[:stale]
        return replace(found, items=found.items[:1], is_stale=True) if is_stale else found

    monkeypatch.setattr(queries, "list_jobs", list_while_catching_up)
    answer = why(ask, SET, endpoints)
    is_warned = any("out of date" in note for note in answer["notes"])
    assert (len(answer["jobs"]), is_warned) == ((1, True) if stale == 3 else (len(RESULTS), False))


HANGING = """
import os, sys, threading, leaderlease

@leaderlease.once_per("28d", "hung/jobs/report", endpoints=sys.argv[1])
def report():
    print(os.getpid(), flush=True)
    if sys.argv[2] == "hang":
        threading.Event().wait()

report()
"""


@pytest.mark.slow
def test_advice_for_a_hung_job_lets_another_caller_finish_it(ask: Cli, endpoints: str) -> None:
    assert ask("declare", "hung/jobs", "--keys", "--duration", str(SHORT_LEASE)).code == 0
    command = [sys.executable, "-c", HANGING, endpoints]
    with subprocess.Popen([*command, "hang"], stdout=subprocess.PIPE) as hung:
        try:
            assert hung.stdout.readline()
            answer = why(ask, "hung/jobs/report", endpoints)
        finally:
            hung.kill()
    assert (answer["code"], answer["job"]["result"]) == (0, "Running")
    names(answer["advice"], "kill", answer["job"]["ran_at"])
    assert subprocess.run([*command, "end"], stdout=subprocess.PIPE, timeout=PATIENCE_S, check=True).stdout
    until("the job has succeeded", lambda: why(ask, "hung/jobs/report", endpoints)["reason"] == "JobSucceeded")
