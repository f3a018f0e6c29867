"""``once_per`` and ``run --once-per`` keep their results, and ``why`` and the metrics keep showing a job."""

import asyncio
from collections.abc import Iterator

import pytest
import time_machine

import leaderlease
from compat import metrics
from compat.jobs import DAY_S, PERIOD_S, call_jobs
from compat.promises import PROMISES
from compat.sdk import fields
from compat.shell import Shell
from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
from support.durations import LONG_LEASE
from support.sidecars import ask


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalQuorum]:
    """A separate quorum, because a node with jobs has more metrics than ``test_http_node.py`` records."""
    with LocalQuorum(tmp_path_factory.mktemp("quorum"), 1) as started:
        with blocking.connect(started.endpoints) as client:
            client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        yield started


@pytest.fixture
def noon() -> Iterator[None]:
    """Keep the calls of a test in one daily period."""
    with time_machine.travel(PERIOD_S + DAY_S // 2):
        yield


@pytest.mark.usefixtures("noon")
def test_first_call_returns_the_result_of_the_job_and_the_next_returns_none(quorum: LocalQuorum) -> None:
    @leaderlease.once_per("24h", "shop/jobs/plain", endpoints=quorum.endpoints)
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


def test_metrics_of_a_job_are_backward_compatible(shell: Shell, quorum: LocalQuorum) -> None:
    call_jobs(shell, "shop/jobs/measured=return")
    scrape = ask(quorum.nodes[0].http_port, "GET", "/metrics").body.decode()
    of_jobs = {name: one for name, one in metrics.describe(scrape).items() if name.startswith("leaderlease_job_")}
    PROMISES.check("metrics", "node with jobs", of_jobs, metrics.lost)
    assert 'leaderlease_job_result{lease="jobs/measured",namespace="shop"} 2.0' in scrape
