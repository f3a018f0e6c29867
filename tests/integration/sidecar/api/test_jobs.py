"""Scheduled jobs through real sidecars and nodes. Each answer is also compared with the OpenAPI document."""

import json
import resource
import shutil
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import jsonschema
import pytest

import leaderlease
from integration.docs.test_openapi import API, check, responses, strict
from integration.sidecar.api.test_locks import (
    REFRESH,
    RELEASE,
    declare,
    is_held,
    jobs,
    lock,
    metric,
    post,
    start,
    terminate,
)
from leaderlease import blocking
from leaderlease.base.open_files import raise_limit
from leaderlease.conventions.sidecar import FILE_TERMINATING, VARIABLE_POD_LABEL
from leaderlease.sidecar.api.jobs import ASKING_MAX, RUNS_MAX
from leaderlease.sidecar.api.locks import FILES_MAX
from support.keys import BAD_KEYS, refusal_of
from support.manual import block
from support.prerequisites import require
from support.processes import Quorum
from support.program import free_ports
from support.refusals import refused
from support.relay import Relay
from support.sidecars import Reply, Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

__all__ = ["jobs"]

NEXT = "/v1/jobs/next"
FINISH = "/v1/jobs/finish"
DUE = {"schedule": "28d", "age_ms": 28 * 86_400_000}
"""A caller that had the job at its latest tick. No further tick comes during a test."""


def send(sidecar: Sidecar, path: str, fields: dict[str, object]) -> Reply:
    """Send a request. The document must allow every body that the sidecar accepts."""
    reply = post(sidecar.port, path, body=json.dumps(fields))
    if reply.status < 400:
        body = API["paths"][path]["post"]["requestBody"]["content"]["application/json"]
        jsonschema.validate(fields, strict(body["schema"]))
    return reply


def turn(sidecar: Sidecar, name: str, **fields: object) -> Reply:
    return send(sidecar, NEXT, {"name": name, **DUE, **fields})


def finish(sidecar: Sidecar, name: str, run: dict[str, Any], result: object = "succeeded", **fields: object) -> Reply:
    return send(sidecar, FINISH, {"name": name, "tick": run["tick"], "id": run["id"], "result": result, **fields})


def until_run(sidecar: Sidecar, name: str, **fields: object) -> dict[str, Any]:
    return until("the job starts", lambda: (reply := turn(sidecar, name, **fields)).status == 200 and reply.json)


def begin(sidecar: Sidecar, path: str, **fields: object) -> HTTPConnection:
    connection = HTTPConnection("127.0.0.1", sidecar.port, timeout=PATIENCE_S)
    connection.request("POST", path, json.dumps(fields))
    return connection


@contextmanager
def looping(sidecar: Sidecar, name: str, work: Callable[[int], None]) -> Iterator[None]:
    """Follow the loop of the manual in a thread, for a job with a tick in each second."""
    stop = threading.Event()

    def loop() -> None:
        added_s = time.monotonic()
        while not stop.is_set():
            reply = turn(sidecar, name, schedule="1s", age_ms=(time.monotonic() - added_s) * 1_000)
            if reply.status == 202:
                stop.wait(reply.json["sleep_ms"] / 1_000)
                continue
            assert post(sidecar.port, REFRESH, reply.json["id"]).status == 200
            work(reply.json["tick"])
            assert finish(sidecar, name, reply.json).status == 200
            assert post(sidecar.port, RELEASE, reply.json["id"]).status == 200

    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(loop)
        try:
            yield
        finally:
            stop.set()
        ended.result()


def test_two_sidecars_run_each_tick_once(sidecars: Sidecars, jobs: str) -> None:
    one, two = (start(sidecars, jobs, identity=identity) for identity in ("one", "two"))
    ticks: list[int] = []
    began_s = time.time()
    with looping(one, f"{jobs}/report", ticks.append), looping(two, f"test/{jobs}/report", ticks.append):
        until("three ticks have run", lambda: len(ticks) >= 3)
    assert ticks == sorted(set(ticks))
    assert began_s < ticks[0] < ticks[-1] <= time.time()


@pytest.mark.slow
def test_python_and_a_sidecar_share_the_ticks_of_one_job(nodes: Quorum, sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs)
    runs: list[tuple[int, str]] = []
    python = leaderlease.Jobs(endpoints=nodes.endpoints)
    python.add("1s", f"test/{jobs}/report", lambda run: runs.append((run.period, "python")))
    with python:
        until("Python has run a tick", lambda: runs)
        with looping(sidecar, f"{jobs}/report", lambda tick_s: runs.append((tick_s, "sidecar"))):
            until("they have competed for five ticks", lambda: len(runs) >= 6)
            python.remove(f"test/{jobs}/report")
            until("the sidecar has run the latest tick", lambda: runs[-1][1] == "sidecar")
    ticks = [tick_s for tick_s, _ in runs]
    assert ticks == sorted(set(ticks))


