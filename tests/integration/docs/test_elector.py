"""The ``Elector`` under real servers, used as docs/sdk-details.md says, and judged by the logs of its jobs."""

import signal

import pytest
import trustme

from support import scheduled_job
from support.certificates import issue_files
from support.durations import SHORT_LEASE, SHORT_LEASE_S
from support.manual import block
from support.projects import ENDLESS_LEASE, Job, Project, Server, kill, replace
from support.tables import first_in_ci
from support.waiting import until

LEASE = "shop/prices"
TICKS_S = 2.0
"""A time in which the scheduler of every standby calls the job."""

JOB = """
import leaderlease, scheduled_job
from apscheduler.schedulers.{module} import {scheduler}

leader, scheduler = leaderlease.Elector("shop/prices"), {scheduler}()

@scheduler.scheduled_job("cron", second="*")
@leader.only
{definition}
"""
PLAIN = "def poll(): scheduled_job.run(leader.lease)"
ASYNC = "async def poll(): await scheduled_job.run_async(leader.lease)"
THREADED = JOB.format(module="background", scheduler="BackgroundScheduler", definition=PLAIN)
WSGI = """
from shop.jobs import leader, scheduler
leader.start()
scheduler.start()
"""
FLASK = f"""{THREADED}
from flask import Flask

app = Flask(__name__)
app.get("/")(lambda: dict(is_leader=leader.is_leader))
timeout = graceful_timeout = 120

def post_worker_init(worker):
    leader.start()
    scheduler.start()

def worker_exit(server, worker):
    leader.close()
"""
FASTAPI = f"""{JOB.format(module="asyncio", scheduler="AsyncIOScheduler", definition=ASYNC)}
import asyncio, contextlib, fastapi

@contextlib.asynccontextmanager
async def lifespan(app):
    leader.start()
    scheduler.start()
    yield
    await asyncio.to_thread(leader.close)
    scheduler.shutdown()

app = fastapi.FastAPI(lifespan=lifespan)
"""
SCRIPT = f"""{JOB.format(module="blocking", scheduler="BlockingScheduler", definition=PLAIN)}
import signal, sys

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
leader.start()
scheduler.start()
"""
PRELOAD = "gunicorn --preload --workers 2 --config python:site_app site_app:app"
SERVERS = {
    "gunicorn": Server("site_app.py", FLASK, PRELOAD, path="/"),
    "gevent": Server("site_app.py", FLASK, f"{PRELOAD} --worker-class gevent", path="/"),
    "django": Server(
        "shop/jobs.py", THREADED, "gunicorn --workers 2 --graceful-timeout 120 shop.wsgi", path="/", wsgi=WSGI
    ),
    "fastapi": Server("main.py", FASTAPI, "uvicorn main:app --workers 2", path="/docs"),
    # A single process of uvicorn ends without Python's exit handlers.
    "uvicorn": Server("main.py", FASTAPI, "uvicorn main:app", processes=1, path="/docs"),
    "hypercorn": Server("main.py", FASTAPI, "hypercorn main:app", processes=1, path="/docs"),
    "script": Server("prices.py", SCRIPT, "python prices.py", processes=1),
}
LOOP = Server("prices.py", block("sdk-details.md", "python", "# prices.py"), "python prices.py", processes=1)


def start_long_job(project: Project, name: str, replicas: int = 2) -> Job:
    """Deploy a program. Return its first job, which runs until ``finish``, once all other processes stand by."""
    server = SERVERS[name]
    project.hold.touch()
    project.deploy(server, server.text, replicas)
    job = until("a job runs", project.jobs)[0]
    project.wait_for_standbys(replicas * server.processes - 1)
    return job


@pytest.mark.slow
def test_unchanged_recipe_polls_and_hands_over_at_sigterm(project: Project) -> None:
    project.start_quorum(LEASE, ENDLESS_LEASE)
    project.deploy(LOOP, LOOP.text, replicas=1)
    (replica,) = project.replicas.values()
    until("the job runs", lambda: "polling under term 1" in replica.output)
    assert replica.stop() == 0
    assert project.client.try_acquire(LEASE, "next"), "the lease was not released"
    assert "Traceback" not in replica.output


@pytest.mark.slow
def test_loop_of_the_recipe_polls_again_after_a_loss(project: Project) -> None:
    project.start_quorum(LEASE, SHORT_LEASE)
    project.hold.touch()
    work = "; import scheduled_job; scheduled_job.run(leader.lease)"
    project.deploy(LOOP, replace(LOOP.text, "  # before each act", work), replicas=1)
    job = until("a job runs", project.jobs)[0]
    project.quorum.nodes[0].kill()
    assert project.outcome(job) == "lost"
    project.hold.unlink()
    project.quorum.launch(project.quorum.nodes[0])
    assert project.next_job(job).term > job.term


