"""``leaderlease why`` about a scheduled job, at real nodes."""

import asyncio
import contextlib
import json
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from integration.cli.test_why import until_reason, why
from integration.node.test_auth import Secured
from leaderlease import Jobs, blocking
from leaderlease.cli import lease_facts
from leaderlease.cli.connection import Connection
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.cli.plugin.why import explain_in_cluster
from leaderlease.client.queries import raise_record
from leaderlease.client.sdk import Client
from support.commands import Cli
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import names
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until
from unit.node.engine.requests.test_accounts import ACCOUNTS, token_of
from unit.node.engine.requests.test_auth import ISSUER, KEY, jwks


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease_facts, "RECORD_TIMEOUT_S", PATIENCE_S)


async def _start(client: Client, name: str) -> None:
    await raise_record(client, name, start_s=60, step=1, timeout_s=PATIENCE_S)


@pytest.mark.parametrize(
    ("name", "command", "code", "result"),
    first_in_ci([("jobs/set/good", "true", 0, "Succeeded"), ("jobs/single", "false", 77, "Failed")]),
)
def test_job_between_two_runs_shows_its_result(
    cli: Cli, endpoints: str, name: str, command: str, code: int, result: str
) -> None:
    assert cli("declare", "jobs/set", "--keys", "--endpoints", endpoints).code == 0
    job = ("run", "--endpoints", endpoints, "--lease", name, "--once-per", "24h", "--", command)
    subprocess.run([sys.executable, "-m", "leaderlease", *job], check=False, timeout=PATIENCE_S)
    answer = until_reason(cli, name, endpoints, f"Job{result}")
    assert (answer["code"], answer["job"]["result"], answer["job"]["starts"]) == (code, result, None)
    assert answer["job"]["period_start_ms"] % 86_400_000 == 0
    assert (answer["job"]["succeeded_at_ms"] is None) == (result == "Failed")
    assert cli("why", name, "--endpoints", endpoints).out.startswith(f"{name}: Job{result}\n")


def test_job_that_starts_while_it_is_read_is_running_and_then_unfinished(
    cli: Cli, quorum: Quorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, endpoint = "jobs/late", quorum.endpoints[0]
    read_record = lease_facts.read_record
    monkeypatch.setattr(lease_facts.KnownEndpoints, "complete", lambda *_: asyncio.sleep(0, {}))
    leases = []
    with blocking.connect(endpoint) as caller:

        async def start_first(client: Client, name: str) -> Any:
            if not leases:
                leases.append(await asyncio.to_thread(caller.acquire, name, "alice", duration=LONG_LEASE))
                await _start(client, name)
            return await read_record(client, name)

        monkeypatch.setattr(lease_facts, "read_record", start_first)
        answer = why(cli, name, endpoint)
        assert (answer["code"], answer["reason"], answer["job"]["result"]) == (0, "Held", "Running")
        leases[0].release()
    answer = until_reason(cli, name, endpoint, "JobUnfinished")
    assert (answer["code"], answer["job"]["starts"]) == (77, 1)


def test_record_that_is_not_reported_in_time_leaves_the_answer_about_the_lease(
    cli: Cli, endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease_facts, "RECORD_TIMEOUT_S", 0)
    monkeypatch.setattr(lease_facts, "read_record", lambda *_: asyncio.Event().wait())
    answer = until_reason(cli, "jobs/silent", endpoints, "NoCandidate")
    assert (answer["job"], any("job" in note for note in answer["notes"])) == (None, True)


def test_jobs_are_explained_from_the_missing_set_to_a_run_that_hangs(cli: Cli, endpoints: str) -> None:
    jobs, has_started, may_end = Jobs(endpoints=endpoints), threading.Event(), threading.Event()
    jobs.add("0 0 29 2 *", "own/jobs/rare", lambda run: None, timezone="UTC")
    with jobs:
        undeclared = until_reason(cli, "own/jobs", endpoints, "NotDeclared")
        (caller,) = (one["name"] for one in undeclared["candidates"])
        names(undeclared["message"], caller)
        assert why(cli, "own/jobs/rare", endpoints)["command"] == undeclared["command"]
        assert cli(*undeclared["command"].split()[1:]).code == 0

        added = until_reason(cli, "own/jobs/rare", endpoints, "JobAdded")
        assert (added["code"], added["job"], added["added_jobs"]["own/jobs/rare"]["added_by"]) == (77, None, caller)
        of_set = why(cli, "own/jobs", endpoints)
        assert (of_set["code"], of_set["jobs"], of_set["added_jobs"]) == (0, {}, added["added_jobs"])
        assert json.loads(cli("get", "own/jobs", "--endpoints", endpoints, "-o", "json").out)["jobs"] == {}
        misspelt = why(cli, "own/jobs/rares", endpoints)
        assert (misspelt["reason"], misspelt["command"]) == ("JobNotStarted", of_set["command"])

        jobs.add("1s", "own/jobs/stuck", lambda run: (has_started.set(), may_end.wait()))
        try:
            until("the job starts", has_started.is_set)
            hung = why(cli, "own/jobs/stuck", endpoints)
            names(why(cli, "own/jobs", endpoints)["command"], "own/jobs/stuck")
        finally:
            may_end.set()
    assert (hung["reason"], hung["job"]["result"]) == ("Held", "Running")
    names(hung["message"], f"{caller} acquired the lease")
    names(hung["advice"], "kill", caller)


@pytest.mark.slow
async def test_plugin_shows_the_job_to_a_viewer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes are real. In place of an API server, every list is empty."""
    monkeypatch.setattr(Kubectl, "json", lambda *_: asyncio.sleep(0, {"items": []}))
    secured = Secured(tmp_path, "--viewer-account", ACCOUNTS.viewer)
    token = token_of(ACCOUNTS.viewer, now_s=time.time())

    @contextlib.asynccontextmanager
    async def connect(_: str) -> AsyncIterator[Connection]:
        yield Connection(tuple(secured.quorum.endpoints), (None, None, secured.ca), PATIENCE_S, token=token)

    with secured.quorum:
        async with secured.admin() as admin:
            await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
            await admin.declare("shop/jobs", keys=True)
            await _start(admin, "shop/jobs/report")
        answer = await explain_in_cluster(Kubectl(), "shop/jobs/report", connect)
        of_set = await explain_in_cluster(Kubectl(), "shop/jobs", connect)
    assert (answer.reason, answer.job and answer.job.starts) == ("JobUnfinished", 1)
    assert of_set.jobs == {"shop/jobs/report": answer.job}