@pytest.mark.slow
def test_python_takes_over_the_tick_of_a_sidecar_which_then_sees_its_result(
    nodes: Quorum, sidecars: Sidecars, jobs: str
) -> None:
    sidecar, name = start(sidecars, jobs), f"{jobs}/report"
    first = until_run(sidecar, name)
    post(sidecar.port, RELEASE, first["id"])
    ticks: list[int] = []
    with leaderlease.Jobs(endpoints=nodes.endpoints) as python:
        python.add(DUE["schedule"], f"test/{name}", lambda run: ticks.append(run.period))
        assert until("Python takes over", lambda: ticks) == [first["tick"]]
    assert finish(sidecar, name, first, "failed").status == 200
    assert turn(sidecar, name, age_ms=0).status == 202


def test_run_of_a_caller_that_dies_is_taken_over(sidecars: Sidecars, jobs: str) -> None:
    one = start(sidecars, jobs, "--max-remaining", "0.5", identity="one")
    two = start(sidecars, jobs, identity="two")
    name = f"{jobs}/report"
    first = until_run(one, name)
    second = until_run(two, name, age_ms=0)
    assert (first["attempt"], second["attempt"], second["tick"]) == (1, 2, first["tick"])
    assert second["term"] > first["term"]
    refused(finish(one, name, first, "failed"), 410)
    refused(finish(two, name, second, tick=second["tick"] - 1), 409, str(second["tick"] - 1))
    assert finish(two, name, second, "failed").status == 200
    assert second["id"] not in two.output


def test_success_survives_a_restart_of_the_sidecar(sidecars: Sidecars, jobs: str) -> None:
    sidecar, name = start(sidecars, jobs), f"{jobs}/report"
    run = until_run(sidecar, name)
    sidecar.kill()
    sidecar.start()
    assert post(sidecar.port, REFRESH, run["id"]).status == 410
    statuses = [finish(sidecar, name, run, result).status for result in ("failed", "succeeded", "failed")]
    assert statuses == [410, 200, 200]


def test_job_starts_only_while_the_health_check_passes(sidecars: Sidecars, jobs: str) -> None:
    (port,) = free_ports(1)
    check = ("--health", f"tcp://127.0.0.1:{port}", "--health-period", "0.1")
    sidecar = start(sidecars, jobs, *check)
    refused(turn(sidecar, f"{jobs}/a"), 503, "health")
    with socket.create_server(("127.0.0.1", port)):
        run = until_run(sidecar, f"{jobs}/a", at_most_once=True)
        seen = len(sidecar.output)
    until("the check fails", lambda: "unhealthy" in sidecar.output[seen:])
    refused(turn(sidecar, f"{jobs}/b"), 503, "health")
    assert post(sidecar.port, REFRESH, run["id"]).status == finish(sidecar, f"{jobs}/a", run, "failed").status == 200


def test_no_job_starts_before_the_first_result_of_the_health_check(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs, "--health", "exec:false", "--health-failures", "100")
    refused(turn(sidecar, f"{jobs}/a"), 503, "health")


def test_pod_that_is_ending_starts_no_job_but_finishes_its_run(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs)
    run = until_run(sidecar, f"{jobs}/a")
    (sidecar.state / FILE_TERMINATING).touch()
    refused(turn(sidecar, f"{jobs}/b"), 503, "preStop")
    (sidecar.state / FILE_TERMINATING).unlink()
    terminate(sidecar)
    for _ in range(2):
        refused(turn(sidecar, f"{jobs}/b"), 503, "shutting down")
    assert post(sidecar.port, REFRESH, run["id"]).status == finish(sidecar, f"{jobs}/a", run, "failed").status == 200
    assert post(sidecar.port, RELEASE, run["id"]).status == 200
    assert sidecar.exit_code() == 0
    assert sidecar.output.count("starts no job") == 2, "each reason is logged once"
    assert until_run(sidecar.start(), f"{jobs}/b", at_most_once=True)["attempt"] == 1


