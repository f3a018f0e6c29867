"""``once_per`` and ``run --once-per`` keep their results, and ``get``, ``why`` and the metrics keep showing jobs."""

import asyncio
import uuid
from collections.abc import Iterator
from types import SimpleNamespace

import pytest
import time_machine

import leaderlease
from compat import metrics
from compat.jobs import BERLIN_TICK_S, DAY_S, PERIOD_S, call_jobs
from compat.promises import PROMISES, changed
from compat.sdk import fields
from compat.shell import Shell
from leaderlease import blocking
from leaderlease.client.queries import list_jobs
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.sidecars import ask

TICKS = {
    ("30 2 * * *", "Europe/Berlin"): BERLIN_TICK_S,
    ("@daily", "UTC"): PERIOD_S,
    ("0 9 * * mon", "America/New_York"): PERIOD_S - DAY_S + 14 * 3_600,
    ("0 0 1 * *", "Asia/Tokyo"): PERIOD_S - 13 * DAY_S - 9 * 3_600,
    ("10-50/20 * * * *", None): PERIOD_S + DAY_S // 2 - 600,
}
"""The latest tick of each expression and zone at ``noon``. Records hold it, so another one repeats or skips a run."""
TENANTS = ("acme", 42, -1, uuid.UUID(int=1), "ann@example.org", "a/b", "東京", "{x}", "k" * 129)


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A separate quorum, because a node with jobs has more metrics than ``test_http_node.py`` records."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as started:
        with blocking.connect(started.endpoints) as client:
            client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        yield started


