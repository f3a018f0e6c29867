"""``get`` and ``why`` list scheduled jobs, at real nodes."""

import asyncio
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from integration.cli.test_why import why
from leaderlease import Client, blocking, connect
from leaderlease.cli import inquiry
from leaderlease.cli.jobs import JOBS_SHOWN
from leaderlease.client import queries
from leaderlease.client.queries import list_jobs, raise_record
from leaderlease.client.requester import Requester
from leaderlease.diagnosis import jobs
from leaderlease.local.quorum import LocalQuorum
from leaderlease.wire.session.periods import FAILED, SUCCEEDED
from support.commands import Cli
from support.durations import LONG_LEASE, SHORT_LEASE
from support.refusals import names
from support.waiting import PATIENCE_S, until

SET = "shop/jobs"
RESULTS = {f"{SET}/a": "Succeeded", f"{SET}/b": "Failed", f"{SET}/c": "Unfinished", f"{SET}/d": "Running"}


def record(endpoints: str, steps: dict[str, int]) -> None:
    """Record a step of each job in the period that begins a minute after 1970."""

    async def write() -> None:
        async with connect(endpoints) as client:
            for name, step in steps.items():
                await raise_record(client, name, start_s=60, step=step, timeout_s=PATIENCE_S)

    asyncio.run(write())


def results(text: str) -> dict[str, str]:
    """Return the first two columns of the table of jobs."""
    return dict(re.findall(r"^(\S+) +(\w+) +1970-01-01 00:01:00 UTC", text, re.MULTILINE))


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "LIST_TIMEOUT_S", PATIENCE_S)
    monkeypatch.setattr(inquiry, "STRAGGLERS_S", PATIENCE_S)
    monkeypatch.setattr(inquiry, "RECORD_TIMEOUT_S", PATIENCE_S)


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Nodes with a job for each result. They are for this file only, because nothing removes a record."""
    with LocalQuorum(tmp_path_factory.mktemp("jobs"), 3) as made, blocking.connect(made.endpoints) as client:
        endpoints = ",".join(made.endpoints)
        client.declare(SET, keys=True, duration=LONG_LEASE)
        with client.acquire(f"{SET}/d", "alice", timeout=PATIENCE_S):
            record(endpoints, dict(zip(RESULTS, (SUCCEEDED, FAILED, 1, 1), strict=True)))
            yield endpoints


@pytest.mark.parametrize("line", [f"get {SET}", f"get {SET}/", "get --prefix shop/", "get", f"why {SET}"])
def test_command_lists_each_job_in_text_and_json(ask: Cli, line: str) -> None:
    ran = ask(*line.split())
    assert (ran.code, results(ran.out).items() >= RESULTS.items()) == (0, True), ran.out
    assert re.search(rf"{SET}/a .* ago .*\n", ran.out)
    assert re.search(rf"{SET}/b .* never .*\n", ran.out)
    found = json.loads(ask(*line.split(), "-o", "json").out)["jobs"]
    assert {name: found[name]["result"] for name in RESULTS} == RESULTS
    assert found[f"{SET}/a"]["succeeded_at_ms"] > found[f"{SET}/a"]["period_start_ms"] == 60_000


def test_items_and_names_of_a_set_are_only_its_held_leases(ask: Cli) -> None:
    assert ask("get", SET, "-o", "name").out.split() == [f"{SET}/d"]
    assert [one["name"] for one in json.loads(ask("get", SET, "-o", "json").out)["items"]] == [f"{SET}/d"]


def test_why_names_the_troubled_jobs_of_a_healthy_set_and_leads_to_one(ask: Cli, endpoints: str) -> None:
    answer = why(ask, SET, endpoints)
    assert (answer["code"], answer["reason"], answer["notes"]) == (0, "Healthy", [])
    names(answer["message"], "4 jobs", "1 failed (b)", "1 unfinished (c)")
    assert ask(*answer["command"].split()[1:]).out.startswith(f"{SET}/b: JobFailed")


def test_summary_is_short_and_begins_with_the_failed_job(ask: Cli, endpoints: str) -> None:
    assert ask("declare", "many/jobs", "--keys").code == 0
    steps = {f"many/jobs/{number:02}": SUCCEEDED for number in range(JOBS_SHOWN + 2)} | {"many/jobs/z": FAILED}
    record(endpoints, steps)
    assert list(results(ask("get", "many/jobs").out)) == list(steps)
    for ran in (ask("get", "--prefix", "many/"), ask("why", "many/jobs")):
        assert list(results(ran.out)) == ["many/jobs/z", *list(steps)[: JOBS_SHOWN - 1]]
        names(ran.out, "and 3 more")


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
        found, _ = await list_jobs(client, f"{SET}/")
    assert [one.name for one in found if one.is_running] == [f"{SET}/d"]


@pytest.mark.parametrize("stale", [2, 3])
def test_why_prefers_a_current_list_and_says_if_no_node_has_one(
    ask: Cli, endpoints: str, monkeypatch: pytest.MonkeyPatch, stale: int
) -> None:
    async def list_while_catching_up(client: Client, prefix: str) -> Any:
        found, _ = await list_jobs(client, prefix)
        return (found[:1], True) if client.endpoint in endpoints.split(",")[:stale] else (found, False)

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