@contextmanager
def slow_start(nodes: Quorum, folder: Path, jobs: str) -> Iterator[tuple[Sidecar, HTTPConnection, Relay]]:
    """Yield while a sidecar with a slow network has the lease of ``report``, and has not answered its caller."""
    with Relay(nodes.endpoints[:1]) as relay, closing(Sidecars(folder, relay.endpoints)) as sidecars:
        sidecar = start(sidecars, jobs)
        assert turn(sidecar, f"{jobs}/other", age_ms=0).status == 202
        relay.delay_s = 0.3
        with closing(begin(sidecar, NEXT, name=f"{jobs}/report", **DUE)) as caller:
            until("the sidecar has the lease", lambda: is_held(nodes, f"{jobs}/report"))
            yield sidecar, caller, relay


@pytest.mark.slow
def test_caller_that_disconnects_during_its_start_leaves_no_lock(nodes: Quorum, jobs: str, tmp_path: Path) -> None:
    with slow_start(nodes, tmp_path, jobs) as (sidecar, caller, relay):
        caller.close()
        until("the key is free", lambda: not is_held(nodes, f"{jobs}/report"), timeout_s=PATIENCE_S / 4)
        relay.delay_s = 0
        assert metric(sidecar, "locks_held") == 0
        until_run(sidecar, f"{jobs}/report")


def test_sidecar_that_is_stopped_during_a_start_stays_for_the_run(nodes: Quorum, jobs: str, tmp_path: Path) -> None:
    with slow_start(nodes, tmp_path, jobs) as (sidecar, caller, relay):
        terminate(sidecar)
        run = json.load(caller.getresponse())
        relay.delay_s = 0
        assert finish(sidecar, f"{jobs}/report", run).status == post(sidecar.port, RELEASE, run["id"]).status == 200
        assert sidecar.exit_code() == 0


@pytest.mark.parametrize("count", [3 * ASKING_MAX, pytest.param(RUNS_MAX, marks=pytest.mark.slow)])
def test_all_jobs_of_one_tick_run_beside_a_lock(nodes: Quorum, sidecars: Sidecars, jobs: str, count: int) -> None:
    raise_limit(FILES_MAX)
    declare(nodes, f"{jobs}-more")
    sidecar = start(sidecars, jobs, "--locks", f"{jobs}-more")

    def flood(path: str, bodies: list[dict[str, object]]) -> list[dict[str, Any]]:
        with ExitStack() as stack:
            callers = [stack.enter_context(closing(begin(sidecar, path, **body))) for body in bodies]
            held = lock(sidecar, f"{jobs}/lock").json["id"]
            assert post(sidecar.port, REFRESH, held).status == post(sidecar.port, RELEASE, held).status == 200
            return [json.load(caller.getresponse()) for caller in callers]

    names = [f"{jobs}/{key}" for key in range(count)]
    runs = flood(NEXT, [{"name": name, **DUE} for name in names])
    assert Counter(run.get("attempt", run.get("error")) for run in runs) == {1: count}
    assert turn(sidecar, f"{jobs}-more/a").status == (429 if count == RUNS_MAX else 200)
    results = [
        {"name": name, "tick": run["tick"], "id": run["id"], "result": "failed"}
        for name, run in zip(names, runs, strict=True)
    ]
    assert flood(FINISH, results) == [{"recorded": True}] * count


@pytest.mark.slow
def test_jobs_leave_a_low_limit_of_open_files_to_locks(tmp_path: Path) -> None:
    with Quorum(tmp_path / "quorum", 1) as nodes, closing(Sidecars(tmp_path, nodes.endpoints)) as sidecars:
        declare(nodes, "jobs")
        sidecar = start(sidecars, "jobs")
        held = lock(sidecar, "jobs/lock").json["id"]
        resource.prlimit(sidecar.process.pid, resource.RLIMIT_NOFILE, (256, 256))
        nodes.nodes[0].kill()
        with ExitStack() as stack:
            callers = [stack.enter_context(closing(begin(sidecar, NEXT, name="jobs/a", **DUE))) for _ in range(300)]
            assert post(sidecar.port, REFRESH, held).status == 200
            refused(finish(sidecar, "jobs/a", {"tick": 1, "id": "x"}), 503)
            statuses = Counter(caller.getresponse().status for caller in callers)
        assert statuses == {503: ASKING_MAX, 429: 300 - ASKING_MAX}