@pytest.mark.parametrize("name", first_in_ci(SERVERS))
def test_sigterm_lets_the_job_finish_and_another_replica_continues(project: Project, name: str) -> None:
    project.start_quorum(LEASE, ENDLESS_LEASE)
    job = start_long_job(project, name)
    project.replicas[job.replica].signal(signal.SIGTERM)
    project.finish(job, after_s=TICKS_S)
    project.next_job(job, lambda later: later.replica != job.replica)
    assert project.replicas[job.replica].exit_code() in (0, -signal.SIGTERM)  # uvicorn raises the signal again


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_transfer_waits_for_a_job_of_twice_the_duration(project: Project, name: str) -> None:
    project.start_quorum(LEASE, SHORT_LEASE)
    job = start_long_job(project, name)
    project.client.step_down(LEASE, term=job.term)
    project.check_serves(SERVERS[name])
    project.finish(job, after_s=2 * SHORT_LEASE_S)
    assert project.next_job(job).process != job.process


@pytest.mark.slow
def test_reload_lets_the_job_finish_and_a_new_worker_continues(project: Project) -> None:
    project.start_quorum(LEASE, ENDLESS_LEASE)
    job = start_long_job(project, "gunicorn", replicas=1)
    old = set(project.client.get(LEASE).candidates)
    project.replicas[job.replica].signal(signal.SIGHUP)
    until("the new workers stand by", lambda: len(set(project.client.get(LEASE).candidates) - old) == 2, poll_s=0.1)
    project.finish(job, after_s=TICKS_S)
    assert not any(name.endswith(f"-{project.next_job(job).process}") for name in old)
    assert project.next_job(job).process != job.process


@pytest.mark.slow
def test_another_replica_continues_after_sigkill(project: Project) -> None:
    project.start_quorum(LEASE, SHORT_LEASE)
    job = start_long_job(project, "fastapi")
    kill(project.replicas[job.replica])
    project.hold.unlink()
    project.next_job(job, lambda later: later.replica != job.replica)


@pytest.mark.slow
def test_leader_stays_when_its_job_raises(project: Project) -> None:
    project.start_quorum(LEASE, ENDLESS_LEASE)
    job = start_long_job(project, "django")
    project.fail.touch()
    project.hold.unlink()
    assert project.outcome(job) == "failed"
    until("the error is logged", lambda: scheduled_job.FAILURE in project.replicas[job.replica].output)
    project.fail.unlink()
    assert project.next_job(job).term == job.term


@pytest.mark.slow
def test_replicas_serve_and_say_why_no_job_runs_until_a_late_quorum_starts(project: Project) -> None:
    project.make_quorum()
    project.deploy(SERVERS["gevent"], FLASK)
    for replica in project.replicas.values():
        until("it names the node", lambda replica=replica: project.quorum.endpoints[0] in replica.output)
    project.check_serves(SERVERS["gevent"])
    assert project.jobs() == []
    project.quorum.start()
    until("a job runs", lambda: any(job.state == "finished" for job in project.jobs()))


@pytest.mark.slow
def test_job_stops_without_a_majority_and_runs_again_with_one(project: Project) -> None:
    project.start_quorum(LEASE, SHORT_LEASE, 3)
    job = start_long_job(project, "uvicorn")
    for node in project.quorum.nodes[1:]:
        node.kill()
    assert project.outcome(job) == "lost"
    project.check_serves(SERVERS["uvicorn"])
    project.hold.unlink()
    for node in project.quorum.nodes[1:]:
        project.quorum.launch(node)
    assert project.next_job(job).term > job.term


@pytest.mark.slow
def test_job_and_leader_continue_when_their_node_is_killed(project: Project) -> None:
    project.start_quorum(LEASE, SHORT_LEASE, 3)
    job = start_long_job(project, "script")
    project.quorum.nodes[0].kill()  # Clients use the first endpoint that answers.
    project.finish(job, after_s=2 * SHORT_LEASE_S)
    assert project.next_job(job).term == job.term


@pytest.mark.slow
@pytest.mark.parametrize("name", ["gunicorn", "gevent"])
def test_jobs_run_and_hand_over_with_tls(project: Project, name: str) -> None:
    files = cert, key, ca = tuple(map(str, issue_files(trustme.CA(), project.folder / "tls")))
    options = ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--tls-client-auth")
    project.start_quorum(LEASE, ENDLESS_LEASE, 1, *options, tls=files)
    project.deploy(SERVERS[name], replace(FLASK, f'"{LEASE}"', f'"{LEASE}", tls={files}'))
    job = until("a job runs", project.jobs)[0]
    project.wait_for_standbys(3)
    project.client.step_down(LEASE, term=job.term)
    project.next_job(job, lambda later: later.process != job.process)


@pytest.mark.slow
def test_misspelt_name_is_reported_at_each_tick_until_it_is_declared(project: Project) -> None:
    project.start_quorum(LEASE, ENDLESS_LEASE, 1, "--no-auto-declare")
    project.deploy(SERVERS["script"], replace(SCRIPT, LEASE, "shop/prizes"), replicas=1)
    (replica,) = project.replicas.values()
    until("two ticks fail", lambda: replica.output.count("LeaseRefused: ") >= 2)
    project.client.declare("shop/prizes", duration=ENDLESS_LEASE)
    until("a job runs", project.jobs)