@pytest.fixture
def noon() -> Iterator[None]:
    """Keep the calls of a test in one daily period."""
    with time_machine.travel(PERIOD_S + DAY_S // 2):
        yield


async def names_of_jobs(quorum: Quorum, prefix: str) -> set[str]:
    async with leaderlease.connect(quorum.endpoints) as client:
        return {job.name for job in (await list_jobs(client, prefix)).items}


@pytest.mark.usefixtures("noon")
def test_first_call_returns_the_result_of_the_job_and_the_next_returns_none(quorum: Quorum) -> None:
    @leaderlease.once_per("24h", "shop/jobs/plain", ignore=["word"], endpoints=quorum.endpoints)
    def plain(word: str) -> tuple[str, leaderlease.Run]:
        leaderlease.current_run().check(need=0.5)
        return word, leaderlease.current_run()

    @leaderlease.once_per(DAY_S, "shop/jobs/async", at_most_once=True, endpoints=quorum.endpoints)
    async def awaited() -> int:
        return leaderlease.current_run().period

    word, run = plain("hello")
    assert (word, run.period, run.term) == ("hello", PERIOD_S, 1)
    PROMISES.check_shape("sdk.Run", fields(run))
    assert plain("hello") is None
    assert plain.__wrapped__("by hand")[0] == "by hand"
    assert [asyncio.run(awaited()), asyncio.run(awaited())] == [PERIOD_S, None]


@pytest.mark.usefixtures("noon")
def test_period_of_a_cron_expression_begins_at_its_latest_tick(quorum: Quorum) -> None:
    def period() -> int:
        return leaderlease.current_run().period

    for number, ((when, zone), tick_s) in enumerate(TICKS.items()):
        job = leaderlease.once_per(when, f"shop/jobs/cron-{number}", timezone=zone, endpoints=quorum.endpoints)(period)
        assert [job(), job()] == [tick_s, None], when


@pytest.mark.usefixtures("noon")
def test_fields_make_one_job_for_each_value_and_its_stored_name_never_changes(quorum: Quorum) -> None:
    @leaderlease.once_per("24h", "shop/tenants/sync-{tenant}", endpoints=quorum.endpoints)
    def sync(tenant: object) -> bool:
        return True

    @leaderlease.once_per("24h", "shop/tenants/{{of}}-{tenant.id}", endpoints=quorum.endpoints)
    def sync_object(tenant: SimpleNamespace) -> bool:
        return True

    with blocking.connect(quorum.endpoints) as client:
        client.declare("shop/tenants", keys=True, duration=LONG_LEASE)
    found: dict[str, str] = {}
    for job, tenant in (*((sync, one) for one in TENANTS), (sync_object, SimpleNamespace(id=7))):
        assert [job(tenant), job(tenant)] == [True, None]
        (found[repr(tenant)],) = asyncio.run(names_of_jobs(quorum, "shop/tenants/")) - {*found.values()}
    PROMISES.check("keys", "stored names of jobs with fields", found, changed("stored name of the job of "))


@pytest.mark.usefixtures("noon")
def test_call_after_a_failure_raises_job_failed(quorum: Quorum) -> None:
    @leaderlease.once_per("24h", "shop/jobs/failing", endpoints=quorum.endpoints)
    def failing() -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        failing()
    with pytest.raises(leaderlease.JobFailed) as raised:
        failing()
    found = {"code": raised.value.code, "exit_code": raised.value.exit_code}
    PROMISES.check("codes", "JobFailed", found, changed("JobFailed "))


def test_command_takes_a_cron_expression_and_a_zone(shell: Shell) -> None:
    flags = ("-q", "--lease", "shop/jobs/command-cron", "--once-per", "30 2 * * *", "--timezone", "Asia/Tokyo")
    ran = shell.run("run", *flags, "--", "printenv", "LEASE_PERIOD")
    assert (ran.code, int(ran.out) % DAY_S) == (0, 17 * 3_600 + 1_800), ran.err


@pytest.mark.parametrize(("code", "code_of_next"), [(0, 0), (7, 1)])
def test_command_receives_its_period_and_the_next_call_reports_its_result(
    shell: Shell, code: int, code_of_next: int
) -> None:
    flags = ("-q", "--lease", f"shop/jobs/command-{code}", "--once-per", "24h")
    first, second = (shell.run("run", *flags, "--", "sh", "-c", f"echo $LEASE_PERIOD; exit {code}") for _ in range(2))
    assert (first.code, int(first.out) % DAY_S) == (code, 0), first.err
    after_midnight = (code, f"{int(first.out) + DAY_S}\n")
    assert (second.code, second.out) in [(code_of_next, ""), after_midnight], second.err


@pytest.mark.parametrize(
    ("ending", "result", "starts", "exit_code"),
    [("return", "Succeeded", None, 0), ("raise", "Failed", None, 77), ("exit", "Unfinished", 1, 77)],
)
def test_json_output_of_why_for_a_job_is_backward_compatible(
    shell: Shell, ending: str, result: str, starts: int | None, exit_code: int
) -> None:
    name = f"shop/jobs/why-{ending}"
    assert call_jobs(shell, f"{name}={ending}") == [name]
    answer = shell.json("why", name, exit_code=exit_code)
    job = answer["job"]
    assert (answer["reason"], job["result"], job["starts"]) == (f"Job{result}", result, starts)
    assert job["period_start_ms"] == PERIOD_S * 1_000
    PROMISES.check_shape("cli.why of a job", answer)


def test_list_of_jobs_is_backward_compatible(shell: Shell) -> None:
    shell.json("declare", "listed/jobs", "--keys", "--duration", LONG_LEASE)
    call_jobs(shell, "listed/jobs/a=return", "listed/jobs/b=raise", "listed/jobs/c=exit")
    expected = {"listed/jobs/a": "Succeeded", "listed/jobs/b": "Failed", "listed/jobs/c": "Unfinished"}
    for words in (("get",), ("get", "listed/jobs"), ("why", "listed/jobs")):
        jobs = shell.json(*words, exit_code=77 if "why" in words else 0)["jobs"]
        assert {name: jobs[name]["result"] for name in expected} == expected
        PROMISES.check_shape(f"cli.{' '.join(words)} jobs", [jobs[name] for name in expected])
    table = shell.run("get", "listed/jobs").out.splitlines()
    assert [line.split()[:2] for line in table[-4:]] == [["JOB", "RESULT"], *map(list, expected.items())]
    assert shell.json("why", "listed/jobs/d", exit_code=77)["reason"] == "JobNotStarted"


def test_metrics_of_a_job_are_backward_compatible(shell: Shell, quorum: Quorum) -> None:
    call_jobs(shell, "shop/jobs/measured=return")
    scrape = ask(quorum.nodes[0].http_port, "GET", "/metrics").body.decode()
    of_jobs = {name: one for name, one in metrics.describe(scrape).items() if name.startswith("leaderlease_job_")}
    PROMISES.check("metrics", "node with jobs", of_jobs, metrics.lost)
    assert 'leaderlease_job_result{lease="jobs/measured",namespace="shop"} 2.0' in scrape