def test_bad_requests_about_jobs_are_refused_with_their_field(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs, "--locks", "undeclared", "--listen-pod", f"127.0.0.1:{free_ports(1)[0]}")
    name = f"{jobs}/report"
    bodies: dict[str, dict[str, object]] = {
        NEXT: {"name": name, "schedule": "30 2 * * *", "timezone": "UTC", "age_ms": 0},
        FINISH: {"name": name, "tick": 1, "id": "x", "result": "failed"},
    }
    bad = {
        NEXT: {
            "schedule": ("", "often", "61 * * * *", "* * * *", "5 30 2 * * *", "0 0 30 2 *", "29d", 0, "\udcff", None),
            "timezone": ("", "Mars/Base", "Europe", "../UTC", "a\0", "\udcff", "x" * 1_000, 1, None),
            "age_ms": (-1, time.time() * 1_000, 10**400, float("nan"), "0", True, None),
            "max_delay": ("", "soon", "500ms", 0, -1, float("nan"), True),
            "at_most_once": ("false", 1, None),
        },
        FINISH: {
            "tick": (0, -1, 1.5, 2**64, 10**400, float("nan"), "1", True, None),
            "id": (1, None),
            "result": ("", "interrupted", 101, None),
        },
    }

    def refused_for(path: str, fields: dict[str, object], field: str) -> None:
        reply = send(sidecar, path, fields)
        problem = reply.json["error"].partition("expected JSON")[0]  # The example names most fields.
        assert (reply.status, field in problem) == (400, True), (fields, reply)

    for path, good in bodies.items():
        for field, values in (bad[path] | {"name": ("", jobs, 1, None), "colour": ("red",)}).items():
            for value in values:
                refused_for(path, good | {field: value}, field)
        for field in good:
            refused_for(path, {key: value for key, value in good.items() if key != field}, field)
        for key in BAD_KEYS:
            refused(send(sidecar, path, good | {"name": f"{jobs}/{key}"}), 400, refusal_of(f"test/{jobs}/{key}"))
        for body in (b"", b"[]", b"name=a", b'{"\xff": 1}', b"[" * 4000):
            refused(post(sidecar.port, path, body=body), 400, "body")
        refused(send(sidecar, path, good | {"name": "unknown/a"}), 404, ("'unknown'", "--locks"))
        refused(post(sidecar.pod_port, path, body=json.dumps(good)), 403, "--listen")
        refused(post(sidecar.port, path, body=json.dumps(good), Origin="https://example.com"), 403)
    refused(turn(sidecar, "undeclared/a"), 403, "test/undeclared")
    assert send(sidecar, NEXT, bodies[NEXT] | {"max_delay": 60, "at_most_once": True}).status == 202
    assert send(sidecar, FINISH, bodies[FINISH]).status == 409


@pytest.mark.slow
def test_sidecar_that_cannot_run_jobs_says_why(nodes: Quorum, sidecars: Sidecars, jobs: str) -> None:
    idle = sidecars.make("idle", jobs, "--locks", jobs)
    idle.variables[VARIABLE_POD_LABEL] = ""
    plain = sidecars.start("plain", "no-jobs")
    for sidecar, status, advice in ((idle.start(), 403, "leaderlease.dev/inject"), (plain, 404, "--locks")):
        refused(turn(sidecar, f"{jobs}/a"), status, advice)
        refused(finish(sidecar, f"{jobs}/a", {"tick": 1, "id": "x"}), status, advice)
    with blocking.connect(nodes.endpoints) as client:
        client.declare("test/shards-for-jobs", shards=4)
    refused(turn(start(sidecars, "shards-for-jobs"), "shards-for-jobs/1"), 403, "--shards")


def test_first_request_of_the_manual_loads_the_code_for_jobs_and_gets_its_answer(
    nodes: Quorum, sidecars: Sidecars
) -> None:
    require(shutil.which("curl"), "no curl")
    declare(nodes, "jobs")
    sidecar = sidecars.make("pod", "jobs", "--locks", "jobs")
    sidecar.variables["PYTHONPROFILEIMPORTTIME"] = "1"
    assert lock(sidecar.start(), "jobs/a", wait="30s").status == 200
    late = ("leaderlease.sidecar.api.jobs", "leaderlease.client.jobs", "cronsim")
    assert [module for module in late if module in sidecar.output] == []

    command = block("sidecar-reference.md", "sh", NEXT).replace("4040", str(sidecar.port))
    answer = subprocess.run(["sh", "-c", command], capture_output=True, check=True, timeout=PATIENCE_S).stdout
    for body in (answer, block("sidecar-reference.md", "json", "sleep_ms").encode()):
        check(Reply(202, {"content-type": "application/json"}, body), responses(NEXT)["202"])
    assert round((time.time() + json.loads(answer)["sleep_ms"] / 1_000) % 86_400 / 60) == 150, "02:30 UTC"
    until("the modules are loaded", lambda: all(module in sidecar.output for module in late))
